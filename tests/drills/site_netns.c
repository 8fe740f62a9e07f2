/*
 * Runs the drill sites as network namespaces. This program enters a private network that has one
 * bridge for each site. Each host is a namespace with one interface on its site's bridge, and the
 * router has an interface on every bridge. The namespaces are unnamed, so they disappear with the
 * last process.
 * site_balanced adds a host with HAProxy to each site that has clients.
 */
#include "tests/drills/dns.h"
#include "tests/drills/site.h"

#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <sched.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/mount.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

enum {
    HOSTS = SITE_NODES + SITE_CLIENTS,
    ROUTER = HOSTS,
    FIRST_BALANCER,
    SERVERS = SITE_NODES - 1, /* all nodes but the witness */
    ROUTER_NICE = -10,
    PATH_LEN = 64,
    RPC_PORT = 7000, /* of the nodes */
    BALANCER_RPC_PORT = 7400,
    CHECK_MS = 1000 /* two failed checks, 500 ms apart */
};

/* What the sites are made of while they are up. */
struct networks {
    int ns[FIRST_BALANCER + SITE_CLIENTS]; /* of the nodes, client hosts, router and balancers */
    pid_t router;
    bool jumbo;
    pid_t balancers[SITE_CLIENTS];
};
static struct networks networks;

static const char *const hosts[SITE_NODES] = {"10.89.1.10", "10.89.1.11", "10.89.2.10",
                                              "10.89.2.11", "10.89.3.10"};

static void must(const char *const *words)
{
    char out[512];

    if (site_run(words, out, sizeof out) != 0) {
        (void)fprintf(stderr, "sites: %s %s %s %s: %s\n", words[0], words[1], words[2],
                      words[3] == NULL ? "" : words[3], out);
        exit(1);
    }
}

/* Runs in a child process, so that this process stays in its own namespace. */
static void must_in(int ns, const char *const *words)
{
    int status = 0;
    pid_t pid = fork();

    if (pid == 0) {
        if (setns(ns, CLONE_NEWNET) != 0) {
            _exit(1);
        }
        must(words);
        _exit(0);
    }
    while (waitpid(pid, &status, 0) < 0 && errno == EINTR) {
    }
    if (status != 0) {
        exit(1);
    }
}

static const char *missing(void)
{
    int status = 0;
    pid_t pid = fork();

    if (pid == 0) {
        _exit(unshare(CLONE_NEWNET) == 0 ? 0 : 1);
    }
    while (waitpid(pid, &status, 0) < 0 && errno == EINTR) {
    }
    if (status != 0) {
        return "network namespaces cannot be made here (they need root)";
    }
    if (site_run((const char *[]){"ip", "-V", NULL}, NULL, 0) != 0) {
        return "the ip command is missing: apt-get install iproute2";
    }
    return NULL;
}

/* A namespace that a process holds until it has its interfaces. */
static int new_namespace(pid_t *holder)
{
    char path[PATH_LEN];
    int ready[2];
    char byte;
    int fd;

    if (pipe(ready) != 0 || (*holder = fork()) < 0) {
        (void)fprintf(stderr, "sites: fork: %s\n", strerror(errno));
        exit(1);
    }
    if (*holder == 0) {
        (void)prctl(PR_SET_PDEATHSIG, SIGKILL);
        if (unshare(CLONE_NEWNET) == 0) {
            (void)!write(ready[1], "x", 1);
        }
        (void)close(ready[1]);
        for (;;) {
            (void)pause();
        }
    }
    (void)close(ready[1]);
    if (read(ready[0], &byte, 1) != 1) {
        (void)fprintf(stderr, "sites: no network namespace\n");
        exit(1);
    }
    (void)close(ready[0]);
    (void)snprintf(path, sizeof path, "/proc/%d/ns/net", (int)*holder);
    fd = open(path, O_RDONLY | O_CLOEXEC);
    if (fd < 0) {
        (void)fprintf(stderr, "sites: %s: %s\n", path, strerror(errno));
        exit(1);
    }
    return fd;
}

