/*
 * Derives the details of an audit record from a call's messages, so that no handler has to remember
 * them. The method's row in proto/methods.def names the strings and nested messages to show, so a
 * new field cannot leak a value by default. Numbers and flags are shown unless they are zero.
 *
 * A change whose details do not fit into one line continues in further lines, numbered by "part",
 * so that a long request cannot hide one of its entries. Each element of a list of messages begins
 * a line of its own. A call that changed nothing gets one line, with "truncated" if there was more.
 */
#ifndef KL_RPC_DETAILS_H
#define KL_RPC_DETAILS_H

#include "server/audit/audit.h"

#include <protobuf-c/protobuf-c.h>

/* One entry in a list of audited fields. */
enum { KL_AUDITED_NAME_SIZE = 32 };
struct kl_audited_field {
    char parent[KL_AUDITED_NAME_SIZE]; /* The nested message that has the field, or "". */
    char name[KL_AUDITED_NAME_SIZE];
    char key[KL_AUDITED_NAME_SIZE];
    bool hidden;
};
/* Parses the next entry and advances *list. Returns false at the end of the list. */
bool kl_audited_field_next(const char **list, struct kl_audited_field *out);

/* Writes the lines of one call. The caller sets the members up to may_continue and zeroes the rest,
 * except for the text of the details. */
struct kl_record_writer {
    struct kl_audit *audit;
    struct kl_audit_batch *batch;
    struct kl_audit_record record; /* The fields that all lines of the call share. */
    /* If not NULL, the lines go here as copies from this node, instead of into the batch. */
    struct kl_buf *copy;
    uint64_t node_id;
    enum kl_status copied; /* The result of appending to `copy`. */
    bool may_continue;
    bool truncated;
    bool summarized;    /* The audit log has only counted the call. */
    const char *fields; /* The audited fields of the request that is being added. */
    unsigned parts;     /* lines written so far */
    struct kl_audit_details details;
};

/* Adds one detail. Empty values are left out, and the first value of a key in a line stays. */
void kl_details_add(struct kl_record_writer *out, const char *key, const char *value);
/* Adds the listed fields of a response, which may be NULL. */
void kl_details_of_response(struct kl_record_writer *out, const ProtobufCMessage *response,
                            const char *fields);
/* Adds the fields of a request. With `in_vault` it omits the vault and the name, because the
 * record's subject shows them. */
void kl_details_of_request(struct kl_record_writer *out, const ProtobufCMessage *request,
                           const char *fields, bool in_vault);
/* Continues in a new line if the call may have several; otherwise nothing more is added. */
void kl_details_next_line(struct kl_record_writer *out);
/* Writes the last line. */
void kl_details_end(struct kl_record_writer *out);

/* Returns a string field of a message, or "" if the message is NULL or has no such field. */
const char *kl_message_text(const ProtobufCMessage *message, const char *field);
/* Returns a nested message, or NULL. The message may be NULL. */
const ProtobufCMessage *kl_message_child(const ProtobufCMessage *message, const char *field);

#endif
