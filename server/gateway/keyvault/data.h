/*
 * Helpers that the routes for secrets, keys and certificates share: reading a JSON body into an RPC
 * request, and writing ids, attributes, tags, list pages and errors. Names and formats follow the
 * Key Vault data plane API.
 */
#ifndef KL_GATEWAY_KEYVAULT_DATA_H
#define KL_GATEWAY_KEYVAULT_DATA_H

#include "common/concat.h"
#include "server/gateway/gate.h"

/* ---- reading ---- */

/*
 * Read every member of a body through these functions, never with json_object_get(). They match
 * names without regard to case, record a duplicate name as an error, and track what was read.
 */

/* Returns a member of any type, including a JSON null, or NULL if there is none. */
json_t *kl_data_get(struct kl_exchange *x, const json_t *in, const char *name);
/* Marks harmless members as read, with everything nested in them. `names` is a space-separated
 * list, such as "id name type". */
void kl_data_accept(struct kl_exchange *x, const json_t *in, const char *names);
/*
 * Records an error for the first non-empty member below `in` that was neither read nor accepted. A
 * route whose body defines access or protection calls this after reading and before it changes
 * anything.
 */
void kl_data_refuse_unread(struct kl_exchange *x, const json_t *in);

/*
 * These functions read one typed property of `in`. If it is absent or null, *out stays unchanged.
 * The first property with a wrong type is recorded in x->wrong, and kl_data_is_wrong() reports it
 * to the client.
 */
void kl_data_text(struct kl_exchange *x, const json_t *in, const char *name, char **out);
void kl_data_bool(struct kl_exchange *x, const json_t *in, const char *name, bool *out);
void kl_data_number(struct kl_exchange *x, const json_t *in, const char *name, uint64_t max,
                    uint64_t *out);
/* Decodes a base64url (RFC 7515) or base64 property into memory of the exchange. */
void kl_data_bytes(struct kl_exchange *x, const json_t *in, const char *name,
                   ProtobufCBinaryData *out);
/* Reads the "tags" property, an object such as {"key": "value"}. */
void kl_data_tags(struct kl_exchange *x, const json_t *in, size_t *n, Kluis__V1__Tag ***out);
/* Reads a property that is an array of strings. */
void kl_data_texts(struct kl_exchange *x, const json_t *in, const char *name, size_t *n,
                   char ***out);
/* Returns a property that is an object, or NULL if it is absent, null or of another type. The other
 * functions treat NULL as an empty object. */
const json_t *kl_data_object(struct kl_exchange *x, const json_t *in, const char *name);
/* Returns true if the property is present, even as null. In an update, null clears a value and an
 * absent property keeps it. */
bool kl_data_given(const json_t *in, const char *name);
/* Records a property as invalid, unless an error is already recorded. `wanted` completes the
 * sentence "it must be ...". */
void kl_data_wrong(struct kl_exchange *x, const char *name, const char *wanted);
/* Records an error if a key's attributes name a key in an external key manager. */
void kl_data_refuse_external_key(struct kl_exchange *x, const json_t *attributes);
/* Answers the request and returns true if an invalid property was recorded or memory ran out. */
bool kl_data_is_wrong(struct kl_exchange *x);
/* Returns true if `word` is in a space-separated list, such as "a b c". */
bool kl_data_is_among(const char *word, const char *list);
/* Returns x->args[i] without const, for use as a field of an RPC request. */
char *kl_data_arg(const struct kl_exchange *x, size_t i);

/* ---- writing ---- */

/* Concatenates KL_PARTS() in the exchange's arena. Returns "" if memory runs out. */
const char *kl_data_concat(struct kl_exchange *x, const char *const *parts);
/* Sets a member whose name is ASCII, and takes ownership of `value`. Returns false if `to` or
 * `value` is NULL, or if memory runs out. */
bool kl_data_set(json_t *to, const char *name, json_t *value);
/* Returns a JSON string, or NULL if the text is not UTF-8 or memory runs out. */
json_t *kl_data_string(struct kl_bytes text);
/* Returns an object's id, such as "https://NAME.vault.DOMAIN/secrets/n/VERSION". `plural` is the
 * collection, such as "secrets". An empty `version` is omitted. */
