/* Implements archive_status.h. */
#include "server/handlers/cluster/archive_status.h"

#include <stdio.h>

enum {
    AGE_MAX_MS = 60000, /* The limit of both ages. The alerts and the portal use the same value. */
    TEXT_LEN = 1024,
};

/* Stands for all archivers below feature level 20. */
static const struct kl_archiver unregistered = {};

enum kl_status kl_archivers_of_node(const struct kl_node_view *node, struct kl_archivers *out)
{
    struct kl_group *metadata = node->group(node->ctx, 0);
    struct kl_read read;
    enum kl_status st = metadata == NULL ? KL_UNAVAILABLE : kl_group_read_local(metadata, &read);

    if (st == KL_OK) {
        st = kl_archivers_read(&read.view, out);
        kl_group_read_local_end(metadata, &read);
    }
    return st;
}

/* ---- one group ---- */

static void add_archiver(struct kl_arena *arena, const struct kl_archiver *archiver,
                         const struct kl_archive_status *status, Kluis__V1__GroupArchive *m)
{
    const bool first = m->n_archivers == 0;
    Kluis__V1__ArchiverStatus *s = m->archivers[m->n_archivers++];

    s->id = kl_arena_text(arena, archiver->name);
    s->principal = kl_arena_text(arena, archiver->principal);
    s->destination = kl_arena_text(arena, archiver->destination);
    s->problem = kl_arena_text(arena, status->problem);
    s->lag_ms = status->lag_ms;
    s->silent_ms = status->silent_ms;
    s->empty = status->empty;
    s->heard = status->heard;
    /* An empty destination has a short lag at first, but holds none of the older writes. */
    if (first || (m->empty && !s->empty) || (m->empty == (bool)s->empty && s->lag_ms < m->lag_ms)) {
        m->lag_ms = s->lag_ms;
        m->empty = s->empty;
    }
    m->silent_ms = first || s->silent_ms < m->silent_ms ? s->silent_ms : m->silent_ms;
}

Kluis__V1__GroupArchive *kl_archive_status_message(struct kl_arena *arena,
                                                   const struct kl_archivers *archivers,
                                                   struct kl_group *group)
{
    const size_t n = archivers->has_registry ? archivers->n : 1;
    Kluis__V1__GroupArchive *m = kl_arena_message(arena, &kluis__v1__group_archive__descriptor);

    if (m == NULL || n == 0) {
        return NULL;
    }
    m->group = kl_group_id(group);
    m->archivers = kl_arena_messages(arena, &kluis__v1__archiver_status__descriptor, n);
    for (size_t i = 0; m->archivers != NULL && i < n; i++) {
        const struct kl_archiver *a = archivers->has_registry ? &archivers->list[i] : &unregistered;
        const struct kl_archive_status status =
            archivers->has_registry ? kl_group_archiver_status(group, a->id, a->created_ms)
                                    : kl_group_archive_status(group);

        if (status.known) {
            add_archiver(arena, a, &status, m);
        }
    }
    return m->n_archivers == 0 ? NULL : m;
}

/* ---- the check ---- */

/* What the leaders say of one archiver. The ages are those of the groups that have heard it. */
struct summary {
    bool heard, unchecked;
    const char *problem;
    const uint16_t *empty_group, *silent_group; /* NULL if there is none. */
    uint64_t lag_ms, silent_ms, least_silent_ms;
};

static Kluis__V1__ArchiverStatus status_in(const Kluis__V1__GroupArchive *group,
                                           const struct kl_archiver *archiver)
{
    Kluis__V1__ArchiverStatus s = KLUIS__V1__ARCHIVER_STATUS__INIT;

    for (size_t i = 0; group != NULL && i < group->n_archivers; i++) {
        if (strcmp(group->archivers[i]->id, archiver->name) == 0) {
            return *group->archivers[i];
        }
    }
    s.empty = true;
    if (group != NULL && archiver == &unregistered) { /* The leader runs release 0.19. */
        s.heard = true;
        s.empty = group->empty;
        s.lag_ms = group->lag_ms;
        s.silent_ms = group->silent_ms;
    }
    return s;
}

static struct summary summarise(const struct kl_node_layout *layout,
                                const struct kl_group_answer answers[KL_GROUPS_MAX],
                                const struct kl_archiver *archiver)
{
    struct summary sum = {.least_silent_ms = UINT64_MAX};

    for (const uint16_t *id = layout->groups; id < layout->groups + layout->groups_n; id++) {
        const Kluis__V1__ArchiverStatus s = status_in(answers[*id].archive, archiver);

        sum.unchecked = sum.unchecked || !answers[*id].checked;
        sum.empty_group = answers[*id].checked && s.empty ? id : sum.empty_group;
        if (!s.heard) {
            continue;
        }
        sum.heard = true;
        /* Another group may have an outdated problem, because only this one is always read. */
        sum.problem = *id == 0 && s.problem[0] != '\0' ? s.problem : sum.problem;
        sum.silent_group =
            sum.silent_group == NULL && s.silent_ms > AGE_MAX_MS ? id : sum.silent_group;
        sum.lag_ms = s.lag_ms > sum.lag_ms ? s.lag_ms : sum.lag_ms;
        sum.silent_ms = s.silent_ms > sum.silent_ms ? s.silent_ms : sum.silent_ms;
        sum.least_silent_ms = s.silent_ms < sum.least_silent_ms ? s.silent_ms : sum.least_silent_ms;
    }
    return sum;
}