/* An interface of the host on the site's bridge. */
static void plug(unsigned host, pid_t holder, unsigned site, unsigned number)
{
    char outside[16];
    char inside[16];
    char bridge[16];
    char address[32];
    char pid[16];
    int ns = networks.ns[host];
    const char *mtu = networks.jumbo ? "9000" : "1500";

    (void)snprintf(outside, sizeof outside, "h%us%u", host, site);
    (void)snprintf(inside, sizeof inside, "eth%u", site);
    (void)snprintf(bridge, sizeof bridge, "site%u", site);
    (void)snprintf(address, sizeof address, "10.89.%u.%u/24", site + 1, number);
    (void)snprintf(pid, sizeof pid, "%d", (int)holder);
    must((const char *[]){"ip", "link", "add", outside, "type", "veth", "peer", "name", inside,
                          "netns", pid, NULL});
    must((const char *[]){"ip", "link", "set", outside, "mtu", mtu, "master", bridge, "up", NULL});
    must_in(ns, (const char *[]){"ip", "addr", "add", address, "dev", inside, NULL});
    must_in(ns, (const char *[]){"ip", "link", "set", inside, "mtu", mtu, "up", NULL});
    must_in(ns, (const char *[]){"ip", "link", "set", "lo", "up", NULL});
}

static void make_host(unsigned host)
{
    char gateway[32];
    pid_t holder = 0;
    unsigned site = host < SITE_NODES ? site_of_node(host)
                    : host < ROUTER   ? host - SITE_NODES
                                      : host - FIRST_BALANCER;

    networks.ns[host] = new_namespace(&holder);
    if (host == ROUTER) {
        for (unsigned s = 0; s < SITES; s++) {
            plug(host, holder, s, 253);
        }
    } else {
        plug(host, holder, site, host < SITE_NODES ? 10 + host % 2 : host < ROUTER ? 100 : 50);
        (void)snprintf(gateway, sizeof gateway, "10.89.%u.254", site + 1);
        must_in(networks.ns[host],
                (const char *[]){"ip", "route", "add", "default", "via", gateway, NULL});
    }
    (void)kill(holder, SIGKILL);
    (void)waitpid(holder, NULL, 0);
}

static void forward_nothing(void)
{
    int fd = open("/proc/sys/net/ipv4/ip_forward", O_WRONLY | O_CLOEXEC);

    if (fd < 0 || write(fd, "0", 1) != 1) {
        (void)fprintf(stderr, "kluis-link: ip_forward: %s\n", strerror(errno));
        _exit(1);
    }
    (void)close(fd);
}

static pid_t spawn_in(unsigned host, const char *program, const char *const *words)
{
    char *argv[SITE_WORDS_MAX] = {strdup(program)};
    size_t n = 1;
    pid_t pid;

    for (; n < SITE_WORDS_MAX - 1 && words[n - 1] != NULL; n++) {
        argv[n] = strdup(words[n - 1]);
    }
    pid = fork();
    if (pid == 0) {
        (void)prctl(PR_SET_PDEATHSIG, SIGKILL);
        if (setns(networks.ns[host], CLONE_NEWNET) != 0) {
            _exit(126);
        }
        if (host == ROUTER) {
            forward_nothing();
            /* A real link does not become slow when the hosts at its ends are busy. */
            (void)setpriority(PRIO_PROCESS, 0, ROUTER_NICE);
        }
        (void)execvp(argv[0], argv);
        _exit(127);
    }
    for (size_t i = 0; i < n; i++) {
        free(argv[i]);
    }
    return pid;
}

static void up(void)
{
    /* Mounts are of this process and what it starts, too: they go with the last of them. */
    if (unshare(CLONE_NEWNET | CLONE_NEWNS) != 0 ||
        mount("none", "/", NULL, MS_REC | MS_PRIVATE, NULL) != 0) {
        (void)fprintf(stderr, "sites: %s\n", strerror(errno));
        exit(1);
    }
    must((const char *[]){"ip", "link", "set", "lo", "up", NULL});
    for (unsigned s = 0; s < SITES; s++) {
        char bridge[16];
        char address[32];

        (void)snprintf(bridge, sizeof bridge, "site%u", s);
        (void)snprintf(address, sizeof address, "10.89.%u.1/24", s + 1);
        must((const char *[]){"ip", "link", "add", bridge, "type", "bridge", NULL});
        must((const char *[]){"ip", "addr", "add", address, "dev", bridge, NULL});
        must((const char *[]){"ip", "link", "set", bridge, "up", NULL});
    }
    for (unsigned host = 0; host <= ROUTER; host++) {
        make_host(host);
    }
    networks.router =
        spawn_in(ROUTER, site_program("kluis-link"),
                 (const char *[]){"west=10.89.1.0", "east=10.89.2.0", "hill=10.89.3.0", NULL});
}

