/* Lets one thread at a time write the audit log, and holds the lines that wait for a writer. */
#ifndef KL_AUDIT_WRITER_H
#define KL_AUDIT_WRITER_H

#include "server/audit/line.h"

#include <pthread.h>
#include <stdatomic.h>

struct kl_writer {
    atomic_bool hangs;    /* The current writer has been blocked for more than KL_AUDIT_WAIT_MS. */
    atomic_bool keeps;    /* `kept` is not empty. */
    pthread_mutex_t lock; /* Protects the members below, and is never held during I/O. */
    pthread_cond_t free;  /* Signalled when the writer finishes. It uses CLOCK_MONOTONIC. */
    bool writing;
    size_t waiting;
    uint64_t taken, finished; /* The calls of kl_writer_take_posted() and _finish_posted(). */
    struct kl_buf posted;     /* The lines of background work. */
    struct kl_buf kept;       /* Lines that no sink has accepted, and that must not be lost. */
};

void kl_writer_init(struct kl_writer *w);
void kl_writer_done(struct kl_writer *w);

/* Waits until this thread is the only writer. With `limited` it returns false if another writer
 * stays blocked for KL_AUDIT_WAIT_MS. */
bool kl_writer_enter(struct kl_writer *w, bool limited);
void kl_writer_leave(struct kl_writer *w);

/* Any thread may call the next three functions. The first two fail if too much is waiting. */
KL_MUST_USE enum kl_status kl_writer_post(struct kl_writer *w, const char *line, size_t n);
/* Keeps the last `records` of the whole lines in n bytes. */
KL_MUST_USE enum kl_status kl_writer_keep(struct kl_writer *w, const char *lines, size_t n,
                                          size_t records);
struct kl_buf kl_writer_take_posted(struct kl_writer *w);

/* A log whose own thread does all its writing uses these two instead of kl_writer_enter() and
 * _leave(). The first waits until that thread has finished the lines that were posted so far. After
 * KL_AUDIT_WAIT_MS it sets `hangs`, and no call waits until the thread has caught up. It returns
 * true in the one call that sets the flag. */
bool kl_writer_await_posted(struct kl_writer *w);
void kl_writer_finish_posted(struct kl_writer *w);

/* These copy the first kept line and return its length, and remove it. Only the writer may call
 * them. */
size_t kl_writer_first_kept(struct kl_writer *w, kl_audit_line out);
void kl_writer_drop_kept(struct kl_writer *w, size_t n);

#endif
