/*
 * A thread for the background work of one store. LevelDB asks for one piece at a time and waits for it
 * before it closes.
 *
 * It shares processors and disk with the calls that the node serves, so while the store is written to it rests between short
 * steps. Not when much is written: LevelDB stops writers whom its compactions do not keep up with.
 */
#ifndef KL_BACKGROUND_H
#define KL_BACKGROUND_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#ifdef __cplusplus
extern "C" {
#endif

struct kl_background;
typedef uint64_t (*kl_background_clock)(void); /* monotonic microseconds */

/* Starts the thread, which calls before(ctx) ahead of each piece. NULL: no memory or no thread. */
struct kl_background *kl_background_new(void (*before)(void *ctx), void *ctx);
/* Nothing is running or waiting. */
void kl_background_free(struct kl_background *b);
/* Runs fn(arg) soon; may be called by the piece that is running. */
void kl_background_run(struct kl_background *b, void (*fn)(void *arg), void *arg);
/* Waits for the running piece to end, and starts no other until kl_background_resume(). For the writer. */
void kl_background_hold(struct kl_background *b);
/* Waits for the running piece to end. The next one waits for kl_background_resume(), but only for a moment, since the writer
 * may come to depend on it. For the writer. */
void kl_background_yield(struct kl_background *b);
void kl_background_resume(struct kl_background *b);
/* Says that the calling thread begins or ends a manual compaction. One thread at a time. */
void kl_background_manual(struct kl_background *b, bool begins);
/* Returns true if the running piece may be a manual compaction that another thread waits for. */
bool kl_background_in_manual(struct kl_background *b);
/* Is this the thread of a store's background work? */
bool kl_background_here(void);
/* The store was written to, by somebody who goes by this clock; with NULL nothing rests for him. Any thread. */
void kl_background_written(struct kl_background *b, size_t bytes, kl_background_clock clock);
/* Between two steps of a piece: may block for KL_STORE_REST_MAX_US. On another thread it does nothing. */
void kl_background_rest(void);
/* Pure: microseconds of rest after a step of step_us, when so much was written within window_us. */
uint64_t kl_background_rest_us(uint64_t step_us, uint64_t writes, uint64_t bytes,
                               uint64_t window_us);

#ifdef __cplusplus
}
#endif

#endif
