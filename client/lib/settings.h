/* Declares what a running client needs to know about the files that settings.c has read. */
#ifndef KL_LIB_SETTINGS_H
#define KL_LIB_SETTINGS_H

#include "client/lib/request.h"

enum { KL_SETTINGS_FILE_MAX = 32768 }; /* bytes; enough for a token, a secret or a session */

/* Returns the lasting name of the file that has the settings' token or client secret, or "". Sets
 * *session if it is the session of `kluis login`. */
const char *kl_settings_file(const struct kluis_settings *settings, bool *session);
/* Returns the token or client secret in the text of its file, which is modified. */
char *kl_settings_first_line(char *text);
/* Returns the token in the text of a session file, which is modified. Returns NULL unless the
 * session is for all of the comma-separated endpoints. */
const char *kl_settings_session_token(char *text, const char *endpoints);

#endif
