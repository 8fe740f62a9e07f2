/*
 * SoftHSM tokens for tests. One lives in a directory: DIR/softhsm2.conf, DIR/tokens, and DIR/pin with its PIN. A process
 * finds it by SOFTHSM2_CONF=DIR/softhsm2.conf in its environment. A shell script makes the same with
 *
 *   mkdir -p DIR/tokens && echo "directories.tokendir = DIR/tokens" >DIR/softhsm2.conf
 *   softhsm2-util --init-token --free --label kluis --pin PIN --so-pin OTHER
 *
 * All functions fail the test when they cannot do it.
 */
#ifndef KL_TEST_SOFTHSM_H
#define KL_TEST_SOFTHSM_H

#include <stddef.h>

#define SOFTHSM_LABEL "kluis"
#define SOFTHSM_PIN   "pin-of-the-test"

/* Returns the path of SoftHSM's PKCS#11 module. */
const char *softhsm_module(void);
/* Creates the directory with an empty token and selects it. kluisd --make-hsm-keys creates the
 * keys. */
void softhsm_make(const char *dir);
/* Copies the token to the new directory `to` and selects the copy. */
void softhsm_clone(const char *from, const char *to);
/* Selects a token for child processes started from now on, through their environment. */
void softhsm_use(const char *dir);
/* Replaces the contents of DIR/pin with `text`. */
void softhsm_write_pin(const char *dir, const char *text);
/* These functions remove the token, even from processes that have it open, and put it back. */
void softhsm_pull(const char *dir);
void softhsm_insert(const char *dir);
/* Writes the lines for the [this] section of a node that uses the token. The node loads it through
 * faulty_token.c, which protects it against concurrent logins and kills. */
void softhsm_settings(const char *dir, char *out, size_t out_len);

#endif
