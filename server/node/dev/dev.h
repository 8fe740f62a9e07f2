/*
 * Creates bearer token files, and the complete set of files (certificates, seal, token,
 * configuration, settings for clients) for the development node of `kluisd --dev`.
 */
#ifndef KL_DEV_H
#define KL_DEV_H

#include "common/status.h"

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/* Writes a new random token (64 hex digits) to `path`, mode 0600, refusing to overwrite; its SHA-256
 * in hex goes to sha256_hex (65 bytes). */
KL_MUST_USE enum kl_status kl_token_file_create(const char *path, char sha256_hex[65], char *err,
                                                size_t err_len);

/* The DNS domain of a development node. Programs that follow RFC 6761 resolve names under
 * "localhost" to this machine without any DNS setup. */
#define KL_DEV_DOMAIN "kluis.localhost"

struct kl_dev_options {
    const char *dir;    /* Created if it is missing. Existing files in it are reused. */
    const char *listen; /* The "host:port" on which to listen for RPC clients. */
    /* The "host:port" on which to serve HTTPS for the names under KL_DEV_DOMAIN. */
    const char *https;
    uint64_t day_ms;      /* The length of a retention day in milliseconds; 0 means 24 hours. */
    bool microsoft_names; /* The node also answers under Microsoft's host names. */
};

/* Creates the CA, certificates, seal, token, configuration and data directory of a one-node cluster
 * in options->dir. Existing files are kept, except the configuration, whose path is written to
 * config_path. Returns KL_FORBIDDEN if another user owns or can write to the directory, a file in
 * it, or a parent directory. */
KL_MUST_USE enum kl_status kl_dev_prepare(const struct kl_dev_options *options, char *config_path,
                                          size_t config_path_len, char *err, size_t err_len);

struct kl_node;

/*
 * Completes the start of a development node that is ready: creates the service principal and the
 * portal user if they are missing, writes DIR/env, and prints "kluis is ready" with instructions.
 * Blocks while the node serves these calls. Returns false if the node cannot serve them yet; call
 * it again shortly with the next `attempt`, counted from 0. Any other failure is logged as a
 * warning, because the node is still usable with its static token.
 */
bool kl_dev_announce(struct kl_node *node, const char *dir, unsigned attempt);

#endif
