/* The handlers of the service Moves, and of the Internal methods that carry out a vault move. */
#ifndef KL_HANDLERS_MOVES_MOVES_H
#define KL_HANDLERS_MOVES_MOVES_H

#include "server/handlers/parts.h"

/* Makes a refusal the response of an Internal call. Returns KL_OK or KL_NO_MEMORY. */
KL_MUST_USE enum kl_status kl_move_refuse(struct kl_call *call, enum kl_status status,
                                          const char *field, const char *format, ...)
    __attribute__((format(printf, 4, 5)));

#endif
