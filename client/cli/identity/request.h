/* Declares the parser for token requests to the managed identity endpoint. It does no I/O. */
#ifndef KL_CLI_IDENTITY_REQUEST_H
#define KL_CLI_IDENTITY_REQUEST_H

#define KL_IDENTITY_PATH "/msi/token"

enum { KL_IDENTITY_REQUEST_MAX = 8192, KL_IDENTITY_RESOURCE_MAX = 300 };

/* The parameters of a request, as printable ASCII. They point into the text that was parsed. */
struct kl_identity_request {
    const char *resource;
    const char *client_id, *principal_id; /* The identity that the caller selects, or NULL. */
    /* The resource without port and path, in lower case, as the cluster names its services. */
    char audience[KL_IDENTITY_RESOURCE_MAX + 1];
};

/* Parses the NUL-terminated head of a request and modifies `text`. Returns 200 if it is a token
 * request whose X-IDENTITY-HEADER equals `secret`. Otherwise returns the HTTP status to answer
 * with, and sets *why to a static message. */
unsigned kl_identity_request_parse(char *text, const char *secret, struct kl_identity_request *out,
                                   const char **why);

#endif