const char *kl_data_id(struct kl_exchange *x, const char *plural, const char *name,
                       const char *version);
json_t *kl_data_attributes(const Kluis__V1__Attributes *a);
json_t *kl_data_tags_json(size_t n, Kluis__V1__Tag *const *tags);
/* Returns the bytes as a base64url string without padding, or NULL if memory runs out. */
json_t *kl_data_bytes_json(ProtobufCBinaryData bytes);
/* Adds recoveryId, deletedDate and scheduledPurgeDate to the JSON of a deleted object. */
void kl_data_add_deleted(struct kl_exchange *x, json_t *to, const char *plural, const char *name,
                         uint64_t deleted_ms, uint64_t purge_ms);

/* The forms in which an object is shown: as a list item, as an item in a list of versions, in full,
 * or in full with the secret's value. */
enum kl_shape { KL_SHAPE_ITEM, KL_SHAPE_VERSION, KL_SHAPE_BUNDLE, KL_SHAPE_VALUE };
/* Returns a secret as JSON. Returns NULL if memory runs out, and with KL_SHAPE_VALUE if the value
 * is not text. */
json_t *kl_secret_json(struct kl_exchange *x, const ProtobufCMessage *secret, enum kl_shape shape);
/* Returns a secret's value as a JSON string, or NULL if it is not UTF-8 text. Azure's clients
 * support only text values. */
json_t *kl_secret_text(const Kluis__V1__Secret *secret);
/* Reads the member "previous", the condition of a PATCH of a version. Returns NULL without one. */
Kluis__V1__PreviousValues *kl_data_previous(struct kl_exchange *x);
/* Returns the ETag header line for a key version or a certificate's policy, or "" while some node's
 * release would ignore If-Match. */
const char *kl_data_time_etag(struct kl_exchange *x, uint64_t updated_ms);
/* Returns the time in an If-Match with such an ETag, or 0 without the header. */
uint64_t kl_data_if_updated(struct kl_exchange *x);
/* Returns the ETag header line for a version of a secret. */
const char *kl_secret_etag(struct kl_exchange *x, const Kluis__V1__Secret *secret);
json_t *kl_key_json(struct kl_exchange *x, const ProtobufCMessage *key, enum kl_shape shape);
json_t *kl_certificate_json(struct kl_exchange *x, const ProtobufCMessage *certificate,
                            enum kl_shape shape);

/* ---- lists ---- */

/* Reads the paging parameters maxresults (1 to 25) and $skiptoken. Answers 400 and returns false if
 * maxresults is invalid. */
bool kl_data_page(struct kl_exchange *x, uint32_t *page_size, char **page_token);
/* Returns true if the query has "$orderby=created desc". This is a kluis extension for version
 * lists; Azure defines no order. */
bool kl_data_newest_first(const struct kl_exchange *x);
/* Percent-encodes text for a URL, in the exchange's arena. Returns "" if memory runs out. */
const char *kl_data_encode(struct kl_exchange *x, const char *text);
/* Sends one page of a list as {"value": [...], "nextLink": …}. Takes ownership of `values`. */
void kl_data_answer_list(struct kl_exchange *x, json_t *values, const char *next_page_token);

/* Returns true if the query has details=true, which asks for members that Azure's answers lack. */
bool kl_data_wants_details(struct kl_exchange *x);

/* ---- errors ---- */

enum kl_data_kind { KL_DATA_SECRET, KL_DATA_KEY, KL_DATA_CERTIFICATE };

/* Sends Azure's error for a failed call on the object in x->args[0], whose version is x->args[1] if
 * the route has one. `doing` names the operation, such as "get" or "restore". `deleted` is true if
 * the call looked for a deleted object. */
void kl_data_failed(struct kl_exchange *x, enum kl_data_kind kind, const char *doing, bool deleted,
                    enum kl_status status, const Kluis__V1__Reply *reply);

#endif