static void down(void)
{
    (void)kill(networks.router, SIGKILL);
    (void)waitpid(networks.router, NULL, 0);
    for (unsigned host = 0; host <= ROUTER; host++) {
        (void)close(networks.ns[host]);
    }
}

static void enter(void *arg, unsigned node)
{
    (void)arg;
    if (setns(networks.ns[node], CLONE_NEWNET) != 0) {
        _exit(126);
    }
}

static pid_t client(unsigned site, const char *program, const char *const *words)
{
    return spawn_in(SITE_NODES + site, site_program(program), words);
}

static void client_end(unsigned site, pid_t pid)
{
    (void)site;
    (void)kill(pid, SIGTERM);
    while (waitpid(pid, NULL, 0) < 0 && errno == EINTR) {
    }
}

const struct site_backend site_netns = {
    .name = "network namespaces, wires by kluis-link",
    .missing = missing,
    .place = {.hosts = hosts, .shared_hosts = SITE_HTTPS_NAMES, .enter = enter},
    .up = up,
    .down = down,
    .client = client,
    .client_end = client_end,
};

/* ---- peers with names ---- */

static const char *const peer_names[SITE_NODES] = {"n1." DRILL_DOMAIN, "n2." DRILL_DOMAIN,
                                                   "n3." DRILL_DOMAIN, "n4." DRILL_DOMAIN,
                                                   "n5." DRILL_DOMAIN};

static void named_up(void)
{
    networks.jumbo = true;
    up();
    dns_start(&site_named.place, networks.ns);
}

const struct site_backend site_named = {
    .name = "network namespaces with DNS and jumbo frames",
    .missing = missing,
    .place = {.hosts = hosts,
              .peer_names = peer_names,
              .shared_hosts = SITE_HTTPS_NAMES,
              .enter = enter},
    .up = named_up,
    .down = down,
    .client = client,
    .client_end = client_end,
};

/* ---- clients behind HAProxy ---- */

static const char *const balancers[SITE_CLIENTS] = {"10.89.1.50:7400", "10.89.2.50:7400"};

/* The checks and retries are those of deploy/proxy/haproxy.cfg. */
static const char balancer_config[] = "global\n"
                                      "    maxconn 1000\n"
                                      "    nbthread 1\n"
                                      "defaults\n"
                                      "    mode tcp\n"
                                      "    balance roundrobin\n"
                                      "    timeout connect 1s\n"
                                      "    retries 3\n"
                                      "    option redispatch 1\n"
                                      "    timeout client 11m\n"
                                      "    timeout server 11m\n"
                                      "    option allbackups\n"
                                      "    timeout check 2s\n";

static const char *balancer_missing(void)
{
    if (site_run((const char *[]){"haproxy", "-v", NULL}, NULL, 0) != 0) {
        return "HAProxy is missing: apt-get install haproxy";
    }
    return missing();
}

/* Writes a backend that only checks a probe, such as "readyz", on the serving nodes. */
static bool write_checks(int fd, const char *probe)
{
    bool good = dprintf(fd, "backend %s\n    option httpchk GET /%s\n", probe, probe) > 0;

    for (unsigned n = 0; n < SERVERS && good; n++) {
        good = dprintf(fd, "    server n%u %s:%d check inter 500ms fall 2 rise 1\n", n + 1,
                       hosts[n], DRILL_METRICS_PORT) > 0;
    }
    return good;
}

/* Writes a backend of the nodes that pass a probe. If none does, it uses all nodes. Its first
 * connection goes to a different node in each run. */
static bool write_pool(int fd, const char *probe, int port)
{
    const unsigned first = (unsigned)(harness_now_us() / 1000 % SERVERS);
    bool good = dprintf(fd, "backend %s-%d\n", probe, port) > 0;

    for (unsigned i = 0; i < SERVERS && good; i++) {
        const unsigned n = (first + i) % SERVERS;

        good = dprintf(fd, "    server n%u %s:%d track %s/n%u\n    server n%u-any %s:%d backup\n",
                       n + 1, hosts[n], port, probe, n + 1, n + 1, hosts[n], port) > 0;
    }
    return good;
}

/* Writes the sections that relay one port: to the ready nodes, or else to those that serve
 * emergency reads. */
static bool write_relay(int fd, int own_port, int port)
{
    return dprintf(fd,
                   "frontend port-%d\n    bind :%d\n"
                   "    use_backend readyz-%d if { nbsrv(readyz) gt 0 }\n"
                   "    default_backend emergencyz-%d\n",
                   own_port, own_port, port, port) > 0 &&
           write_pool(fd, "readyz", port) && write_pool(fd, "emergencyz", port);
}

