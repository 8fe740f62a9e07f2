/* Queues application callbacks, and runs them on the timer thread. */
#include "client/lib/dispatch.h"

#include "client/lib/client.h"

void kl_dispatch(struct kluis_client *client, struct kl_notice *notice)
{
    notice->next = NULL;
    (void)pthread_mutex_lock(&client->lock);
    *(client->notices == NULL ? &client->notices : &client->last_notice->next) = notice;
    client->last_notice = notice;
    client->active++;
    (void)pthread_cond_signal(&client->timer_wake);
    (void)pthread_mutex_unlock(&client->lock);
}

bool kl_dispatch_on_timer(struct kluis_client *client)
{
    struct kl_notice *notice = client->notices;
    size_t n = 0;

    if (notice == NULL) {
        return false;
    }
    client->notices = NULL;
    (void)pthread_mutex_unlock(&client->lock);
    kl_client_in_callback(true);
    for (; notice != NULL; n++) {
        struct kl_notice *next = notice->next;

        notice->run(notice);
        notice = next;
    }
    kl_client_in_callback(false);
    (void)pthread_mutex_lock(&client->lock);
    client->active -= n;
    return true;
}
