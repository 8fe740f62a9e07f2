/*
 * Handles a client that a child process has inherited through fork(). Its threads stayed behind in
 * the parent, and its TLS sessions belong to the parent, so it refuses all calls and can only be
 * closed. common/os/fork.h explains why a new client works in the child.
 */
#include "client/lib/client.h"

#include <unistd.h>

static void in_child(void *arg)
{
    struct kluis_client *client = arg;

    client->inherited = true;
    if (kl_dispatch_on_loop(client)) {
        (void)close(client->notices.fd);
    }
    /* The old condition variable counts the parent's timer thread as a waiter. */
    (void)pthread_cond_init(&client->timer_wake, NULL);
    kl_client_in_callback(false); /* A child of a callback may block in a client of its own. */
}

void kl_inherited_watch(struct kluis_client *client)
{
    client->fork =
        (struct kl_fork_watch){.lock = &client->lock, .in_child = in_child, .arg = client};
    kl_fork_watch(&client->fork);
}

enum kl_status kl_inherited_check(const struct kluis_client *client)
{
    if (client->inherited) {
        kl_client_explain("the client was opened before fork() and works only in the parent "
                          "process; open a new client in this process");
        return KL_CLOSED;
    }
    return KL_OK;
}

static void discard_connection(struct kl_connection *connection)
{
    if (connection->conn == NULL || !kl_conn_was_delivering(connection->conn)) {
        kl_assembler_free(connection->assembler);
    }
    kl_conn_release(connection->conn);
    kl_free(connection);
}

void kl_inherited_discard(struct kluis_client *client)
{
    while (client->heap_n != 0) {
        kl_call_discard(client->heap[--client->heap_n]);
    }
    while (client->ended != NULL) {
        struct kl_call *call = client->ended;

        client->ended = call->next;
        kl_call_discard(call);
    }
    while (client->connections != NULL) {
        struct kl_connection *connection = client->connections;

        client->connections = connection->next;
        discard_connection(connection);
    }
    client->active = 0;
}