static pid_t start_balancer(unsigned site)
{
    const int fd = memfd_create("haproxy.cfg", 0);
    const bool good = fd >= 0 && dprintf(fd, "%s", balancer_config) > 0 &&
                      write_checks(fd, "readyz") && write_checks(fd, "emergencyz") &&
                      write_relay(fd, BALANCER_RPC_PORT, RPC_PORT) &&
                      write_relay(fd, DRILL_HTTPS_PORT, DRILL_HTTPS_PORT);
    char path[PATH_LEN];
    pid_t pid;

    if (!good) {
        (void)fprintf(stderr, "sites: cannot write HAProxy's configuration: %s\n", strerror(errno));
        exit(1);
    }
    (void)snprintf(path, sizeof path, "/proc/self/fd/%d", fd);
    pid =
        spawn_in(FIRST_BALANCER + site, "haproxy", (const char *[]){"-q", "-db", "-f", path, NULL});
    (void)close(fd);
    return pid;
}

/* Leaves a client host only the route to its balancer. In west, connecting to a node fails at once.
 * In east, the packets vanish, as they do at many firewalls. */
static void confine(unsigned site)
{
    const int ns = networks.ns[SITE_NODES + site];
    char balancer[32];
    char interface[16];

    (void)snprintf(balancer, sizeof balancer, "10.89.%u.50/32", site + 1);
    (void)snprintf(interface, sizeof interface, "eth%u", site);
    must_in(ns, (const char *[]){"ip", "route", "flush", "table", "main", NULL});
    must_in(ns, (const char *[]){"ip", "route", "add", balancer, "dev", interface, NULL});
    if (site == SITE_EAST) {
        must_in(ns, (const char *[]){"ip", "route", "add", "default", "dev", "lo", NULL});
    }
}

static void balanced_up(void)
{
    up();
    for (unsigned site = 0; site < SITE_CLIENTS; site++) {
        make_host(FIRST_BALANCER + site);
        confine(site);
        networks.balancers[site] = start_balancer(site);
    }
}

static void balanced_down(void)
{
    for (unsigned site = 0; site < SITE_CLIENTS; site++) {
        (void)kill(networks.balancers[site], SIGKILL);
        (void)waitpid(networks.balancers[site], NULL, 0);
        (void)close(networks.ns[FIRST_BALANCER + site]);
    }
    down();
}

static bool connects(const char *host)
{
    const struct timeval wait = {.tv_usec = 100000};
    struct sockaddr_in to = {.sin_family = AF_INET, .sin_port = htons(RPC_PORT)};
    const int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    bool connected;

    if (fd < 0) {
        return false;
    }
    (void)inet_pton(AF_INET, host, &to.sin_addr);
    (void)setsockopt(fd, SOL_SOCKET, SO_SNDTIMEO, &wait, sizeof wait);
    connected = connect(fd, (struct sockaddr *)&to, sizeof to) == 0;
    (void)close(fd);
    return connected;
}

/* Starts a client program after checking that its host reaches no node, because the drill would
 * otherwise prove nothing. */
static pid_t confined_client(unsigned site, const char *program, const char *const *words)
{
    int status = 0;
    const pid_t pid = fork();

    if (pid == 0) {
        bool confined = setns(networks.ns[SITE_NODES + site], CLONE_NEWNET) == 0;

        for (unsigned n = 0; n < SITE_NODES && confined; n++) {
            confined = !connects(hosts[n]);
        }
        _exit(confined ? 0 : 1);
    }
    while (pid > 0 && waitpid(pid, &status, 0) < 0 && errno == EINTR) {
    }
    if (pid < 0 || status != 0) {
        (void)fprintf(stderr, "sites: cannot confine the clients of %s to their balancer\n",
                      site_name(site));
        exit(1);
    }
    return client(site, program, words);
}

const struct site_backend site_balanced = {
    .name = "network namespaces, clients behind HAProxy",
    .missing = balancer_missing,
    .place = {.hosts = hosts,
              .shared_hosts = "10.89.1.50,10.89.2.50," SITE_HTTPS_NAMES,
              .enter = enter},
    .balancers = balancers,
    .check_ms = CHECK_MS,
    .up = balanced_up,
    .down = balanced_down,
    .client = confined_client,
    .client_end = client_end,
};
