/* Looks for deleted records that came back (server/core/query/resurrected.h), and logs what to do about each. */
#include "server/node/verifier/impl.h"

#include "server/core/query/resurrected.h"
#include "server/runtime/log.h"

enum { STEP_RECORDS = 4096, LOGGED_MAX = 100 };

struct report {
    unsigned group;
    uint64_t n;
};

static void log_resurrected(void *arg, const struct kl_resurrected *resurrected)
{
    static const char *const kinds[] = {"vault", "secret", "key", "certificate"};
    static const char *const texts[] = {
        [KL_RESURRECTED_VAULT] = "a purged vault has come back as a soft-deleted vault",
        [KL_RESURRECTED_OBJECT] = "a purged object has come back without its versions",
        [KL_RESURRECTED_DELETED_OBJECT] = "a purged object has come back as a soft-deleted object",
        [KL_RESURRECTED_VERSION] = "an object's version count does not match its stored versions",
    };
    struct report *r = arg;

    if (r->n++ < LOGGED_MAX) {
        kl_log(
            KL_LOG_ERROR, "verify",
            "%s; see \"Records that came back\" in kluisd(8) group=%u vault=%s kind=%s name=\"%s\"",
            texts[resurrected->what], r->group, resurrected->vault,
            resurrected->kind <= KL_KIND_CERTIFICATE ? kinds[resurrected->kind] : "unknown",
            resurrected->name);
    }
}

enum kl_status kl_verifier_resurrected(struct kl_verifier *v, const struct kl_clock *clock,
                                       struct kl_group *group, uint64_t *count)
{
    struct report r = {.group = kl_group_id(group)};
    struct kl_resurrected_walk walk = {.done = false};
    enum kl_status st = KL_OK;
    uint64_t orphans = 0;

    while (st == KL_OK && !walk.done) {
        const uint64_t began_us = kl_clock_mono_us(clock);
        struct kl_read read;

        st = kl_group_read_local(group, &read);
        if (st == KL_OK) {
            st = kl_core_resurrected(&read.view, &walk, STEP_RECORDS, log_resurrected, &r);
            st = st == KL_OK && walk.done ? kl_core_orphans(&read.view, &orphans) : st;
            kl_group_read_local_end(group, &read);
        }
        if (st == KL_OK && !kl_verifier_throttle(v, began_us)) {
            st = KL_CANCELLED;
        }
    }
    if (st != KL_OK) {
        return st;
    }
    if (orphans != 0) {
        kl_log(KL_LOG_WARN, "verify",
               "records of purged vaults have come back, but no call can reach them; see \"Records "
               "that came back\" in kluisd(8) group=%u count=%llu",
               r.group, (unsigned long long)orphans);
    }
    *count = r.n;
    return KL_OK;
}
