/*
 * Declares a vault's certificate contacts and certificate issuers. Include kluis.h instead of this
 * file.
 */
#ifndef KLUIS_ISSUERS_H
#define KLUIS_ISSUERS_H

#ifndef KLUIS_H
#error "include kluis.h"
#endif

#ifdef __cplusplus
extern "C" {
#endif

/* A person to notify about a vault's certificates. A vault can have up to 50 contacts. */
struct kluis_contact {
    const char *email; /* required, and unique within the vault */
    const char *name;  /* NULL means "", also for phone. */
    const char *phone;
};
struct kluis_contacts {
    struct kluis_contact *items;
    size_t n;
};

/* Wipes and frees a list of contacts. Accepts NULL. */
KLUIS_API void kluis_contacts_free(struct kluis_contacts *contacts);

/* Reads the vault's certificate contacts. Returns KLUIS_NOT_FOUND if there are none. Blocks for
 * up to timeout_ms. Free *out with kluis_contacts_free(). */
KLUIS_API enum kluis_status kluis_contacts_get(struct kluis_client *client, const char *vault,
                                               uint32_t timeout_ms, struct kluis_contacts **out);

/* Replaces all of the vault's certificate contacts with these n (1 to 50). Blocks for up to
 * timeout_ms. Free *out with kluis_contacts_free(); out may be NULL. */
KLUIS_API enum kluis_status kluis_contacts_set(struct kluis_client *client, const char *vault,
                                               const struct kluis_contact *contacts, size_t n,
                                               uint32_t timeout_ms, struct kluis_contacts **out);

/* Adds a contact. If a contact with this email exists, updates its non-empty members instead.
 * The result lists all contacts. Blocks for up to timeout_ms. Free *out with
 * kluis_contacts_free(); out may be NULL. */
KLUIS_API enum kluis_status kluis_contacts_add(struct kluis_client *client, const char *vault,
                                               const struct kluis_contact *contact,
                                               uint32_t timeout_ms, struct kluis_contacts **out);

/* Deletes the contact with this email and returns the remaining contacts. If email is NULL,
 * deletes all contacts and returns the deleted ones. Blocks for up to timeout_ms. Free *out with
 * kluis_contacts_free(); out may be NULL. */
KLUIS_API enum kluis_status kluis_contacts_delete(struct kluis_client *client, const char *vault,
                                                  const char *email, uint32_t timeout_ms,
                                                  struct kluis_contacts **out);

/* A contact person for an issuer, which is a certificate authority that signs a vault's
 * requests. */
struct kluis_issuer_admin {
    const char *email, *first_name, *last_name, *phone; /* NULL = "" */
};
/* The settings of an issuer with the provider "Kluis", which signs with a CA of its vault. Pass
 * them to kluis_issuer_set_ex() or kluis_issuer_update_ex() as the call option `authority`.
 * In an update, a NULL member leaves the setting unchanged. This struct cannot grow. */
struct kluis_issuer_authority {
    const char *ca; /* the name of a certificate that was created with KLUIS_CALL_CA */
    const char *const *dns_names; /* 1 to 100 names to sign; "*." stands for exactly one label */
    size_t dns_names_n;
    const char *max_lifetime; /* an ISO 8601 duration of at least one day, such as "P90D" */
};
struct kluis_issuer {
    const char *vault;
    const char *name;
    const char *provider; /* the authority's name, such as "DigiCert" */
    const char *account_id;
    bool has_password; /* The password itself is never returned. */
    const char *organization;
    const struct kluis_issuer_admin *admins;
    size_t admins_n;
    bool enabled;
    uint64_t created_ms, updated_ms;         /* Unix milliseconds */
    struct kluis_issuer_authority authority; /* `ca` is "" unless the issuer signs with a CA. */
};
struct kluis_issuer_list {
    struct kluis_issuer **items;
    size_t n;
    char *next;
};

/* Wipes and frees an issuer result. Accepts NULL. */
KLUIS_API void kluis_issuer_free(struct kluis_issuer *issuer);

/* Frees a list of issuers, and wipes and frees its items. Accepts NULL. */
KLUIS_API void kluis_issuer_list_free(struct kluis_issuer_list *list);

struct kluis_issuer_options { /* A NULL string means "". */
    const char *provider;     /* required */
    const char *account_id, *password, *organization;
    const struct kluis_issuer_admin *admins; /* up to 50 */
    size_t admins_n;
    bool disabled;
};

/* Creates an issuer, or replaces an existing one entirely, including its password. Blocks for up
 * to timeout_ms. Free *out with kluis_issuer_free(); out may be NULL. */
KLUIS_API enum kluis_status kluis_issuer_set(struct kluis_client *client, const char *vault,
                                             const char *name,
                                             const struct kluis_issuer_options *options,
                                             uint32_t timeout_ms, struct kluis_issuer **out);

struct kluis_issuer_update { /* A NULL member leaves the setting unchanged. */
    const char *provider, *account_id, *password, *organization;
    const struct kluis_issuer_admin *add_admin; /* added, or updated if the email exists */
    const char *remove_admin;                   /* the email of an administrator to remove */
    bool set_enabled, enabled;
};

/* Changes the given members of an existing issuer. Returns KLUIS_NOT_FOUND if the issuer, or the
 * administrator to remove, does not exist. Blocks for up to timeout_ms. Free *out with
 * kluis_issuer_free(); out may be NULL. */
KLUIS_API enum kluis_status kluis_issuer_update(struct kluis_client *client, const char *vault,
                                                const char *name,
                                                const struct kluis_issuer_update *update,
                                                uint32_t timeout_ms, struct kluis_issuer **out);

/* Reads an issuer, without its password. Returns KLUIS_NOT_FOUND if it does not exist. Blocks
 * for up to timeout_ms. Free *out with kluis_issuer_free(). */
KLUIS_API enum kluis_status kluis_issuer_get(struct kluis_client *client, const char *vault,
                                             const char *name, uint32_t timeout_ms,
                                             struct kluis_issuer **out);

/* Lists one page of the vault's issuers. See kluis.h for paging. Blocks for up to timeout_ms.
 * Free *out with kluis_issuer_list_free(). */
KLUIS_API enum kluis_status kluis_issuer_list(struct kluis_client *client, const char *vault,
                                              uint32_t page_size, const char *token,
                                              uint32_t timeout_ms, struct kluis_issuer_list **out);

/* Permanently deletes an issuer and returns it. Returns KLUIS_NOT_FOUND if it does not exist.
 * Blocks for up to timeout_ms. Free *out with kluis_issuer_free(); out may be NULL. */
KLUIS_API enum kluis_status kluis_issuer_delete(struct kluis_client *client, const char *vault,
                                                const char *name, uint32_t timeout_ms,
                                                struct kluis_issuer **out);

#ifdef __cplusplus
}
#endif

#endif