static void write_ages(const char *state, const struct summary *sum, char out[TEXT_LEN])
{
    char lag[80] = "every write is archived";

    if (sum->lag_ms != 0) {
        (void)snprintf(lag, sizeof lag, "the oldest write that is not archived is %llu s old",
                       (unsigned long long)sum->lag_ms / 1000);
    }
    (void)snprintf(out, TEXT_LEN, "%s: %s, and the archiver last called %llu s ago", state, lag,
                   (unsigned long long)sum->silent_ms / 1000);
}

/* Describes the archiver's worst trouble, or else its ages. Returns true if it has trouble. */
static bool describe(const struct summary *sum, char out[TEXT_LEN])
{
    char group[32] = "the metadata group";

    if (sum->problem != NULL) {
        (void)snprintf(out, TEXT_LEN, "the archive cannot be restored: %s", sum->problem);
    } else if (!sum->heard && sum->empty_group != NULL) {
        (void)snprintf(out, TEXT_LEN,
                       "the archiver is registered, but has not called this cluster");
    } else if (sum->silent_group != NULL && sum->least_silent_ms > AGE_MAX_MS) {
        write_ages("the archiver has stopped calling", sum, out);
    } else if (sum->silent_group != NULL) {
        if (*sum->silent_group != 0) {
            (void)snprintf(group, sizeof group, "group %u", (unsigned)*sum->silent_group);
        }
        (void)snprintf(out, TEXT_LEN, "the archiver has not read %s for over a minute", group);
    } else if (sum->empty_group != NULL) {
        (void)snprintf(out, TEXT_LEN, "the archiver has not yet stored group %u",
                       (unsigned)*sum->empty_group);
    } else if (sum->lag_ms > AGE_MAX_MS) {
        write_ages("the archive is behind", sum, out);
    } else {
        write_ages(kl_checks[KL_CHECK_ARCHIVE].passed, sum, out);
        return false;
    }
    return true;
}

static enum kl_archive_verdict judge(const struct kl_node_layout *layout,
                                     const struct kl_group_answer answers[KL_GROUPS_MAX],
                                     const struct kl_archiver *a, struct kl_finding_list *list)
{
    const struct summary sum = summarise(layout, answers, a);
    char text[TEXT_LEN], advice[TEXT_LEN];
    const bool fails = describe(&sum, text);

    if (a == &unregistered && !sum.heard) {
        return KL_ARCHIVE_ABSENT;
    }
    if (!fails && sum.unchecked) {
        (void)snprintf(text, sizeof text, "%s",
                       answers[0].checked
                           ? "a group has no leader, or its leader could not be checked"
                           : "the metadata group has no leader, or its leader could not be "
                             "checked; no write is archived while that group is silent");
    }
    (void)snprintf(advice, sizeof advice, "%s", kl_checks[KL_CHECK_ARCHIVE].advice);
    if (a != &unregistered) {
        (void)snprintf(text + strlen(text), sizeof text - strlen(text),
                       " (archiver %s, principal %s, destination %s)", a->name, a->principal,
                       a->destination[0] == '\0' ? "not reported" : a->destination);
        (void)snprintf(advice + strlen(advice), sizeof advice - strlen(advice),
                       " If you no longer use it, run kluis archive retire --id %s.", a->name);
    }
    if (fails) {
        kl_findings_note(list, KL_CHECK_ARCHIVE, "failed", text, advice, NULL);
        return KL_ARCHIVE_FAILING;
    }
    if (sum.unchecked) {
        kl_findings_unchecked(list, KL_CHECK_ARCHIVE, text, NULL);
        return KL_ARCHIVE_UNCHECKED;
    }
    kl_findings_note(list, KL_CHECK_ARCHIVE, "passed", text, "", NULL);
    return KL_ARCHIVE_CURRENT;
}

enum kl_archive_verdict kl_archive_status_judge(const struct kl_node_view *node,
                                                const struct kl_group_answer answers[KL_GROUPS_MAX],
                                                struct kl_finding_list *list)
{
    const struct kl_node_layout *layout = kl_node_layout(node);
    enum kl_archive_verdict best = KL_ARCHIVE_ABSENT;
    struct kl_archivers archivers;

    if (kl_archivers_of_node(node, &archivers) != KL_OK) {
        kl_findings_unchecked(list, KL_CHECK_ARCHIVE, "the node cannot read the metadata group",
                              NULL);
        return KL_ARCHIVE_UNCHECKED;
    }
    if (!archivers.has_registry) {
        return judge(layout, answers, &unregistered, list);
    }
    for (size_t i = 0; i < archivers.n; i++) {
        const enum kl_archive_verdict verdict = judge(layout, answers, &archivers.list[i], list);

        best = verdict > best ? verdict : best;
    }
    return best;
}
