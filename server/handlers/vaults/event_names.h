/* Names the types of events, for the event feed and for webhooks. */
#ifndef KL_HANDLERS_VAULTS_EVENT_NAMES_H
#define KL_HANDLERS_VAULTS_EVENT_NAMES_H

#include "server/core/records/events.h"

enum { KL_EVENT_TYPE_LEN = 80 };

/* Writes the event's type, such as "Microsoft.KeyVault.SecretNewVersionCreated". Returns KL_CORRUPT
 * if the record has an unknown kind or type. */
KL_MUST_USE enum kl_status kl_event_type_name(const Kluis__Store__EventRecord *event,
                                              char out[KL_EVENT_TYPE_LEN]);
/* Returns "Vault", "Secret", "Key" or "Certificate". `kind` must be a KL_KIND_* value. */
const char *kl_event_subject(uint32_t kind);

#endif
