/*
 * Produces the encrypted parts of a vault backup (common/formats/archive.h) from a state that does
 * not change meanwhile. Nodes use it for a pinned state, and `kluisd extract-vault` for a restored one.
 *
 * Webhooks and purges that wait for approval are not backed up. Signing requests are left out
 * below feature level 20, because no cluster below that level can restore them.
 */
#ifndef KL_HANDLERS_BACKUP_VAULT_WRITER_H
#define KL_HANDLERS_BACKUP_VAULT_WRITER_H

#include "common/arena.h"
#include "server/core/core.h"
#include "server/crypto/backup/archive.h"

#include "archive.pb-c.h"

struct kl_vault_writer {
    /* The caller sets these members, which are borrowed, and zeroes the others. */
    struct kl_arena *arena;
    struct kl_keyring *keyring;       /* It decrypts the state. */
    const struct kl_archive *archive; /* It encrypts the backup. */
    struct kl_view view;
    Kluis__Store__VaultRecord *vault;
    const uint8_t *carried_key; /* The first page needs it if the header says so (recovery.h). */
    /* Unless it is NULL, it is called before each object. Any status but KL_OK ends the page. */
    enum kl_status (*may_continue)(const void *arg);
    const void *arg;
    struct kl_archive_place place;

    uint64_t objects, versions; /* The numbers that have been written so far. */

    /* The other members are private. */
    bool with_requests; /* true if the feature level of the state allows signing requests */
    uint32_t step;
    char name[KL_OBJECT_NAME_MAX + 1]; /* name of the last item or object that was started */
    uint8_t version_id[KL_ID_LEN];     /* id of the last version written for that object */
    bool within;           /* true if the current object may have more versions to write */
    bool any;              /* true if version_id is set */
    bool apart;            /* true while the individually deleted versions are being written */
    bool full;             /* true if the current part is full */
    bool cut;              /* true if a full part stopped the scan, so that records may remain */
    struct kl_buf plain;   /* plaintext of the current part */
    struct kl_buf payload; /* decrypted payload of the current version */
    enum kl_status st;
};

#define KL_VAULT_PAGE_MAX (KL_ARCHIVE_PAGE_BYTES + KL_ARCHIVE_PART_MAX)

/* Appends the next page, of up to KL_VAULT_PAGE_MAX bytes, to the empty buffer *parts, and sets *last
 * after the final one. The writer holds no plaintext between pages, and needs no cleanup. */
KL_MUST_USE enum kl_status kl_vault_writer_page(struct kl_vault_writer *w, struct kl_buf *parts,
                                                bool *last);

/* Returns the progress between two pages, except `place`. The result points into the writer. */
Kluis__Archive__Cursor kl_vault_writer_cursor(const struct kl_vault_writer *w);
/* Makes a new writer continue at such a cursor. The caller has checked the lengths of its fields,
 * and that its step is at most kl_vault_writer_last_step(). */
void kl_vault_writer_resume(struct kl_vault_writer *w, const Kluis__Archive__Cursor *c);
uint32_t kl_vault_writer_last_step(void);

#endif
