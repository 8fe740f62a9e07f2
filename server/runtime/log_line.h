/* The in-memory form of a log line, which log.c composes and log_sink.c writes. */
#ifndef KL_LOG_LINE_H
#define KL_LOG_LINE_H

#include "common/limits.h"
#include "server/runtime/log.h"

/* A range of offsets in the text of a log line. */
struct kl_log_span {
    size_t from, to;
    bool escaped; /* True if quotes and backslashes in the range are escaped with a backslash. */
};

struct kl_log_pair {
    struct kl_log_span key, value;
};

/* A log line and the positions of its parts. The positions are derived from the format string, not
 * from the text, so that a logged value cannot forge a key=value pair. */
struct kl_log_line {
    char text[KL_LOG_LINE_MAX]; /* printable ASCII, and a newline at the end */
    size_t len;
    bool cut;
    enum kl_log_level level;
    struct kl_log_span time, level_name, area;
    struct kl_log_span message; /* The message, without the key=value pairs that follow it. */
    struct kl_log_pair pairs[KL_LOG_PAIRS_MAX];
    size_t pairs_n;
    /* The format character that will end the open key=value pair, or 0 if no pair is open. */
    char ends_pair;
};

/* Writes the line to the current sink. Returns false if it was dropped. Thread-safe. */
bool kl_log_write(const struct kl_log_line *line);

#endif
