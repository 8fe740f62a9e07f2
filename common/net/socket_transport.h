/*
 * Describes how the dials of a kl_net_new_client() set choose among the addresses of a name.
 *
 * Only the set's user can tell whether a node behind an open connection is of any use. Each dial
 * therefore counts as failed, from its start until kl_net_dial_worked(). A dial takes the first
 * address without a failure, IPv4 before IPv6, or else the one whose failure is the oldest. That
 * reaches every address, in whatever order the name server lists them.
 */
#ifndef KL_NET_SOCKET_TRANSPORT_H
#define KL_NET_SOCKET_TRANSPORT_H

#include "common/ip.h"

struct kl_conn;
struct kl_net;

struct kl_dial {
    uint64_t number; /* Counts the attempts of the set from 1; 0 if no address was tried. */
    size_t choices;  /* The known addresses of the host, plus one if it may have more. */
};

/* The latest attempts of a set. A new one overwrites the oldest. */
enum { KL_DIALS_KEPT = 256 };
struct kl_dials {
    uint64_t last_number;
    struct kl_failed_dial {
        uint64_t number; /* 0 marks an unused entry. */
        struct kl_ip ip;
        uint16_t port;
    } failed[KL_DIALS_KEPT];
};

/* Returns the last attempt of a connection. Only its handlers may call these two functions. */
struct kl_dial kl_conn_last_dial(const struct kl_conn *conn);
/* Notes that the connection has ended without a failure, so that its address is used again. */
void kl_net_dial_worked(struct kl_net *net, struct kl_dial dial);

#endif
