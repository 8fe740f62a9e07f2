/* Prints every HTTPS route for members.py: its table, method, path, and serving function. */
#include "server/gateway/gate.h"

#include <stdio.h>

#define TABLE(routes) print(#routes, routes)

static void print(const char *table, const struct kl_gate_route *route)
{
    for (; route->path != NULL; route++) {
        (void)printf("%s %s %s %jx:%d\n", table, route->method, route->path,
                     (uintmax_t)(uintptr_t)route->serve, route->what);
    }
}

int main(void)
{
    TABLE(kl_secret_routes);
    TABLE(kl_key_routes);
    TABLE(kl_certificate_routes);
    TABLE(kl_lifecycle_routes);
    TABLE(kl_audit_routes);
    TABLE(kl_crl_routes);
    TABLE(kl_arm_routes);
    TABLE(kl_deployment_routes);
    TABLE(kl_portal_routes);
    TABLE(kl_login_routes);
    TABLE(kl_graph_routes);
    return 0;
}
