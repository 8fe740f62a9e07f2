/* Implements the writer's lock and the waiting lines of the audit log; see writer.h. */
#include "server/audit/writer.h"

#include "common/os/os.h"

#include <errno.h>
#include <string.h>

enum { WAITING_BYTES_MAX = 4 << 20 }; /* The limit of each of the two buffers. */

void kl_writer_init(struct kl_writer *w)
{
    *w = (struct kl_writer){.posted = KL_BUF(WAITING_BYTES_MAX), .kept = KL_BUF(WAITING_BYTES_MAX)};
    (void)pthread_mutex_init(&w->lock, NULL);
    (void)pthread_cond_init(&w->free, NULL);
}

void kl_writer_done(struct kl_writer *w)
{
    kl_buf_wipe(&w->posted);
    kl_buf_wipe(&w->kept);
    (void)pthread_cond_destroy(&w->free);
    (void)pthread_mutex_destroy(&w->lock);
}

bool kl_writer_enter(struct kl_writer *w, bool limited)
{
    struct timespec until = {.tv_sec = 0};
    int rc = 0;

    (void)pthread_mutex_lock(&w->lock);
    if (w->writing && limited) {
        until = kl_os_deadline(KL_AUDIT_WAIT_MS * UINT64_C(1000));
        rc = atomic_load(&w->hangs) ? ETIMEDOUT : 0;
    }
    w->waiting++;
    while (w->writing && rc == 0) {
        rc = limited ? pthread_cond_clockwait(&w->free, &w->lock, CLOCK_MONOTONIC, &until)
                     : pthread_cond_wait(&w->free, &w->lock);
    }
    w->waiting--;
    if (w->writing) {
        atomic_store(&w->hangs, true);
    } else {
        w->writing = true;
        rc = 0;
    }
    (void)pthread_mutex_unlock(&w->lock);
    return rc == 0;
}

void kl_writer_leave(struct kl_writer *w)
{
    (void)pthread_mutex_lock(&w->lock);
    w->writing = false;
    atomic_store(&w->hangs, false);
    if (w->waiting != 0) {
        (void)pthread_cond_signal(&w->free);
    }
    (void)pthread_mutex_unlock(&w->lock);
}

enum kl_status kl_writer_post(struct kl_writer *w, const char *line, size_t n)
{
    enum kl_status st;

    (void)pthread_mutex_lock(&w->lock);
    st = kl_buf_put(&w->posted, line, n);
    (void)pthread_mutex_unlock(&w->lock);
    return st;
}

struct kl_buf kl_writer_take_posted(struct kl_writer *w)
{
    struct kl_buf lines;

    (void)pthread_mutex_lock(&w->lock);
    lines = w->posted;
    w->posted = KL_BUF(WAITING_BYTES_MAX);
    w->taken++;
    (void)pthread_mutex_unlock(&w->lock);
    return lines;
}

bool kl_writer_await_posted(struct kl_writer *w)
{
    const struct timespec until = kl_os_deadline(KL_AUDIT_WAIT_MS * UINT64_C(1000));
    bool late = false;
    uint64_t round;

    (void)pthread_mutex_lock(&w->lock);
    round = w->taken + (w->posted.len != 0);
    for (int rc = 0; w->finished < round && !w->hangs;) {
        if (rc != 0) {
            w->hangs = late = true;
        } else {
            rc = pthread_cond_clockwait(&w->free, &w->lock, CLOCK_MONOTONIC, &until);
        }
    }
    (void)pthread_mutex_unlock(&w->lock);
    return late;
}

void kl_writer_finish_posted(struct kl_writer *w)
{
    (void)pthread_mutex_lock(&w->lock);
    w->finished++;
    w->hangs = w->hangs && w->posted.len != 0;
    (void)pthread_cond_broadcast(&w->free);
    (void)pthread_mutex_unlock(&w->lock);
}

enum kl_status kl_writer_keep(struct kl_writer *w, const char *lines, size_t n, size_t records)
{
    const char *from = lines + n - 1;
    enum kl_status st;

    for (size_t i = 0; from != NULL && i < records; i++) {
        from = memrchr(lines, '\n', (size_t)(from - lines));
    }
    from = from == NULL ? lines : from + 1;
    (void)pthread_mutex_lock(&w->lock);
    st = kl_buf_put(&w->kept, from, (size_t)(lines + n - from));
    w->keeps = w->kept.len != 0;
    (void)pthread_mutex_unlock(&w->lock);
    return st;
}

size_t kl_writer_first_kept(struct kl_writer *w, kl_audit_line out)
{
    size_t n;

    (void)pthread_mutex_lock(&w->lock);
    n = kl_line_first(kl_buf_bytes(&w->kept), out);
    (void)pthread_mutex_unlock(&w->lock);
    return n;
}

void kl_writer_drop_kept(struct kl_writer *w, size_t n)
{
    (void)pthread_mutex_lock(&w->lock);
    w->kept.len -= n;
    memmove(w->kept.ptr, w->kept.ptr + n, w->kept.len);
    w->keeps = w->kept.len != 0;
    (void)pthread_mutex_unlock(&w->lock);
}
