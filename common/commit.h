/* Declares the commit that the programs were built from. cmake/commit.cmake generates its value. */
#ifndef KL_COMMIT_H
#define KL_COMMIT_H

/* The output of `deploy/version --commit`, such as "0123456789ab", or else KLUIS_COMMIT. */
extern const char kl_commit[];

#endif
