/*
 * Parses and formats network addresses of the forms "host:port", "1.2.3.4:port" and "[::1]:port".
 */
#include "common/net/conn.h"

#include "common/names.h"

#include <arpa/inet.h>
#include <stdio.h>
#include <strings.h>

enum { HOSTS_LINE_MAX = 4096 }; /* Longer lines of /etc/hosts are skipped. */

enum kl_status kl_address_split(const char *address, char *host, uint16_t *port)
{
    const char *colon = strrchr(address, ':');
    size_t n;
    uint64_t number;
    bool bracketed;

    if (colon == NULL || kl_number_parse(colon + 1, 0, UINT16_MAX, &number) != KL_OK) {
        return KL_INVALID_ARGUMENT;
    }
    n = (size_t)(colon - address);
    bracketed = n >= 2 && address[0] == '[' && address[n - 1] == ']';
    if (bracketed) {
        address++;
        n -= 2;
    }
    if (n == 0 || n > KL_NET_HOST_MAX || (!bracketed && memchr(address, ':', n) != NULL)) {
        return KL_INVALID_ARGUMENT;
    }
    /* The host becomes part of a URL, so URL delimiters are rejected. */
    for (size_t i = 0; i < n; i++) {
        if ((unsigned char)address[i] <= ' ' || (unsigned char)address[i] > '~' ||
            strchr("/?#@[]", address[i]) != NULL) {
            return KL_INVALID_ARGUMENT;
        }
    }
    memcpy(host, address, n);
    host[n] = 0;
    *port = (uint16_t)number;
    return KL_OK;
}

bool kl_address_literal(const char *host, bool *v6)
{
    struct in_addr a4;
    struct in6_addr a6;

    *v6 = inet_pton(AF_INET6, host, &a6) == 1;
    return *v6 || inet_pton(AF_INET, host, &a4) == 1;
}

static bool is_loopback(const struct kl_ip *ip, bool v6)
{
    return v6 ? memcmp(ip->bytes, &in6addr_loopback, sizeof ip->bytes) == 0
              : kl_ip_is_v4(ip) && ip->bytes[12] == 127;
}

/* Returns true if a line of /etc/hosts gives the host a loopback address. Modifies the line. */
static bool names_loopback(char *line, const char *host, bool v6, struct kl_ip *out)
{
    static const char blanks[] = " \t\r\n";
    char *rest = NULL;
    const char *word;
    struct kl_ip ip;

    line[strcspn(line, "#")] = '\0';
    word = strtok_r(line, blanks, &rest);
    if (word == NULL || kl_ip_parse(kl_bytes_str(word), &ip) != KL_OK || !is_loopback(&ip, v6)) {
        return false;
    }
    while ((word = strtok_r(NULL, blanks, &rest)) != NULL) {
        if (strcasecmp(word, host) == 0) {
            *out = ip;
            return true;
        }
    }
    return false;
}

static bool find_in_hosts(const char *host, bool v6, struct kl_ip *out)
{
    FILE *file = fopen("/etc/hosts", "re");
    char line[HOSTS_LINE_MAX];
    bool at_start = true;
    bool found = false;

    if (file == NULL) {
        return false;
    }
    while (!found && fgets(line, sizeof line, file) != NULL) {
        const bool at_end = strchr(line, '\n') != NULL || feof(file) != 0;

        found = at_start && at_end && names_loopback(line, host, v6, out);
        at_start = at_end;
    }
    (void)fclose(file);
    return found;
}

bool kl_address_local(const char *host, bool v6, struct kl_ip *out)
{
    const char *dot = strrchr(host, '.');

    if (kl_ip_parse(kl_bytes_str(host), out) == KL_OK || find_in_hosts(host, v6, out)) {
        return true;
    }
    /* RFC 6761, 6.3 reserves "localhost" and the names under it for loopback. */
    return strcasecmp(dot == NULL ? host : dot + 1, "localhost") == 0 &&
           kl_ip_parse(kl_bytes_str(v6 ? "::1" : "127.0.0.1"), out) == KL_OK;
}

unsigned kl_address_host(const struct kl_ip *ip, uint64_t seed)
{
    uint64_t host = kl_ip_is_v4(ip) ? kl_get_be32(ip->bytes + 12) : kl_get_be64(ip->bytes);

    /* The random seed stops a client from choosing which other host's counter it shares. */
    host = (host ^ seed) * 0x9e3779b97f4a7c15u;
    host = (host ^ host >> 32) * 0xd6e8feb86659fd93u;
    return (unsigned)(host >> 32) % KL_NET_HOSTS;
}
