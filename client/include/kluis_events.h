/*
 * Declares the event feed, which reports changes to a vault and its objects. Include kluis.h
 * instead of this file.
 *
 * Events are in the order of the vault's changes, and are kept for 7 days. Changing the tags or
 * the dates of a version causes no event. A reader that stores the position of its last
 * event sees each event exactly once, whichever node answers.
 */
#ifndef KLUIS_EVENTS_H
#define KLUIS_EVENTS_H

#ifndef KLUIS_H
#error "include kluis.h"
#endif

#ifdef __cplusplus
extern "C" {
#endif

struct kluis_event {
    const char *position; /* an opaque cursor for kluis_events_list() */
    uint64_t time_ms;     /* Unix milliseconds on the cluster's clock */
    /* The Azure Event Grid type, such as "Microsoft.KeyVault.SecretNewVersionCreated". Events that
     * Azure lacks have types such as "Kluis.SecretDeleted". */
    const char *type;
    const char *kind;                 /* "vault", "secret", "key", "certificate" */
    const char *name;                 /* the object's name; "" for an event of the vault itself */
    const char *version;              /* the version concerned; "" after a purge */
    uint64_t not_before_s, expires_s; /* that version's validity in Unix seconds; 0 = not set */
};
struct kluis_events {
    const struct kluis_event *items;
    size_t n;
    const char *position; /* the cursor for the next call; set even without events */
    bool more;            /* More events may be available now. If false, poll again later. */
};

/* Wipes and frees a page of events. Accepts NULL. */
KLUIS_API void kluis_events_free(struct kluis_events *events);

/* Returns up to `max` (1 to 100; 0 = 25) events that follow the position `after`, or the oldest
 * retained events if that is NULL. Does not wait for new events. Requires permission to list
 * secrets, keys and certificates. Returns KLUIS_NOT_FOUND if events after that position have
 * expired, or if the position is from another cluster or from a vault of another group; in that
 * case, start again and rescan the vault. A position stays valid when its vault moves. Blocks for
 * up to timeout_ms. Free *out with kluis_events_free(). */
KLUIS_API enum kluis_status kluis_events_list(struct kluis_client *client, const char *vault,
                                              const char *after, uint32_t max, uint32_t timeout_ms,
                                              struct kluis_events **out);

/* Returns no events, only the position after the newest one, from which to follow the feed.
 * Blocks for up to timeout_ms. Free *out with kluis_events_free(). */
KLUIS_API enum kluis_status kluis_events_now(struct kluis_client *client, const char *vault,
                                             uint32_t timeout_ms, struct kluis_events **out);

/* Selects the events of one object, or of all objects of a kind. A secret or key also selects the
 * certificate of that name, because a certificate's events cover its secret and its key. */
struct kluis_event_filter {
    const char *kind; /* "secret", "key" or "certificate" */
    const char *name; /* needs the permission to get or list it; NULL = all, which needs list */
};

#define KLUIS_EVENT_FILTERS_MAX 256
/* As the position `after`, returns at once with no events and the position after the newest one. */
#define KLUIS_EVENTS_NOW "now"

/* Describes a wait for events. It can grow like the structs of kluis_options.h. */
struct kluis_event_wait {
    size_t size;       /* sizeof(struct kluis_event_wait) */
    const char *after; /* a position, KLUIS_EVENTS_NOW, or NULL for the oldest retained event */
    /* With filters, only their events and the vault's creation, recovery and restore are returned.
     * Without filters, the caller needs the permissions of kluis_events_list(). */
    const struct kluis_event_filter *filters;
    size_t filters_n;
    /* Points to a file descriptor, such as a pipe or a signalfd, or is NULL. The wait ends with
     * KLUIS_CANCELLED when the descriptor is readable or hung up. Nothing is read from it. */
    const int *stop_fd;
    uint32_t max;     /* the most events to return, 1 to 100; 0 = 25 */
    uint32_t wait_ms; /* the longest wait, up to 50,000; 0 returns at once */
};

/* Returns the events after a position like kluis_events_list(), and waits for the first one if
 * there is none. The result may be empty, also before wait_ms has passed; call again at once with
 * its position. The wait continues through failovers and vault moves. Blocks for up to wait_ms plus
 * timeout_ms, but at most 60 s. Free *out with kluis_events_free(). If the node does not wait, as
 * in a stale read, this function pauses for up to a second instead. */
KLUIS_API enum kluis_status kluis_events_wait(struct kluis_client *client, const char *vault,
                                              const struct kluis_event_wait *wait,
                                              uint32_t timeout_ms, struct kluis_events **out);

/* ---------------------------------------------------------------- watches */

/* Follows a vault's feed in the background, without a thread of its own. */
struct kluis_watch;

/* Describes what a watch has learned. Later releases may append members. */
struct kluis_watch_report {
    enum kluis_status status; /* KLUIS_OK, or why the feed cannot be read now */
    const char *message;      /* the message of that failure, or "" */
    const struct kluis_event *events;
    size_t events_n;
    uint32_t failures; /* the number of consecutive failures before this report */
    bool outage;       /* The failure is an outage. Its events are reported when it has ended. */
    /* Changes may have gone unreported, so read the objects again. The watch has fetched its first
     * position or replaced a lost one, or it has failed for a reason other than an outage. */
    bool missed;
};
/* Receives events, a gap, a failure or the end of failures. The report is borrowed. The callback
 * runs where those of asynchronous calls do, and must not block. */
typedef void (*kluis_watch_fn)(void *arg, const struct kluis_watch_report *report);

/* Describes a watch. It can grow like the structs of kluis_options.h. */
struct kluis_watch_options {
    size_t size;       /* sizeof(struct kluis_watch_options) */
    const char *after; /* a position, or NULL to start after the newest event */
    const struct kluis_event_filter *filters;
    size_t filters_n; /* 1 to KLUIS_EVENT_FILTERS_MAX */
    kluis_watch_fn on_report;
    void *arg;
};

/* Starts reporting the events that the filters select, in order. The watch continues through
 * failovers and vault moves, and tries again after any failure, with pauses of up to 30 s. It reads
 * with the client's default consistency. Never blocks. End *out with kluis_watch_stop(), or leave
 * that to kluis_close(). */
KLUIS_API enum kluis_status kluis_watch_start(struct kluis_client *client, const char *vault,
                                              const struct kluis_watch_options *options,
                                              struct kluis_watch **out);

/* Stops and frees a watch, whose callback is not called afterwards. Outside a callback, it waits
 * until a running callback of the watch has returned. Accepts NULL. */
KLUIS_API void kluis_watch_stop(struct kluis_watch *watch);

#ifdef __cplusplus
}
#endif

#endif
