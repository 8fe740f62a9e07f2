/*
 * Starts, reloads and stops a kluis node. A node owns all server components: it creates them in
 * dependency order, connects them, and shuts them down.
 */
#ifndef KL_NODE_H
#define KL_NODE_H

#include "server/config/config.h"
#include "server/node/exit_codes.h"

struct kl_audit;
struct kl_node;

/*
 * Starts a node on an initialised data directory. Returns once the node listens, which may be
 * before it is ready to serve. On failure, sets *exit_code and writes a message to err.
 * `config` was read from `path`, which must stay valid.
 */
KL_MUST_USE enum kl_status kl_node_start(const char *path, const struct kl_config *config,
                                         struct kl_node **out, enum kl_exit *exit_code, char *err,
                                         size_t err_len);

/* Opens the audit log that the configuration specifies. On failure, err receives a message. */
KL_MUST_USE enum kl_status kl_node_audit_open(const struct kl_config *config, struct kl_audit **out,
                                              char *err, size_t err_len);
/* Writes one audit record with the result of an offline command, such as kluisd recover. The
 * principal is the current Unix user id. */
KL_MUST_USE enum kl_status kl_node_audit_offline(const struct kl_config *config, const char *method,
                                                 const char *subject, enum kl_status result,
                                                 char *err, size_t err_len);
/* Calls fn once for each warning about a configuration that is valid but likely to cause problems.
 * `path` is the configuration file. */
void kl_node_warn(const struct kl_config *config, const char *path,
                  void (*fn)(void *arg, const char *line), void *arg);
/* Returns the port on which the node listens for clients. This is useful when the configuration
 * says port 0. */
uint16_t kl_node_client_port(const struct kl_node *node);
/* Returns the HTTPS port, or 0 if HTTPS is not served. */
uint16_t kl_node_https_port(const struct kl_node *node);

/* Logs a certificate that expires soon (once a day) or has expired (once an hour). Call it
 * regularly from the thread that calls kl_node_reload(). */
void kl_node_watch(struct kl_node *node);

/* Applies the settings that can change at run time, such as certificates, principals and logging.
 * Fails without changing anything if a certificate has expired or if the next start would reject
 * the configuration. With KL_OK, err may hold a warning. */
KL_MUST_USE enum kl_status kl_node_reload(struct kl_node *node, const struct kl_config *config,
                                          char *err, size_t err_len);

/* Asks the audit log to reopen its file after log rotation. Does not wait for that to happen. */
void kl_node_reopen_audit(struct kl_node *node);

/* Returns true if the node can serve vault calls: it is unsealed (or a witness), and each group
 * that it hosts has a leader. */
bool kl_node_is_ready(struct kl_node *node);

/* Transfers leadership, finishes running calls, syncs and closes everything, and frees the node. */
void kl_node_stop(struct kl_node *node);

#endif
