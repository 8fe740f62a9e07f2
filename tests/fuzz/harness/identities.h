/*
 * Fills the fuzzers' cluster, and defines a tag for each credential (see script.h).
 *
 * The vault "vault" has the secret "db" and the certificate authorities "ca" and "new-ca", of which
 * only the first has signed a revocation list.
 *
 * The trusted issuer "ci" (https://ci.test, audience api://kluis) has the external group "builders".
 * The issuers "corp", "strict" and "public" (https://NAME.test, client id "kluis") offer single
 * sign-on.
 *
 *   principal   logs in with
 *   app         <client-id> and <client-secret>, an assertion, or the subject "job" of ci
 *   ann         <password>, or the address ann@corp.test of corp
 *   dan         the subject "dan" of corp and of ci
 *   eve         the "upn" eve@corp.test of corp, with the subject "linked"
 *   bob         nothing, because this user is disabled; the subject "bob" and bob@corp.test
 *
 * Valid bearer tokens: <rpc-token>, <vault-token>, <management-token>, <static-token>,
 * <operator-token> and <backup-token>. Invalid ones: <revoked-token> and <disabled-token>.
 * <disabled-refresh-token> and <outdated-refresh-token> are no longer valid either.
 *
 * For the program <app>: <refresh-token>, <code> with <verifier> and <challenge>, <device-code> with
 * <user-code>, and <approved-device-code>. For the browser with <cookie>: the sign-ons <corp-state>,
 * <strict-state>, <public-state> and <device-state>, each with a nonce such as <corp-nonce>, and
 * <id-token> with <receipt>. The completed sign-on <used-state> has given <sign-on-code>.
 *
 * Further: <tenant>, <app-object-id>, <credential-id>, <group-id>, <kid>, and the unseal shares
 * <share>, <altered-share> and <foreign-share>.
 *
 * The blocks <sign-ec>, <sign-rsa> and <sign-pss> make a JWT of "HEADER|CLAIMS" with the keys "ec"
 * and "rsa", which all issuers and app's certificates have. <sign-cluster> uses the cluster's own
 * key. <form-token></> is the token of the login form for the last POST before it.
 */
#ifndef FUZZ_IDENTITIES_H
#define FUZZ_IDENTITIES_H

#include "tests/unit/rpc/fixtures/fixture.h"

#define IDENTITIES_TIME_MS UINT64_C(1900000000000)

void identities_create(struct fix *f);
/* Forgets the tokens that the last input has signed. */
void identities_begin(void);

/* Returns true if the bytes contain a bearer token that may be valid. */
bool identities_has_token(struct kl_bytes bytes);
/* Returns true if the last input, whose expansion this is, has anything with which to log in. */
bool identities_has_credential(struct kl_bytes expanded);

/* Returns the JWK set of all trusted issuers. */
const char *identities_key_set(void);
/* Writes the key for operator tokens, or for backup tokens. */
void identities_seal_key(bool backups, uint8_t out[32]);

#endif
