/*
 * Composes the commands that `kluisd extract-vault` prints. They name principals and roles by their
 * ids, because a name may belong to another one by now.
 */
#include "server/recover/extract.h"

#include "common/text.h"
#include "server/auth/roles.h"
#include "server/identity/metadata.h"

#include <strings.h>

struct listing {
    struct kl_extraction *x;
    struct kl_view metadata;
    struct kl_buf *out;
    size_t assignments;
    enum kl_status st; /* The first failure. */
};

/* Appends a text, and then a word for a shell unless that is NULL. */
static void add(struct listing *l, const char *text, const char *word)
{
    if (l->st == KL_OK) {
        l->st = kl_buf_put(l->out, text, strlen(text));
    }
    if (l->st == KL_OK && word != NULL) {
        l->st = kl_text_put_shell_word(l->out, word);
    }
}

/* Adds a name to a comment. It is quoted too, because not every shell has comments. */
static void add_name(struct listing *l, const char *text, const char *name)
{
    struct kl_why printable;

    (void)kl_explain(&printable, "%s", name);
    add(l, text, printable.text);
}

/* Returns the value of an item of the metadata group, or NULL. */
static const void *item(struct listing *l, enum kl_item_kind kind, const char *id)
{
    struct kl_metadata_entry entry = {NULL, NULL};

    if (l->st == KL_OK) {
        l->st = kl_metadata_get(&l->metadata, &l->x->arena, kind, id, &entry);
    }
    return entry.value;
}

static const char *assignee_name(struct listing *l, const char *id)
{
    const Kluis__Item__Principal *principal = item(l, KL_ITEM_PRINCIPAL, id);
    const Kluis__Item__PrincipalGroup *group = item(l, KL_ITEM_PRINCIPAL_GROUP, id);

    return principal != NULL ? principal->name : group != NULL ? group->name : NULL;
}

static const char *role_name(struct listing *l, const char *id)
{
    const struct kl_role *built_in = kl_role_built_in(id);
    const Kluis__Item__RoleDefinition *custom = item(l, KL_ITEM_ROLE, id);

    return built_in != NULL ? built_in->name : custom != NULL ? custom->name : NULL;
}

static void add_assignment(struct listing *l, const Kluis__Item__RoleAssignment *a)
{
    const char *assignee = assignee_name(l, a->principal_id);
    const char *role = role_name(l, a->role_id);

    if (assignee == NULL || role == NULL) {
        return; /* The assignment grants nothing, and could not be created. */
    }
    if (l->assignments++ == 0) {
        add(l, "\nOnce that has succeeded, create the role assignments of that time again:\n",
            NULL);
    }
    add_name(l, "# ", assignee);
    add_name(l, " as ", role);
    add(l, "\nkluis role assignment create --assignee ", a->principal_id);
    add(l, " --role ", a->role_id);
    add(l, " --scope ", a->scope);
    add(l, "\n", NULL);
}

/* Adds the assignments that a purge removes: those at the vault and at its objects. */
static bool visit_assignment(void *arg, const void *value, const Kluis__Store__ItemRecord *)
{
    const Kluis__Item__RoleAssignment *a = value;
    struct listing *l = arg;
    const struct kl_arena_mark mark = kl_arena_mark(&l->x->arena);
    const char *ignored;
    struct kl_realm place;

    if (kl_realm_parse(a->scope, &place, &ignored) == KL_OK && place.depth >= KL_AT_VAULT &&
        strcasecmp(place.vault, l->x->vault->name) == 0) {
        add_assignment(l, a);
    }
    kl_arena_rewind(&l->x->arena, mark);
    return l->st == KL_OK;
}

/* Returns true if a vault has the name in the newest state that could be read. */
static bool name_is_taken_later(struct kl_extraction *x)
{
    struct kl_scratch_cluster *later = x->restored.later.state;
    Kluis__Store__ClaimRecord *claim = NULL;
    struct kl_view metadata;

    return later != NULL && kl_scratch_view(later, 0, &metadata) == KL_OK &&
           kl_core_claim(&metadata, &x->arena, x->vault->name, &claim) == KL_OK;
}

/* Returns true if the vault is live in the newest state that could be read. Its last withdrawals are then
 * unknown. */
static bool is_live_at_end(struct kl_extraction *x)
{
    struct kl_scratch_cluster *later = x->restored.later.state;
    Kluis__Store__ClaimRecord *claim = NULL;
    Kluis__Store__VaultRecord *vault = NULL;
    struct kl_view view;

    if (later == NULL) {
        return x->vault->deleted_ms == 0;
    }
    return kl_scratch_view(later, 0, &view) == KL_OK &&
           kl_core_claim(&view, &x->arena, x->vault->name, &claim) == KL_OK &&
           kl_bytes_eq(kl_bytes_of(claim->vault_id.data, claim->vault_id.len),
                       kl_vault_claim_id(x->vault)) &&
           claim->group < KL_GROUPS_MAX && later->groups[claim->group].present &&
           kl_scratch_view(later, (uint16_t)claim->group, &view) == KL_OK &&
           kl_core_vault(&view, &x->arena, x->vault->name, KL_WANT_LIVE, &vault) == KL_OK;
}

static void add_restore(struct listing *l)
{
    struct kl_extraction *x = l->x;

    if (x->new_key) {
        add(l,
            "\nWrite the output of kluisd --operator-token SEAL, with the cluster's present seal, "
            "to the\n"
            "file proof. Then import the key of the backup:\n"
            "kluis operator import-recovery --proof-file proof --file ",
            x->file);
        if (x->seal_file != NULL) {
            add(l, " --seal-file ", x->seal_file);
        } else {
            add(l, "\nIf the seal has changed, also give the old one, with --directory or --label.",
                NULL);
        }
        add(l, "\n", NULL);
    }
    add(l,
        is_live_at_end(x)
            ? "\nThe source ends before the vault's deletion, so access may have been withdrawn "
              "since.\n"
              "If the restore asks for --with-access, first look for such withdrawals in the audit "
              "log:\n"
              "kluis vault restore --file "
            : "\nRestore the vault, with the access policies and the firewall of the file:\n"
              "kluis vault restore --with-access --file ",
        x->file);
    add(l, "\n", NULL);
    if (name_is_taken_later(x)) {
        add(l,
            "At the end of the archive, a vault has this name. If it still exists, add --name "
            "with\nanother name and change any scopes below, or restore single objects with "
            "--objects.\n",
            NULL);
    }
    if (x->vault->role_based) {
        add(l,
            "The vault uses RBAC, so you need a role such as Key Vault Administrator at its "
            "resource\ngroup or above.\n",
            NULL);
    }
}

enum kl_status kl_extract_commands(struct kl_extraction *x, struct kl_buf *out)
{
    struct listing l = {.x = x, .out = out};
    enum kl_status st = kl_scratch_view(x->restored.state, 0, &l.metadata);

    if (st != KL_OK) {
        return st;
    }
    add_restore(&l);
    st = kl_item_scan(&l.metadata, kl_metadata_id(), KL_ITEM_ASSIGNMENT, "", visit_assignment, &l);
    if (l.assignments == 0) {
        add(&l, "\nThe vault has no role assignments to create again.\n", NULL);
    }
    return st == KL_OK ? l.st : st;
}
