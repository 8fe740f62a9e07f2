/* Keeps the details of each thread's last failed call. */
#include "client/lib/failure.h"

#include "client/include/kluis.h"

#include <stdarg.h>
#include <stdio.h>
#include <string.h>

static _Thread_local struct kl_failure last;

static void reset(struct kl_failure *failure, enum kl_status status)
{
    failure->status = status;
    failure->outcome_unknown = false;
    failure->emergency = false;
    failure->reason[0] = '\0';
    failure->field[0] = '\0';
    failure->text[0] = '\0';
}

void kl_failure_format(struct kl_failure *failure, enum kl_status status, enum kl_reason reason,
                       const char *format, ...)
{
    va_list args;

    reset(failure, status);
    (void)snprintf(failure->reason, sizeof failure->reason, "%s", kl_reason_name(status, reason));
    va_start(args, format);
    (void)vsnprintf(failure->text, sizeof failure->text, format, args);
    va_end(args);
}

struct kl_failure *kl_failure_last(void)
{
    return &last;
}

void kl_failure_clear(void)
{
    reset(&last, KL_OK);
}

void kl_failure_finish(enum kl_status status)
{
    if (status == KL_OK) {
        kl_failure_clear();
        return;
    }
    if (last.text[0] == '\0') {
        (void)snprintf(last.text, sizeof last.text, "%s", kl_status_info(status)->text);
    }
    if (last.status != status || last.reason[0] == '\0') {
        last.status = status;
        (void)snprintf(last.reason, sizeof last.reason, "%s", kl_status_name(status));
    }
}

bool kl_failure_is(enum kl_status status, enum kl_reason reason)
{
    return last.status == status && strcmp(last.reason, kl_reason_name(status, reason)) == 0;
}

void kl_client_explain(const char *format, ...)
{
    va_list args;

    kl_failure_clear();
    va_start(args, format);
    (void)vsnprintf(last.text, sizeof last.text, format, args);
    va_end(args);
}

void kl_client_refuse(const char *field, const char *format, ...)
{
    va_list args;
    size_t at;

    kl_client_explain("%s: ", field);
    (void)snprintf(last.field, sizeof last.field, "%s", field);
    at = strlen(last.text);
    va_start(args, format);
    (void)vsnprintf(last.text + at, sizeof last.text - at, format, args);
    va_end(args);
}

const char *kluis_last_error(void)
{
    return last.text;
}

const char *kluis_last_reason(void)
{
    return last.reason;
}

const char *kluis_last_field(void)
{
    return last.field;
}

bool kluis_last_outcome_unknown(void)
{
    return last.outcome_unknown;
}
