/*
 * Writes structured log lines: time, level, area, message and key=value pairs. They go to stderr
 * unless another sink is installed.
 *
 *   2026-01-02T03:04:05.678Z warn raft leader lost group=1 term=7
 *
 * Each call produces one line with one write(2). A conversion directly after "=" is a value, and is
 * quoted if it is empty or contains blanks, quotes or "=". Bytes that are not printable ASCII are
 * escaped. Never pass a secret; there is deliberately no conversion for raw bytes.
 *
 * Lines are rate-limited per format string and level, so that a hostile client or a flapping link
 * cannot fill the disk. Each such kind may write KL_LOG_KIND_MAX lines per KL_LOG_INTERVAL_MS, of
 * which KL_LOG_SAME_MAX may be identical in a row. After an interval with suppressed lines, those
 * limits drop to KL_LOG_NOISY_MAX and 1. One line announces the suppression and another reports the
 * count. Debug lines are not limited.
 */
#ifndef KL_LOG_H
#define KL_LOG_H

#include "common/status.h"

#include <stddef.h>
#include <stdint.h>

enum kl_log_level { KL_LOG_ERROR, KL_LOG_WARN, KL_LOG_INFO, KL_LOG_DEBUG };

/* Sets the most verbose level that is written from now on. Thread-safe. */
void kl_log_set_level(enum kl_log_level level);
/* Parses "error", "warn", "info" or "debug". Returns KL_INVALID_ARGUMENT for any other text. */
KL_MUST_USE enum kl_status kl_log_level_parse(const char *text, enum kl_log_level *out);

enum kl_log_to { KL_LOG_TO_STDERR, KL_LOG_TO_FILE, KL_LOG_TO_JOURNALD };
enum kl_log_format { KL_LOG_TEXT, KL_LOG_JSON };
struct kl_log_options {
    enum kl_log_to to;
    enum kl_log_format format;
    /* Path of the log file or of journald's socket. It need only be valid during the call. */
    const char *path;
};

/* A destination for log lines; log_sink.c describes the formats. A line that the sink cannot accept
 * goes to stderr, and is dropped if that is full too. */
struct kl_log_sink;
/* Checks that the sink could be opened, without creating a file. Returns KL_IO, with a message in
 * err, if not. */
KL_MUST_USE enum kl_status kl_log_sink_check(struct kl_log_options o, char *err, size_t err_len);
/* Opens a sink without installing it. Returns KL_IO or KL_NO_MEMORY, with a message in err, on
 * failure. */
KL_MUST_USE enum kl_status kl_log_sink_new(struct kl_log_options o, struct kl_log_sink **out,
                                           char *err, size_t err_len);
/* Installs the sink, takes ownership of it and closes the previous one. Thread-safe. */
void kl_log_sink_take(struct kl_log_sink *sink);
/* Frees a sink that was not installed. sink may be NULL. */
void kl_log_sink_free(struct kl_log_sink *sink);
/* Returns the number of lines that no destination has accepted. Thread-safe. */
uint64_t kl_log_dropped(void);

/* Overrides the rate-limit interval, for tests. With 0, every line starts a new interval. */
void kl_log_set_interval(unsigned interval_ms);

/* Logs one line. area is a static word such as "raft". format is a static string with the message
 * and its pairs, such as "msg key=%d". Thread-safe. Lines over 2,000 bytes are truncated. */
void kl_log(enum kl_log_level level, const char *area, const char *format, ...)
    __attribute__((format(printf, 3, 4)));

#endif
