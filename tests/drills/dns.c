/* Answers DNS queries for the peer addresses of a drill's nodes (see dns.h and RFC 1035, 4.1). */
#include "tests/drills/dns.h"

#include <arpa/inet.h>
#include <arpa/nameser.h>
#include <fcntl.h>
#include <poll.h>
#include <pthread.h>
#include <resolv.h>
#include <sched.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mount.h>
#include <unistd.h>

enum { SOCKETS = SITE_NODES + 1, FLAGS = 2, CODE = 3, COUNTS = 6, ANSWERS = 7 };

static struct {
    const struct cluster_place *place;
    struct pollfd sockets[SOCKETS]; /* The last one is the runner's, whose queries never fail. */
    atomic_uint silent, failing, failures;
} server;

static void must(bool good, const char *what)
{
    if (!good) {
        perror(what);
        exit(1);
    }
}

static const char *address_of(const char *name)
{
    for (unsigned n = 0; n < SITE_NODES; n++) {
        if (strcmp(name, server.place->peer_names[n]) == 0) {
            return server.place->hosts[n];
        }
    }
    return NULL;
}

/* Turns a query into its response, and returns the new length, or 0 if the query is malformed. */
static size_t respond(uint8_t m[NS_PACKETSZ], size_t len, bool fail)
{
    /* An A record for the name in the question, with a TTL of 0. The address follows. */
    static const uint8_t record[] = {0xc0, NS_HFIXEDSZ, 0, ns_t_a, 0, ns_c_in, 0, 0, 0, 0, 0, 4};
    char name[NS_MAXCDNAME];
    const int name_len = dn_expand(m, m + len, m + NS_HFIXEDSZ, name, sizeof name);
    const size_t end = NS_HFIXEDSZ + (size_t)name_len + NS_QFIXEDSZ;
    const char *address;

    if (name_len < 0 || end > len) {
        return 0;
    }
    address = address_of(name);
    m[FLAGS] |= 0x84; /* An authoritative response. */
    m[CODE] = fail ? ns_r_servfail : address == NULL ? ns_r_nxdomain : ns_r_noerror;
    memset(m + COUNTS, 0, NS_HFIXEDSZ - COUNTS);
    if (fail || address == NULL || m[end - NS_QFIXEDSZ + 1] != ns_t_a) {
        return end;
    }
    m[ANSWERS] = 1;
    memcpy(m + end, record, sizeof record);
    (void)inet_pton(AF_INET, address, m + end + sizeof record);
    return end + sizeof record + NS_INADDRSZ;
}

static void answer(unsigned host)
{
    const bool silent = (atomic_load(&server.silent) >> host & 1) != 0;
    const bool failing = (atomic_load(&server.failing) >> host & 1) != 0;
    const int fd = server.sockets[host].fd;
    uint8_t m[NS_PACKETSZ];
    struct sockaddr_in from;
    socklen_t from_len = sizeof from;
    const ssize_t n = recvfrom(fd, m, sizeof m, MSG_DONTWAIT, (struct sockaddr *)&from, &from_len);
    const size_t len = n > NS_HFIXEDSZ ? respond(m, (size_t)n, failing) : 0;

    if (len != 0 && (silent || failing)) {
        (void)atomic_fetch_add(&server.failures, 1);
    }
    if (len != 0 && !silent) {
        (void)sendto(fd, m, len, 0, (struct sockaddr *)&from, from_len);
    }
}

static void *serve(void *arg)
{
    while (poll(server.sockets, SOCKETS, -1) != 0) {
        for (unsigned host = 0; host < SOCKETS; host++) {
            answer(host);
        }
    }
    return arg;
}

/* Hides a file behind one with this text, in the caller's mount namespace only. */
static void cover_file(const char *path, const char *text)
{
    char temporary[] = "/tmp/kluis-dns-XXXXXX";
    const int fd = mkstemp(temporary);

    must(fd >= 0 && dprintf(fd, "%s", text) > 0 && close(fd) == 0 &&
             mount(temporary, path, NULL, MS_BIND, NULL) == 0 && unlink(temporary) == 0,
         path);
}

void dns_start(const struct cluster_place *place, const int namespaces[SITE_NODES])
{
    const struct sockaddr_in local = {.sin_family = AF_INET,
                                      .sin_port = htons(NS_DEFAULTPORT),
                                      .sin_addr = {htonl(INADDR_LOOPBACK)}};
    const int own = open("/proc/self/ns/net", O_RDONLY | O_CLOEXEC);
    pthread_t thread;

    must(own >= 0, "dns: cannot open the network namespace");
    server.place = place;
    for (unsigned host = 0; host < SOCKETS; host++) {
        struct pollfd *s = &server.sockets[host];

        must(setns(host < SITE_NODES ? namespaces[host] : own, CLONE_NEWNET) == 0, "dns: setns");
        *s = (struct pollfd){.fd = socket(AF_INET, SOCK_DGRAM | SOCK_CLOEXEC, 0), .events = POLLIN};
        must(s->fd >= 0 && bind(s->fd, (const struct sockaddr *)&local, sizeof local) == 0,
             "dns: cannot listen");
    }
    (void)close(own);
    cover_file("/etc/resolv.conf", "nameserver 127.0.0.1\n");
    cover_file("/etc/nsswitch.conf", "hosts: files dns\n");
    must(pthread_create(&thread, NULL, serve, NULL) == 0, "dns: cannot start a thread");
    (void)pthread_detach(thread);
}

void dns_fail(unsigned silent, unsigned failing)
{
    atomic_store(&server.silent, silent);
    atomic_store(&server.failing, failing);
}

unsigned dns_take_failures(void)
{
    return atomic_exchange(&server.failures, 0);
}
