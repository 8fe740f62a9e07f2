/*
 * Implements Health.Check in the style of the gRPC health protocol. It needs no authentication, and
 * answers for any known service name.
 */
#include "server/handlers/parts.h"

static bool known_service(const char *service)
{
    for (size_t i = 0; i < KL_SERVICES; i++) {
        if (i != KL_SERVICE_Internal && strcmp(kl_services[i].descriptor->name, service) == 0) {
            return true;
        }
    }
    return service[0] == '\0';
}

enum kl_status kl_plan_health_check(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__HealthCheckRequest *req = (const void *)call->request;
    Kluis__V1__HealthCheckResponse *r;
    struct kl_probe probe = {.unready = false};

    plan->step = KL_STEP_REPLY;
    if (!known_service(req->service)) {
        return kl_call_field(call, KL_NOT_FOUND, "service",
                             "the service name must be empty or name a service of this node");
    }
    r = kl_response(call);
    if (r == NULL) {
        return KL_NO_MEMORY;
    }
    if (call->node->problems != NULL) {
        call->node->problems(call->node->ctx, kl_probe_add, &probe);
    }
    r->status = probe.unready ? KLUIS__V1__HEALTH_CHECK_RESPONSE__SERVING_STATUS__NOT_SERVING
                              : KLUIS__V1__HEALTH_CHECK_RESPONSE__SERVING_STATUS__SERVING;
    r->reason = kl_arena_text(call->arena, probe.reason);
    return KL_OK;
}
