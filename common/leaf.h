/* Finds a service's own certificate in a file that may also hold its issuers and its key. */
#ifndef KL_LEAF_H
#define KL_LEAF_H

#include "common/buf.h"

enum { KL_LEAF_WHY_LEN = 200 };

/* Appends to `der` the only certificate of a PEM or DER file that has issued none of the others.
 * Returns KL_INVALID_ARGUMENT and a message in `why` if there is no such certificate, or if a part
 * of the file may be another one. */
KL_MUST_USE enum kl_status kl_leaf_read(struct kl_bytes file, struct kl_buf *der,
                                        char why[KL_LEAF_WHY_LEN]);

#endif
