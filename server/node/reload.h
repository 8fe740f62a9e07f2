/*
 * Reloads a node's configuration on SIGHUP, and reports the result to kluisd --reload.
 *
 * A signal has no reply. The command therefore first connects to the abstract Unix socket
 * "kluisd-reload-PID", where its connection waits until the node handles the signal. The node then
 * sends one message: '+' and a possible warning, or '-' and the reason for the refusal. The socket
 * accepts no request, and answers only root and the node's own user.
 */
#ifndef KL_NODE_RELOAD_H
#define KL_NODE_RELOAD_H

#include "server/node/node.h"

#include <sys/types.h>

/* Opens the log that the configuration names, and makes it the process's log. */
KL_MUST_USE enum kl_status kl_node_open_log(const struct kl_config *config, char *err,
                                            size_t err_len);
/* Returns the socket for this process, or -1, with which reloads work without a report. */
int kl_reload_listen(void);
/* Handles a SIGHUP. `config` is the configuration in use; the settings that can change at run time
 * are copied into it. */
void kl_reload(struct kl_node *node, int listener, const char *path, struct kl_config *config);
/* Implements kluisd --reload, and returns the exit code. */
int kl_reload_main(pid_t pid);

#endif
