/* Implements archive_status.h. */
#include "server/handlers/cluster/archive_status.h"

#include <stdio.h>

/* The limit of both ages. The alerts and the portal use the same value. */
enum { AGE_MAX_MS = 60000 };

Kluis__V1__GroupArchive *kl_archive_status_message(struct kl_arena *arena, struct kl_group *group)
{
    const struct kl_archive_status status = kl_group_archive_status(group);
    Kluis__V1__GroupArchive *m = status.known ? kl_arena_alloc(arena, sizeof *m) : NULL;

    if (m != NULL) {
        kluis__v1__group_archive__init(m);
        m->group = kl_group_id(group);
        m->empty = status.empty;
        m->lag_ms = status.lag_ms;
        m->silent_ms = status.silent_ms;
    }
    return m;
}

/* Adds a finding with both ages. Returns true if it has passed. */
static bool note_ages(const struct kl_archive_status *worst, struct kl_finding_list *list)
{
    const struct kl_check *check = &kl_checks[KL_CHECK_ARCHIVE];
    const char *problem = worst->silent_ms > AGE_MAX_MS ? "the archiver has stopped calling"
                          : worst->lag_ms > AGE_MAX_MS  ? "the archive is behind"
                                                        : NULL;
    char lag[80] = "every write is archived";
    char text[200];

    if (worst->lag_ms != 0) {
        (void)snprintf(lag, sizeof lag, "the oldest write that is not archived is %llu s old",
                       (unsigned long long)worst->lag_ms / 1000);
    }
    (void)snprintf(text, sizeof text, "%s: %s, and the archiver last called %llu s ago",
                   problem == NULL ? check->passed : problem, lag,
                   (unsigned long long)worst->silent_ms / 1000);
    kl_findings_note(list, KL_CHECK_ARCHIVE, problem == NULL ? "passed" : "failed", text,
                     problem == NULL ? "" : check->advice, NULL);
    return problem == NULL;
}

enum kl_archive_verdict kl_archive_status_judge(const struct kl_node_layout *layout,
                                                const struct kl_group_answer answers[KL_GROUPS_MAX],
                                                struct kl_finding_list *list)
{
    struct kl_archive_status worst = {.known = false};
    const uint16_t *omitted = NULL;
    bool unchecked = false;

    for (size_t i = 0; i < layout->groups_n; i++) {
        const Kluis__V1__GroupArchive *a = answers[layout->groups[i]].archive;

        if (a != NULL && !a->empty) {
            worst.known = true;
            worst.lag_ms = a->lag_ms > worst.lag_ms ? a->lag_ms : worst.lag_ms;
            worst.silent_ms = a->silent_ms > worst.silent_ms ? a->silent_ms : worst.silent_ms;
        } else if (answers[layout->groups[i]].checked) {
            worst.known = worst.known || a != NULL;
            omitted = &layout->groups[i];
        } else {
            unchecked = true;
        }
    }
    if (!worst.known) {
        return KL_ARCHIVE_ABSENT;
    }
    if (omitted != NULL) {
        kl_findings_fail(list, KL_CHECK_ARCHIVE, "the archiver has not yet stored group %u",
                         (unsigned)*omitted);
        return KL_ARCHIVE_FAILING;
    }
    if (unchecked && worst.lag_ms <= AGE_MAX_MS && worst.silent_ms <= AGE_MAX_MS) {
        kl_findings_unchecked(list, KL_CHECK_ARCHIVE,
                              "a group has no leader, or its leader could not be checked", NULL);
        return KL_ARCHIVE_UNCHECKED;
    }
    return note_ages(&worst, list) ? KL_ARCHIVE_CURRENT : KL_ARCHIVE_FAILING;
}
