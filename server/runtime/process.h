/* Fits the process to the machine: counts its CPUs, and sets up glibc's allocator for them. */
#ifndef KL_PROCESS_H
#define KL_PROCESS_H

/* Returns the number of CPUs that this process may use, or 0 if there are more than a cpu_set_t can
 * hold. */
unsigned kl_process_cpus(void);

/* Limits the free memory that the allocator keeps resident. Settings in the environment take
 * precedence. Call it before starting a thread, because glibc reads its arena limit only once. */
void kl_process_tune_heap(void);

#endif
