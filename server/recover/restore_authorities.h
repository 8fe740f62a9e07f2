/*
 * Reschedules the certificate authorities of a restored group. After the restore of an old backup,
 * the cluster time continues from the time of the backup. The next signature of the revocation
 * lists would then be up to a day away, although verifiers already see them as expired.
 */
#ifndef KL_RECOVER_RESTORE_AUTHORITIES_H
#define KL_RECOVER_RESTORE_AUTHORITIES_H

#include "server/store/kv.h"

/* Makes each certificate authority in the store due at time_ms, the time of the group's last entry.
 * No node may be using the store. */
KL_MUST_USE enum kl_status kl_restore_wake_authorities(struct kl_kv *kv, uint64_t time_ms);

#endif
