/* Tests whether the disk of a log responds, without touching the log itself. */
#ifndef KL_RAFT_LOG_PROBE_H
#define KL_RAFT_LOG_PROBE_H

/* Writes and syncs a scratch file in `dir`. It blocks until the disk has done or refused that, and
 * leaves no file behind. */
void kl_log_probe_disk(const char *dir);

#endif
