/*
 * Shifts the clocks of a process. A preloaded library consists of clock_shift.c, which replaces the
 * C library's clocks and timed waits, and a definition of the function below.
 */
#ifndef KL_CLOCK_SHIFT_H
#define KL_CLOCK_SHIFT_H

#include <stdint.h>
#include <time.h>

/* Returns the microseconds to add to CLOCK_REALTIME, CLOCK_BOOTTIME or CLOCK_MONOTONIC at present.
 * Any thread may call it, also before the library's constructors have run. */
int64_t clock_shift_us(clockid_t id);

#endif
