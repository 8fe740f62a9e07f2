/*
 * Fetches the certificates that a TLS server presents, to find out which CA file its clients need.
 * The server is not authenticated, and nothing is sent after the handshake.
 */
#ifndef KL_FETCH_SERVED_CHAIN_H
#define KL_FETCH_SERVED_CHAIN_H

#include <stdbool.h>

struct kl_served_chain;

/* Asks an IP address for the certificates of a host name. Returns NULL if no TLS server answers.
 * Blocks for a few seconds at a silent address. The caller must ignore or block SIGPIPE. */
struct kl_served_chain *kl_served_chain_new(const char *address, unsigned port, char *name);
void kl_served_chain_free(struct kl_served_chain *chain);

/* Writes the name of the CA that issued the last certificate, with control characters escaped. */
void kl_served_chain_issuer(const struct kl_served_chain *chain, char *out, int out_len);
/* Returns true if the server's own certificate covers the host name. */
bool kl_served_chain_is_for(const struct kl_served_chain *chain, const char *name);
/* Returns true if the chain ends at a CA in the file. Dates and host names are not checked. */
bool kl_served_chain_ends_in(const struct kl_served_chain *chain, const char *ca_file);

/* Returns true if programs that leave the reading to OpenSSL find a CA in the file. */
bool kl_ca_file_is_plain(const char *ca_file);

#endif
