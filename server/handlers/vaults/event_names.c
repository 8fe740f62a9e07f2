/* Names the types of events (see event_names.h). */
#include "server/handlers/vaults/event_names.h"

#include "server/core/records/store_keys.h"

#include <stdio.h>

static const char *const subjects[] = {"Vault", "Secret", "Key", "Certificate"};

static const struct {
    bool azures;
    const char *text;
} types[KL_EVENT_TYPES] = {
    [KL_EVENT_CREATED] = {false, "Created"},
    [KL_EVENT_NEW_VERSION] = {true, "NewVersionCreated"},
    [KL_EVENT_NEAR_EXPIRY] = {true, "NearExpiry"},
    [KL_EVENT_EXPIRED] = {true, "Expired"},
    [KL_EVENT_DELETED] = {false, "Deleted"},
    [KL_EVENT_RECOVERED] = {false, "Recovered"},
    [KL_EVENT_PURGED] = {false, "Purged"},
    [KL_EVENT_RESTORED] = {false, "Restored"},
    [KL_EVENT_POLICY] = {true, "AccessPolicyChanged"},
    [KL_EVENT_VERSION_DELETED] = {false, "VersionDeleted"},
    [KL_EVENT_VERSION_RECOVERED] = {false, "VersionRecovered"},
    [KL_EVENT_VERSION_PURGED] = {false, "VersionPurged"},
    [KL_EVENT_REVOKED] = {false, "Revoked"},
    [KL_EVENT_SERIAL_REVOKED] = {false, "SerialRevoked"},
    [KL_EVENT_VERSION_DISABLED] = {false, "VersionDisabled"},
    [KL_EVENT_VERSION_ENABLED] = {false, "VersionEnabled"},
};

const char *kl_event_subject(uint32_t kind)
{
    return subjects[kind];
}

enum kl_status kl_event_type_name(const Kluis__Store__EventRecord *event,
                                  char out[KL_EVENT_TYPE_LEN])
{
    if (event->kind > KL_KIND_CERTIFICATE || event->type == 0 || event->type >= KL_EVENT_TYPES) {
        return KL_CORRUPT;
    }
    (void)snprintf(out, KL_EVENT_TYPE_LEN, "%s.%s%s",
                   types[event->type].azures ? "Microsoft.KeyVault" : "Kluis",
                   subjects[event->kind], types[event->type].text);
    return KL_OK;
}
