/*
 * Holds the route table, which has one row for each RPC method. A row names the method's handler,
 * the group that serves it, the permission that it needs and its audit class; struct kl_route in
 * plan.h explains each member.
 * To add a method, declare it in its .proto service and add a row at the same position here. At
 * startup, kl_routes_check() verifies that the table and the service descriptors match.
 */
#include "server/handlers/parts.h"

#include "common/hash.h"
#include "server/handlers/access/groups.h"
#include "server/handlers/backup/revocations.h"
#include "server/handlers/certificates/pending.h"
#include "server/handlers/moves/moves.h"

#include <stddef.h>
#include <stdio.h>

enum {
    SMALL = 4u << 10,    /* Size limit for requests that hold only names, ids and page tokens. */
    TAGGED = 160u << 10, /* Size limit for requests that may also hold tags and other text. */
    /* Size limit for a restore request: a backup blob and the vault name. */
    RESTORE_MAX = KL_BLOB_MAX + (4u << 10),
};

#define MESSAGES(Stem)                                                                             \
    .request = &kluis__v1__##Stem##_request__descriptor,                                           \
    .response = &kluis__v1__##Stem##_response__descriptor
#define KEY(Type, name) .key_field = #name, .key_at = offsetof(Kluis__V1__##Type##Request, name)

/* A vault backup also contains keys and certificates, so it needs their backup permissions too. A
 * vault restore also writes access policies. */
static const enum kl_permission backup_besides[] = {
    KL_PERMISSION_KEY_BACKUP, KL_PERMISSION_CERTIFICATE_BACKUP, KL_PERMISSION_NONE};
static const enum kl_permission restore_besides[] = {
    KL_PERMISSION_KEY_RESTORE, KL_PERMISSION_CERTIFICATE_RESTORE, KL_PERMISSION_VAULT_SET_POLICY,
    KL_PERMISSION_NONE};

/* Revoking backups affects the whole subscription, so it also needs the permission to purge
 * vaults. */
static const enum kl_permission revoke_besides[] = {KL_PERMISSION_VAULT_PURGE, KL_PERMISSION_NONE};

/* The event feed names objects of all kinds, so it needs the list permission for each kind. */
static const enum kl_permission list_besides[] = {
    KL_PERMISSION_KEY_LIST, KL_PERMISSION_CERTIFICATE_LIST, KL_PERMISSION_NONE};

/* The audit log names objects of all kinds and shows who uses the vault. In Azure, read access to a
 * vault does not reveal its users, so access-management permissions are required too. */
static const enum kl_permission audit_besides[] = {
    KL_PERMISSION_KEY_LIST, KL_PERMISSION_CERTIFICATE_LIST, KL_PERMISSION_ROLE_READ,
    KL_PERMISSION_VAULT_SET_POLICY, KL_PERMISSION_NONE};

/* A new member gets every role of its group, so a change of groups also needs the permission to
 * assign any role at the root scope. */
static const enum kl_permission group_besides[] = {KL_PERMISSION_ROLE_ASSIGN, KL_PERMISSION_NONE};

/* A caller that starts or cancels a move must also be able to follow it. */
static const enum kl_permission move_besides[] = {KL_PERMISSION_VAULT_GET, KL_PERMISSION_NONE};

/* clang-format off */
static const struct kl_route routes[] = {
    {"/kluis.v1.Vaults/Create", KL_SCOPE_METADATA, .write = true, .barrier = true,
     .permission = KL_PERMISSION_VAULT_CREATE, .audit = KL_AUDIT_WRITE, .request_max = TAGGED,
     .realm = kl_realm_of_vault_create,
     MESSAGES(vault_create), .plan = kl_plan_vault_create},
    {"/kluis.v1.Vaults/Get", KL_SCOPE_VAULT, .barrier = true,
     .permission = KL_PERMISSION_VAULT_GET, .audit = KL_AUDIT_READ, .request_max = SMALL,
     KEY(VaultGet, name), MESSAGES(vault_get), .plan = kl_plan_vault_get},
    {"/kluis.v1.Vaults/List", KL_SCOPE_VAULTS, .barrier = true,
     .permission = KL_PERMISSION_VAULT_LIST, .audit = KL_AUDIT_READ, .request_max = SMALL,
     KEY(VaultList, page_token), MESSAGES(vault_list), .plan = kl_plan_vault_list},
    {"/kluis.v1.Vaults/Update", KL_SCOPE_VAULT, .write = true, .barrier = true,
     .permission = KL_PERMISSION_VAULT_UPDATE, .audit = KL_AUDIT_WRITE, .request_max = TAGGED,
     .also = kl_also_of_vault_update,
     KEY(VaultUpdate, name), MESSAGES(vault_update), .plan = kl_plan_vault_update},
    {"/kluis.v1.Vaults/Delete", KL_SCOPE_VAULT, .write = true,
     .permission = KL_PERMISSION_VAULT_DELETE, .audit = KL_AUDIT_WRITE, .request_max = SMALL,
     KEY(VaultDelete, name), MESSAGES(vault_delete), .plan = kl_plan_vault_delete},
    {"/kluis.v1.Vaults/GetDeleted", KL_SCOPE_VAULT, .barrier = true,
     .permission = KL_PERMISSION_VAULT_LIST_DELETED, .audit = KL_AUDIT_READ, .request_max = SMALL,
     KEY(VaultGetDeleted, name), MESSAGES(vault_get_deleted), .plan = kl_plan_vault_get_deleted},
    {"/kluis.v1.Vaults/ListDeleted", KL_SCOPE_VAULTS, .barrier = true,
     .permission = KL_PERMISSION_VAULT_LIST_DELETED, .audit = KL_AUDIT_READ, .request_max = SMALL,
     KEY(VaultListDeleted, page_token), MESSAGES(vault_list_deleted),
     .plan = kl_plan_vault_list_deleted},
    {"/kluis.v1.Vaults/Recover", KL_SCOPE_VAULT, .write = true,
     .permission = KL_PERMISSION_VAULT_RECOVER, .audit = KL_AUDIT_PRIVILEGED, .request_max = SMALL,
     KEY(VaultRecover, name), MESSAGES(vault_recover), .plan = kl_plan_vault_recover},
    {"/kluis.v1.Vaults/Purge", KL_SCOPE_VAULT, .write = true, .barrier = true,
     .permission = KL_PERMISSION_VAULT_PURGE, .audit = KL_AUDIT_PRIVILEGED, .request_max = SMALL,
     KEY(VaultPurge, name), MESSAGES(vault_purge), .plan = kl_plan_vault_purge},
    {"/kluis.v1.Vaults/Random", KL_SCOPE_VAULT, .barrier = true,
     .permission = KL_PERMISSION_KEY_GET, .audit = KL_AUDIT_READ, .request_max = SMALL,
     KEY(VaultRandom, name), MESSAGES(vault_random), .plan = kl_plan_vault_random},
    {"/kluis.v1.Vaults/HsmUsage", KL_SCOPE_VAULT, .barrier = true,
     .permission = KL_PERMISSION_KEY_LIST, .audit = KL_AUDIT_READ, .request_max = SMALL,
     KEY(VaultHsmUsage, vault), MESSAGES(vault_hsm_usage),
     .plan = kl_plan_vault_hsm_usage},
    {"/kluis.v1.Vaults/CreateWithFirewall", KL_SCOPE_METADATA, .write = true, .barrier = true,
     .permission = KL_PERMISSION_VAULT_CREATE, .audit = KL_AUDIT_WRITE, .request_max = 2 * TAGGED,
     .realm = kl_realm_of_vault_create,
     MESSAGES(vault_create), .plan = kl_plan_vault_create},
    {"/kluis.v1.Vaults/UpdateWithFirewall", KL_SCOPE_VAULT, .write = true, .barrier = true,
     .permission = KL_PERMISSION_VAULT_UPDATE, .audit = KL_AUDIT_WRITE, .request_max = 2 * TAGGED,
     .also = kl_also_of_vault_update,
     KEY(VaultUpdate, name), MESSAGES(vault_update), .plan = kl_plan_vault_update},

    {"/kluis.v1.Secrets/Set", KL_SCOPE_VAULT, .write = true, .barrier = true,
     .permission = KL_PERMISSION_SECRET_SET, .audit = KL_AUDIT_WRITE, .request_max = KL_CLIENT_REQUEST_MAX,
     KEY(SecretSet, vault), MESSAGES(secret_set), .plan = kl_plan_secret_set},
    {"/kluis.v1.Secrets/Get", KL_SCOPE_VAULT, .barrier = true,
     .permission = KL_PERMISSION_SECRET_GET, .audit = KL_AUDIT_READ, .request_max = SMALL,
     KEY(SecretGet, vault), MESSAGES(secret_get), .plan = kl_plan_object_get},
    {"/kluis.v1.Secrets/List", KL_SCOPE_VAULT, .barrier = true,
     .permission = KL_PERMISSION_SECRET_LIST, .audit = KL_AUDIT_READ, .request_max = SMALL,
     KEY(SecretList, vault), MESSAGES(secret_list), .plan = kl_plan_object_list},
    {"/kluis.v1.Secrets/ListVersions", KL_SCOPE_VAULT, .barrier = true,
     .permission = KL_PERMISSION_SECRET_LIST, .audit = KL_AUDIT_READ, .request_max = SMALL,
     KEY(SecretListVersions, vault), MESSAGES(secret_list_versions),
     .plan = kl_plan_object_list_versions},
    {"/kluis.v1.Secrets/Update", KL_SCOPE_VAULT, .write = true, .barrier = true,
     .permission = KL_PERMISSION_SECRET_SET, .audit = KL_AUDIT_WRITE, .request_max = TAGGED,
     KEY(SecretUpdate, vault), MESSAGES(secret_update), .plan = kl_plan_object_update},
    {"/kluis.v1.Secrets/Delete", KL_SCOPE_VAULT, .write = true, .barrier = true,
     .permission = KL_PERMISSION_SECRET_DELETE, .audit = KL_AUDIT_WRITE, .request_max = SMALL,
     KEY(SecretDelete, vault), MESSAGES(secret_delete), .plan = kl_plan_object_delete},
    {"/kluis.v1.Secrets/GetDeleted", KL_SCOPE_VAULT, .barrier = true,
     .permission = KL_PERMISSION_SECRET_GET, .audit = KL_AUDIT_READ, .request_max = SMALL,
     KEY(SecretGetDeleted, vault), MESSAGES(secret_get_deleted),
     .plan = kl_plan_object_get_deleted},
    {"/kluis.v1.Secrets/ListDeleted", KL_SCOPE_VAULT, .barrier = true,
     .permission = KL_PERMISSION_SECRET_LIST, .audit = KL_AUDIT_READ, .request_max = SMALL,
     KEY(SecretListDeleted, vault), MESSAGES(secret_list_deleted),
     .plan = kl_plan_object_list_deleted},
    {"/kluis.v1.Secrets/Recover", KL_SCOPE_VAULT, .write = true, .barrier = true,
     .permission = KL_PERMISSION_SECRET_RECOVER, .audit = KL_AUDIT_PRIVILEGED, .request_max = SMALL,
     KEY(SecretRecover, vault), MESSAGES(secret_recover), .plan = kl_plan_object_recover},
    {"/kluis.v1.Secrets/Purge", KL_SCOPE_VAULT, .write = true, .barrier = true,
     .permission = KL_PERMISSION_SECRET_PURGE, .audit = KL_AUDIT_PRIVILEGED, .request_max = SMALL,
     KEY(SecretPurge, vault), MESSAGES(secret_purge), .plan = kl_plan_object_purge},
    {"/kluis.v1.Secrets/Backup", KL_SCOPE_VAULT, .barrier = true, .slot = KL_SLOT_BLOB,
     .permission = KL_PERMISSION_SECRET_BACKUP, .audit = KL_AUDIT_PRIVILEGED, .request_max = SMALL,
     KEY(SecretBackup, vault), MESSAGES(secret_backup), .plan = kl_plan_object_backup},
    {"/kluis.v1.Secrets/Restore", KL_SCOPE_VAULT, .write = true, .barrier = true,
     .slot = KL_SLOT_BLOB,
     .permission = KL_PERMISSION_SECRET_RESTORE, .audit = KL_AUDIT_PRIVILEGED, .request_max = RESTORE_MAX,
     KEY(SecretRestore, vault), MESSAGES(secret_restore), .plan = kl_plan_object_restore},
    {"/kluis.v1.Secrets/DeleteVersion", KL_SCOPE_VAULT, .write = true, .barrier = true,
     .permission = KL_PERMISSION_SECRET_DELETE, .audit = KL_AUDIT_WRITE, .request_max = SMALL,
     KEY(VersionDelete, vault), MESSAGES(version_delete), .plan = kl_plan_version_delete},
    {"/kluis.v1.Secrets/ListDeletedVersions", KL_SCOPE_VAULT, .barrier = true,
     .permission = KL_PERMISSION_SECRET_LIST, .audit = KL_AUDIT_READ, .request_max = SMALL,
     KEY(VersionListDeleted, vault), MESSAGES(version_list_deleted),
     .plan = kl_plan_version_list_deleted},
    {"/kluis.v1.Secrets/RecoverVersion", KL_SCOPE_VAULT, .write = true, .barrier = true,
     .permission = KL_PERMISSION_SECRET_RECOVER, .audit = KL_AUDIT_PRIVILEGED, .request_max = SMALL,
     KEY(VersionRecover, vault), MESSAGES(version_recover), .plan = kl_plan_version_recover},
    {"/kluis.v1.Secrets/PurgeVersion", KL_SCOPE_VAULT, .write = true, .barrier = true,
     .permission = KL_PERMISSION_SECRET_PURGE, .audit = KL_AUDIT_PRIVILEGED, .request_max = SMALL,
     KEY(VersionPurge, vault), MESSAGES(version_purge), .plan = kl_plan_version_purge},
    {"/kluis.v1.Secrets/PurgeWithBackups", KL_SCOPE_VAULT, .write = true, .barrier = true,
     .permission = KL_PERMISSION_SECRET_PURGE, .besides = revoke_besides,
     .audit = KL_AUDIT_PRIVILEGED, .request_max = SMALL,
     KEY(SecretPurge, vault), MESSAGES(secret_purge),
     .plan = kl_plan_object_purge_with_backups},

    {"/kluis.v1.Backups/Begin", KL_SCOPE_VAULT, .write = true, .barrier = true,
     .permission = KL_PERMISSION_SECRET_BACKUP, .besides = backup_besides,
     .audit = KL_AUDIT_PRIVILEGED, .request_max = SMALL,
     KEY(BackupBegin, vault), MESSAGES(backup_begin), .plan = kl_plan_backup_begin},
    {"/kluis.v1.Backups/Read", KL_SCOPE_VAULT, .barrier = true, .slot = KL_SLOT_BLOB,
     .permission = KL_PERMISSION_SECRET_BACKUP, .besides = backup_besides,
     .audit = KL_AUDIT_READ, .request_max = SMALL,
     KEY(BackupRead, vault), MESSAGES(backup_read), .plan = kl_plan_backup_read},
    {"/kluis.v1.Backups/End", KL_SCOPE_VAULT, .write = true, .barrier = true,
     .permission = KL_PERMISSION_SECRET_BACKUP, .besides = backup_besides,
     .audit = KL_AUDIT_READ, .request_max = SMALL,
     KEY(BackupEnd, vault), MESSAGES(backup_end), .plan = kl_plan_backup_end},
    {"/kluis.v1.Backups/Restore", KL_SCOPE_VAULT, .write = true, .barrier = true,
     .slot = KL_SLOT_BLOB,
     .permission = KL_PERMISSION_SECRET_RESTORE, .besides = restore_besides,
     .audit = KL_AUDIT_PRIVILEGED, .request_max = KL_CLIENT_REQUEST_MAX,
     KEY(BackupRestore, vault), MESSAGES(backup_restore), .plan = kl_plan_backup_restore},
    {"/kluis.v1.Backups/Check", KL_SCOPE_METADATA, .barrier = true, .slot = KL_SLOT_BLOB,
     .permission = KL_PERMISSION_VAULT_GET, .audit = KL_AUDIT_READ, .request_max = RESTORE_MAX,
     .realm = kl_realm_of_backup_check,
     MESSAGES(backup_check), .plan = kl_plan_backup_check},
    {"/kluis.v1.Backups/ListRevocations", KL_SCOPE_METADATA, .barrier = true,
     .permission = KL_PERMISSION_VAULT_PURGE, .audit = KL_AUDIT_READ, .request_max = SMALL,
     .realm = kl_realm_of_revocations,
     MESSAGES(revocation_list), .plan = kl_plan_revocation_list},
    {"/kluis.v1.Backups/DeleteRevocation", KL_SCOPE_METADATA, .write = true, .barrier = true,
     .permission = KL_PERMISSION_VAULT_PURGE, .audit = KL_AUDIT_PRIVILEGED, .request_max = SMALL,
     .realm = kl_realm_of_revocations,
     MESSAGES(revocation_delete), .plan = kl_plan_revocation_delete},

    {"/kluis.v1.Events/List", KL_SCOPE_VAULT, .barrier = true,
     .permission = KL_PERMISSION_SECRET_LIST, .besides = list_besides,
     .audit = KL_AUDIT_READ, .request_max = SMALL,
     KEY(EventList, vault), MESSAGES(event_list), .plan = kl_plan_event_list},

    {"/kluis.v1.Audit/List", KL_SCOPE_VAULT, .barrier = true, .slot = KL_SLOT_DIGEST,
     .permission = KL_PERMISSION_SECRET_LIST, .besides = audit_besides,
     .audit = KL_AUDIT_READ, .request_max = SMALL,
     KEY(AuditList, vault), MESSAGES(audit_list), .plan = kl_plan_audit_list},

    {"/kluis.v1.Keys/Create", KL_SCOPE_VAULT, .write = true, .barrier = true, .slot = KL_SLOT_KEY,
     .permission = KL_PERMISSION_KEY_CREATE, .audit = KL_AUDIT_WRITE, .request_max = TAGGED,
     KEY(KeyCreate, vault), MESSAGES(key_create),
     .plan = kl_plan_key_create},
    {"/kluis.v1.Keys/Import", KL_SCOPE_VAULT, .write = true, .barrier = true, .slot = KL_SLOT_KEY,
     .permission = KL_PERMISSION_KEY_IMPORT, .audit = KL_AUDIT_WRITE, .request_max = KL_CLIENT_REQUEST_MAX,
     KEY(KeyImport, vault), MESSAGES(key_import),
     .plan = kl_plan_key_import},
    {"/kluis.v1.Keys/Get", KL_SCOPE_VAULT, .barrier = true,
     .permission = KL_PERMISSION_KEY_GET, .audit = KL_AUDIT_READ, .request_max = SMALL,
     KEY(KeyGet, vault), MESSAGES(key_get),
     .plan = kl_plan_object_get},
    {"/kluis.v1.Keys/List", KL_SCOPE_VAULT, .barrier = true,
     .permission = KL_PERMISSION_KEY_LIST, .audit = KL_AUDIT_READ, .request_max = SMALL,
     KEY(KeyList, vault), MESSAGES(key_list),
     .plan = kl_plan_object_list},
    {"/kluis.v1.Keys/ListVersions", KL_SCOPE_VAULT, .barrier = true,
     .permission = KL_PERMISSION_KEY_LIST, .audit = KL_AUDIT_READ, .request_max = SMALL,
     KEY(KeyListVersions, vault), MESSAGES(key_list_versions),
     .plan = kl_plan_object_list_versions},
    {"/kluis.v1.Keys/Update", KL_SCOPE_VAULT, .write = true, .barrier = true,
     .permission = KL_PERMISSION_KEY_UPDATE, .audit = KL_AUDIT_WRITE, .request_max = TAGGED,
     KEY(KeyUpdate, vault), MESSAGES(key_update),
     .plan = kl_plan_object_update},
    {"/kluis.v1.Keys/Delete", KL_SCOPE_VAULT, .write = true, .barrier = true,
     .permission = KL_PERMISSION_KEY_DELETE, .audit = KL_AUDIT_WRITE, .request_max = SMALL,
     KEY(KeyDelete, vault), MESSAGES(key_delete),
     .plan = kl_plan_object_delete},
    {"/kluis.v1.Keys/GetDeleted", KL_SCOPE_VAULT, .barrier = true,
     .permission = KL_PERMISSION_KEY_GET, .audit = KL_AUDIT_READ, .request_max = SMALL,
     KEY(KeyGetDeleted, vault), MESSAGES(key_get_deleted),
     .plan = kl_plan_object_get_deleted},
    {"/kluis.v1.Keys/ListDeleted", KL_SCOPE_VAULT, .barrier = true,
     .permission = KL_PERMISSION_KEY_LIST, .audit = KL_AUDIT_READ, .request_max = SMALL,
     KEY(KeyListDeleted, vault), MESSAGES(key_list_deleted),
     .plan = kl_plan_object_list_deleted},
    {"/kluis.v1.Keys/Recover", KL_SCOPE_VAULT, .write = true, .barrier = true,
     .permission = KL_PERMISSION_KEY_RECOVER, .audit = KL_AUDIT_PRIVILEGED, .request_max = SMALL,
     KEY(KeyRecover, vault), MESSAGES(key_recover),
     .plan = kl_plan_object_recover},
    {"/kluis.v1.Keys/Purge", KL_SCOPE_VAULT, .write = true, .barrier = true,
     .permission = KL_PERMISSION_KEY_PURGE, .audit = KL_AUDIT_PRIVILEGED, .request_max = SMALL,
     KEY(KeyPurge, vault), MESSAGES(key_purge),
     .plan = kl_plan_object_purge},
    {"/kluis.v1.Keys/Backup", KL_SCOPE_VAULT, .barrier = true, .slot = KL_SLOT_BLOB,
     .permission = KL_PERMISSION_KEY_BACKUP, .audit = KL_AUDIT_PRIVILEGED, .request_max = SMALL,
     KEY(KeyBackup, vault), MESSAGES(key_backup),
     .plan = kl_plan_object_backup},
    {"/kluis.v1.Keys/Restore", KL_SCOPE_VAULT, .write = true, .barrier = true, .slot = KL_SLOT_BLOB,
     .permission = KL_PERMISSION_KEY_RESTORE, .audit = KL_AUDIT_PRIVILEGED, .request_max = RESTORE_MAX,
     KEY(KeyRestore, vault), MESSAGES(key_restore),
     .plan = kl_plan_object_restore},
    {"/kluis.v1.Keys/Rotate", KL_SCOPE_VAULT, .write = true, .barrier = true, .slot = KL_SLOT_KEY,
     .permission = KL_PERMISSION_KEY_ROTATE, .audit = KL_AUDIT_WRITE, .request_max = SMALL,
     KEY(KeyRotate, vault), MESSAGES(key_rotate),
     .plan = kl_plan_key_rotate},
    {"/kluis.v1.Keys/GetPolicy", KL_SCOPE_VAULT, .barrier = true,
     .permission = KL_PERMISSION_KEY_GET_POLICY, .audit = KL_AUDIT_READ, .request_max = SMALL,
     KEY(KeyGetPolicy, vault), MESSAGES(key_get_policy),
     .plan = kl_plan_key_get_policy},
    {"/kluis.v1.Keys/SetPolicy", KL_SCOPE_VAULT, .write = true, .barrier = true,
     .permission = KL_PERMISSION_KEY_SET_POLICY, .audit = KL_AUDIT_WRITE, .request_max = SMALL,
     KEY(KeySetPolicy, vault), MESSAGES(key_set_policy),
     .plan = kl_plan_key_set_policy},
    {"/kluis.v1.Keys/Encrypt", KL_SCOPE_VAULT, .barrier = true,
     .permission = KL_PERMISSION_KEY_ENCRYPT, .audit = KL_AUDIT_READ, .request_max = KL_CLIENT_REQUEST_MAX,
     KEY(KeyCrypt, vault), MESSAGES(key_crypt),
     .plan = kl_plan_key_encrypt},
    {"/kluis.v1.Keys/Decrypt", KL_SCOPE_VAULT, .barrier = true,
     .permission = KL_PERMISSION_KEY_DECRYPT, .audit = KL_AUDIT_READ, .request_max = KL_CLIENT_REQUEST_MAX,
     KEY(KeyCrypt, vault), MESSAGES(key_crypt),
     .plan = kl_plan_key_decrypt},
    {"/kluis.v1.Keys/WrapKey", KL_SCOPE_VAULT, .barrier = true,
     .permission = KL_PERMISSION_KEY_WRAP, .audit = KL_AUDIT_READ, .request_max = KL_CLIENT_REQUEST_MAX,
     KEY(KeyCrypt, vault), MESSAGES(key_crypt),
     .plan = kl_plan_key_wrap},
    {"/kluis.v1.Keys/UnwrapKey", KL_SCOPE_VAULT, .barrier = true,
     .permission = KL_PERMISSION_KEY_UNWRAP, .audit = KL_AUDIT_READ, .request_max = KL_CLIENT_REQUEST_MAX,
     KEY(KeyCrypt, vault), MESSAGES(key_crypt),
     .plan = kl_plan_key_unwrap},
    {"/kluis.v1.Keys/Sign", KL_SCOPE_VAULT, .barrier = true,
     .permission = KL_PERMISSION_KEY_SIGN, .audit = KL_AUDIT_READ, .request_max = SMALL,
     KEY(KeySign, vault), MESSAGES(key_sign),
     .plan = kl_plan_key_sign},
    {"/kluis.v1.Keys/Verify", KL_SCOPE_VAULT, .barrier = true,
     .permission = KL_PERMISSION_KEY_VERIFY, .audit = KL_AUDIT_READ, .request_max = SMALL,
     KEY(KeyVerify, vault), MESSAGES(key_verify),
     .plan = kl_plan_key_verify},
    {"/kluis.v1.Keys/DeleteVersion", KL_SCOPE_VAULT, .write = true, .barrier = true,
     .permission = KL_PERMISSION_KEY_DELETE, .audit = KL_AUDIT_WRITE, .request_max = SMALL,
     KEY(VersionDelete, vault), MESSAGES(version_delete), .plan = kl_plan_version_delete},
    {"/kluis.v1.Keys/ListDeletedVersions", KL_SCOPE_VAULT, .barrier = true,
     .permission = KL_PERMISSION_KEY_LIST, .audit = KL_AUDIT_READ, .request_max = SMALL,
     KEY(VersionListDeleted, vault), MESSAGES(version_list_deleted),
     .plan = kl_plan_version_list_deleted},
    {"/kluis.v1.Keys/RecoverVersion", KL_SCOPE_VAULT, .write = true, .barrier = true,
     .permission = KL_PERMISSION_KEY_RECOVER, .audit = KL_AUDIT_PRIVILEGED, .request_max = SMALL,
     KEY(VersionRecover, vault), MESSAGES(version_recover), .plan = kl_plan_version_recover},
    {"/kluis.v1.Keys/PurgeVersion", KL_SCOPE_VAULT, .write = true, .barrier = true,
     .permission = KL_PERMISSION_KEY_PURGE, .audit = KL_AUDIT_PRIVILEGED, .request_max = SMALL,
     KEY(VersionPurge, vault), MESSAGES(version_purge), .plan = kl_plan_version_purge},
    {"/kluis.v1.Keys/PurgeWithBackups", KL_SCOPE_VAULT, .write = true, .barrier = true,
     .permission = KL_PERMISSION_KEY_PURGE, .besides = revoke_besides,
     .audit = KL_AUDIT_PRIVILEGED, .request_max = SMALL,
     KEY(KeyPurge, vault), MESSAGES(key_purge),
     .plan = kl_plan_object_purge_with_backups},
    {"/kluis.v1.Keys/ImportHsm", KL_SCOPE_VAULT, .write = true, .barrier = true, .slot = KL_SLOT_KEY,
     .permission = KL_PERMISSION_KEY_IMPORT, .audit = KL_AUDIT_WRITE, .request_max = KL_CLIENT_REQUEST_MAX,
     KEY(KeyImport, vault), MESSAGES(key_import),
     .plan = kl_plan_key_import_hsm},

    {"/kluis.v1.Certificates/Create", KL_SCOPE_VAULT, .write = true, .barrier = true, .slot = KL_SLOT_KEY,
     .permission = KL_PERMISSION_CERTIFICATE_CREATE, .audit = KL_AUDIT_WRITE, .request_max = TAGGED,
     KEY(CertificateCreate, vault), MESSAGES(certificate_create),
     .plan = kl_plan_certificate_create},
    {"/kluis.v1.Certificates/Import", KL_SCOPE_VAULT, .write = true, .barrier = true, .slot = KL_SLOT_KEY,
     .permission = KL_PERMISSION_CERTIFICATE_IMPORT, .audit = KL_AUDIT_WRITE, .request_max = KL_CLIENT_REQUEST_MAX,
     KEY(CertificateImport, vault), MESSAGES(certificate_import),
     .plan = kl_plan_certificate_import},
    {"/kluis.v1.Certificates/Get", KL_SCOPE_VAULT, .barrier = true,
     .permission = KL_PERMISSION_CERTIFICATE_GET, .audit = KL_AUDIT_READ, .request_max = SMALL,
     KEY(CertificateGet, vault), MESSAGES(certificate_get),
     .plan = kl_plan_pending_get},
    {"/kluis.v1.Certificates/List", KL_SCOPE_VAULT, .barrier = true,
     .permission = KL_PERMISSION_CERTIFICATE_LIST, .audit = KL_AUDIT_READ, .request_max = SMALL,
     KEY(CertificateList, vault), MESSAGES(certificate_list),
     .plan = kl_plan_pending_list},
    {"/kluis.v1.Certificates/ListVersions", KL_SCOPE_VAULT, .barrier = true,
     .permission = KL_PERMISSION_CERTIFICATE_LIST, .audit = KL_AUDIT_READ, .request_max = SMALL,
     KEY(CertificateListVersions, vault), MESSAGES(certificate_list_versions),
     .plan = kl_plan_pending_list_versions},
    {"/kluis.v1.Certificates/Update", KL_SCOPE_VAULT, .write = true, .barrier = true,
     .permission = KL_PERMISSION_CERTIFICATE_UPDATE, .audit = KL_AUDIT_WRITE, .request_max = TAGGED,
     KEY(CertificateUpdate, vault), MESSAGES(certificate_update),
     .plan = kl_plan_pending_update},
    {"/kluis.v1.Certificates/Delete", KL_SCOPE_VAULT, .write = true, .barrier = true,
     .permission = KL_PERMISSION_CERTIFICATE_DELETE, .audit = KL_AUDIT_WRITE, .request_max = SMALL,
     KEY(CertificateDelete, vault), MESSAGES(certificate_delete),
     .plan = kl_plan_pending_delete},
    {"/kluis.v1.Certificates/GetDeleted", KL_SCOPE_VAULT, .barrier = true,
     .permission = KL_PERMISSION_CERTIFICATE_GET, .audit = KL_AUDIT_READ, .request_max = SMALL,
     KEY(CertificateGetDeleted, vault), MESSAGES(certificate_get_deleted),
     .plan = kl_plan_object_get_deleted},
    {"/kluis.v1.Certificates/ListDeleted", KL_SCOPE_VAULT, .barrier = true,
     .permission = KL_PERMISSION_CERTIFICATE_LIST, .audit = KL_AUDIT_READ, .request_max = SMALL,
     KEY(CertificateListDeleted, vault), MESSAGES(certificate_list_deleted),
     .plan = kl_plan_object_list_deleted},
    {"/kluis.v1.Certificates/Recover", KL_SCOPE_VAULT, .write = true, .barrier = true,
     .permission = KL_PERMISSION_CERTIFICATE_RECOVER, .audit = KL_AUDIT_PRIVILEGED, .request_max = SMALL,
     KEY(CertificateRecover, vault), MESSAGES(certificate_recover),
     .plan = kl_plan_object_recover},
    {"/kluis.v1.Certificates/Purge", KL_SCOPE_VAULT, .write = true, .barrier = true,
     .permission = KL_PERMISSION_CERTIFICATE_PURGE, .audit = KL_AUDIT_PRIVILEGED, .request_max = SMALL,
     KEY(CertificatePurge, vault), MESSAGES(certificate_purge),
     .plan = kl_plan_object_purge},
    {"/kluis.v1.Certificates/Backup", KL_SCOPE_VAULT, .barrier = true, .slot = KL_SLOT_BLOB,
     .permission = KL_PERMISSION_CERTIFICATE_BACKUP, .audit = KL_AUDIT_PRIVILEGED, .request_max = SMALL,
     KEY(CertificateBackup, vault), MESSAGES(certificate_backup),
     .plan = kl_plan_object_backup},
    {"/kluis.v1.Certificates/Restore", KL_SCOPE_VAULT, .write = true, .barrier = true, .slot = KL_SLOT_BLOB,
     .permission = KL_PERMISSION_CERTIFICATE_RESTORE, .audit = KL_AUDIT_PRIVILEGED, .request_max = RESTORE_MAX,
     KEY(CertificateRestore, vault), MESSAGES(certificate_restore),
     .plan = kl_plan_object_restore},
    {"/kluis.v1.Certificates/GetPolicy", KL_SCOPE_VAULT, .barrier = true,
     .permission = KL_PERMISSION_CERTIFICATE_GET, .audit = KL_AUDIT_READ, .request_max = SMALL,
     KEY(CertificateGetPolicy, vault), MESSAGES(certificate_get_policy),
     .plan = kl_plan_pending_get_policy},
    {"/kluis.v1.Certificates/SetPolicy", KL_SCOPE_VAULT, .write = true, .barrier = true,
     .permission = KL_PERMISSION_CERTIFICATE_UPDATE, .audit = KL_AUDIT_WRITE, .request_max = TAGGED,
     KEY(CertificateSetPolicy, vault), MESSAGES(certificate_set_policy),
     .plan = kl_plan_pending_set_policy},
    {"/kluis.v1.Certificates/GetRequest", KL_SCOPE_VAULT, .barrier = true,
     .permission = KL_PERMISSION_CERTIFICATE_GET, .audit = KL_AUDIT_READ, .request_max = SMALL,
     KEY(CertificateGetRequest, vault), MESSAGES(certificate_get_request),
     .plan = kl_plan_certificate_get_request},
    {"/kluis.v1.Certificates/ListRequests", KL_SCOPE_VAULT, .barrier = true,
     .permission = KL_PERMISSION_CERTIFICATE_LIST, .audit = KL_AUDIT_READ, .request_max = SMALL,
     KEY(CertificateListRequests, vault), MESSAGES(certificate_list_requests),
     .plan = kl_plan_certificate_list_requests},
    {"/kluis.v1.Certificates/CancelRequest", KL_SCOPE_VAULT, .write = true, .barrier = true,
     .permission = KL_PERMISSION_CERTIFICATE_UPDATE, .audit = KL_AUDIT_WRITE, .request_max = SMALL,
     KEY(CertificateCancelRequest, vault), MESSAGES(certificate_cancel_request),
     .plan = kl_plan_certificate_cancel_request},
    {"/kluis.v1.Certificates/DeleteRequest", KL_SCOPE_VAULT, .write = true, .barrier = true,
     .permission = KL_PERMISSION_CERTIFICATE_UPDATE, .audit = KL_AUDIT_WRITE, .request_max = SMALL,
     KEY(CertificateDeleteRequest, vault), MESSAGES(certificate_delete_request),
     .plan = kl_plan_certificate_delete_request},
    {"/kluis.v1.Certificates/Merge", KL_SCOPE_VAULT, .write = true, .barrier = true,
     .permission = KL_PERMISSION_CERTIFICATE_CREATE, .audit = KL_AUDIT_WRITE, .request_max = KL_CLIENT_REQUEST_MAX,
     KEY(CertificateMerge, vault), MESSAGES(certificate_merge),
     .plan = kl_plan_certificate_merge},
    {"/kluis.v1.Certificates/DeleteVersion", KL_SCOPE_VAULT, .write = true, .barrier = true,
     .permission = KL_PERMISSION_CERTIFICATE_DELETE, .audit = KL_AUDIT_WRITE, .request_max = SMALL,
     KEY(VersionDelete, vault), MESSAGES(version_delete), .plan = kl_plan_version_delete},
    {"/kluis.v1.Certificates/ListDeletedVersions", KL_SCOPE_VAULT, .barrier = true,
     .permission = KL_PERMISSION_CERTIFICATE_LIST, .audit = KL_AUDIT_READ, .request_max = SMALL,
     KEY(VersionListDeleted, vault), MESSAGES(version_list_deleted),
     .plan = kl_plan_version_list_deleted},
    {"/kluis.v1.Certificates/RecoverVersion", KL_SCOPE_VAULT, .write = true, .barrier = true,
     .permission = KL_PERMISSION_CERTIFICATE_RECOVER, .audit = KL_AUDIT_PRIVILEGED, .request_max = SMALL,
     KEY(VersionRecover, vault), MESSAGES(version_recover), .plan = kl_plan_version_recover},
    {"/kluis.v1.Certificates/PurgeVersion", KL_SCOPE_VAULT, .write = true, .barrier = true,
     .permission = KL_PERMISSION_CERTIFICATE_PURGE, .audit = KL_AUDIT_PRIVILEGED, .request_max = SMALL,
     KEY(VersionPurge, vault), MESSAGES(version_purge), .plan = kl_plan_version_purge},
    {"/kluis.v1.Certificates/PurgeWithBackups", KL_SCOPE_VAULT, .write = true, .barrier = true,
     .permission = KL_PERMISSION_CERTIFICATE_PURGE, .besides = revoke_besides,
     .audit = KL_AUDIT_PRIVILEGED, .request_max = SMALL,
     KEY(CertificatePurge, vault), MESSAGES(certificate_purge),
     .plan = kl_plan_object_purge_with_backups},

    {"/kluis.v1.Contacts/Get", KL_SCOPE_VAULT, .barrier = true,
     .permission = KL_PERMISSION_CONTACTS, .audit = KL_AUDIT_READ, .request_max = SMALL,
     KEY(ContactsGet, vault), MESSAGES(contacts_get), .plan = kl_plan_contacts_get},
    {"/kluis.v1.Contacts/Set", KL_SCOPE_VAULT, .write = true, .barrier = true,
     .permission = KL_PERMISSION_CONTACTS, .audit = KL_AUDIT_WRITE, .request_max = TAGGED,
     KEY(ContactsSet, vault), MESSAGES(contacts_set), .plan = kl_plan_contacts_set},
    {"/kluis.v1.Contacts/Delete", KL_SCOPE_VAULT, .write = true, .barrier = true,
     .permission = KL_PERMISSION_CONTACTS, .audit = KL_AUDIT_WRITE, .request_max = SMALL,
     KEY(ContactsDelete, vault), MESSAGES(contacts_delete), .plan = kl_plan_contacts_delete},

    {"/kluis.v1.Issuers/Get", KL_SCOPE_VAULT, .barrier = true,
     .permission = KL_PERMISSION_ISSUER_GET, .audit = KL_AUDIT_READ, .request_max = SMALL,
     KEY(IssuerGet, vault), MESSAGES(issuer_get), .plan = kl_plan_issuer_get},
    {"/kluis.v1.Issuers/List", KL_SCOPE_VAULT, .barrier = true,
     .permission = KL_PERMISSION_ISSUER_LIST, .audit = KL_AUDIT_READ, .request_max = SMALL,
     KEY(IssuerList, vault), MESSAGES(issuer_list), .plan = kl_plan_issuer_list},
    {"/kluis.v1.Issuers/Set", KL_SCOPE_VAULT, .write = true, .barrier = true,
     .permission = KL_PERMISSION_ISSUER_SET, .audit = KL_AUDIT_WRITE, .request_max = TAGGED,
     KEY(IssuerSet, vault), MESSAGES(issuer_set), .plan = kl_plan_issuer_set},
    {"/kluis.v1.Issuers/Delete", KL_SCOPE_VAULT, .write = true, .barrier = true,
     .permission = KL_PERMISSION_ISSUER_DELETE, .audit = KL_AUDIT_WRITE, .request_max = SMALL,
     KEY(IssuerDelete, vault), MESSAGES(issuer_delete), .plan = kl_plan_issuer_delete},

    {"/kluis.v1.Principals/Create", KL_SCOPE_METADATA, .write = true, .barrier = true,
     .permission = KL_PERMISSION_PRINCIPAL_WRITE, .audit = KL_AUDIT_PRIVILEGED, .request_max = TAGGED,
     MESSAGES(principal_create), .plan = kl_plan_principal_create},
    {"/kluis.v1.Principals/Get", KL_SCOPE_METADATA, .barrier = true,
     .permission = KL_PERMISSION_PRINCIPAL_READ, .audit = KL_AUDIT_READ, .request_max = SMALL,
     MESSAGES(principal_get), .plan = kl_plan_principal_get},
    {"/kluis.v1.Principals/List", KL_SCOPE_METADATA, .barrier = true,
     .permission = KL_PERMISSION_PRINCIPAL_READ, .audit = KL_AUDIT_READ, .request_max = SMALL,
     MESSAGES(principal_list), .plan = kl_plan_principal_list},
    {"/kluis.v1.Principals/Update", KL_SCOPE_METADATA, .write = true, .barrier = true,
     .permission = KL_PERMISSION_PRINCIPAL_WRITE, .audit = KL_AUDIT_PRIVILEGED, .request_max = TAGGED,
     MESSAGES(principal_update), .plan = kl_plan_principal_update},
    {"/kluis.v1.Principals/Delete", KL_SCOPE_METADATA, .write = true, .barrier = true,
     .permission = KL_PERMISSION_PRINCIPAL_WRITE, .audit = KL_AUDIT_PRIVILEGED, .request_max = SMALL,
     MESSAGES(principal_delete), .plan = kl_plan_principal_delete},
    {"/kluis.v1.Principals/AddCredential", KL_SCOPE_METADATA, .write = true, .barrier = true,
     .permission = KL_PERMISSION_PRINCIPAL_WRITE, .audit = KL_AUDIT_PRIVILEGED, .request_max = TAGGED,
     MESSAGES(principal_add_credential), .plan = kl_plan_principal_add_credential},
    {"/kluis.v1.Principals/RemoveCredential", KL_SCOPE_METADATA, .write = true, .barrier = true,
     .permission = KL_PERMISSION_PRINCIPAL_WRITE, .audit = KL_AUDIT_PRIVILEGED, .request_max = SMALL,
     MESSAGES(principal_remove_credential), .plan = kl_plan_principal_remove_credential},

    {"/kluis.v1.PrincipalGroups/Create", KL_SCOPE_METADATA, .write = true, .barrier = true,
     .permission = KL_PERMISSION_PRINCIPAL_WRITE, .audit = KL_AUDIT_PRIVILEGED, .request_max = TAGGED,
     .besides = group_besides,
     MESSAGES(principal_group_create), .plan = kl_plan_principal_group_create},
    {"/kluis.v1.PrincipalGroups/Get", KL_SCOPE_METADATA, .barrier = true,
     .permission = KL_PERMISSION_PRINCIPAL_READ, .audit = KL_AUDIT_READ, .request_max = SMALL,
     MESSAGES(principal_group_get), .plan = kl_plan_principal_group_get},
    {"/kluis.v1.PrincipalGroups/List", KL_SCOPE_METADATA, .barrier = true,
     .permission = KL_PERMISSION_PRINCIPAL_READ, .audit = KL_AUDIT_READ, .request_max = SMALL,
     MESSAGES(principal_group_list), .plan = kl_plan_principal_group_list},
    {"/kluis.v1.PrincipalGroups/Delete", KL_SCOPE_METADATA, .write = true, .barrier = true,
     .permission = KL_PERMISSION_PRINCIPAL_WRITE, .audit = KL_AUDIT_PRIVILEGED, .request_max = SMALL,
     .besides = group_besides,
     MESSAGES(principal_group_delete), .plan = kl_plan_principal_group_delete},
    {"/kluis.v1.PrincipalGroups/AddMember", KL_SCOPE_METADATA, .write = true, .barrier = true,
     .permission = KL_PERMISSION_PRINCIPAL_WRITE, .audit = KL_AUDIT_PRIVILEGED, .request_max = SMALL,
     .besides = group_besides,
     MESSAGES(principal_group_member), .plan = kl_plan_principal_group_add_member},
    {"/kluis.v1.PrincipalGroups/RemoveMember", KL_SCOPE_METADATA, .write = true, .barrier = true,
     .permission = KL_PERMISSION_PRINCIPAL_WRITE, .audit = KL_AUDIT_PRIVILEGED, .request_max = SMALL,
     .besides = group_besides,
     MESSAGES(principal_group_member), .plan = kl_plan_principal_group_remove_member},
    {"/kluis.v1.PrincipalGroups/ListMembers", KL_SCOPE_METADATA, .barrier = true,
     .permission = KL_PERMISSION_PRINCIPAL_READ, .audit = KL_AUDIT_READ, .request_max = SMALL,
     MESSAGES(principal_group_list_members), .plan = kl_plan_principal_group_list_members},

    {"/kluis.v1.Roles/ListDefinitions", KL_SCOPE_METADATA, .barrier = true,
     .permission = KL_PERMISSION_ROLE_READ, .audit = KL_AUDIT_READ, .request_max = SMALL,
     MESSAGES(role_list_definitions), .plan = kl_plan_role_list_definitions},
    {"/kluis.v1.Roles/SetDefinition", KL_SCOPE_METADATA, .write = true, .barrier = true,
     .permission = KL_PERMISSION_ROLE_DEFINE, .audit = KL_AUDIT_PRIVILEGED, .request_max = TAGGED,
     MESSAGES(role_set_definition), .plan = kl_plan_role_set_definition},
    {"/kluis.v1.Roles/SetLimitedDefinition", KL_SCOPE_METADATA, .write = true, .barrier = true,
     .permission = KL_PERMISSION_ROLE_DEFINE, .audit = KL_AUDIT_PRIVILEGED, .request_max = TAGGED,
     MESSAGES(role_set_definition), .plan = kl_plan_role_set_definition},
    {"/kluis.v1.Roles/DeleteDefinition", KL_SCOPE_METADATA, .write = true, .barrier = true,
     .permission = KL_PERMISSION_ROLE_DEFINE, .audit = KL_AUDIT_PRIVILEGED, .request_max = SMALL,
     MESSAGES(role_delete_definition), .plan = kl_plan_role_delete_definition},
    {"/kluis.v1.Roles/ListAssignments", KL_SCOPE_METADATA, .barrier = true,
     .permission = KL_PERMISSION_ROLE_READ, .audit = KL_AUDIT_READ, .request_max = SMALL,
     .realm = kl_realm_of_role_list_assignments,
     MESSAGES(role_list_assignments), .plan = kl_plan_role_list_assignments},
    {"/kluis.v1.Roles/Assign", KL_SCOPE_METADATA, .write = true, .barrier = true,
     .permission = KL_PERMISSION_ROLE_ASSIGN, .audit = KL_AUDIT_PRIVILEGED, .request_max = SMALL,
     .realm = kl_realm_of_role_assign,
     MESSAGES(role_assign), .plan = kl_plan_role_assign},
    {"/kluis.v1.Roles/Unassign", KL_SCOPE_METADATA, .write = true, .barrier = true,
     .permission = KL_PERMISSION_ROLE_ASSIGN, .audit = KL_AUDIT_PRIVILEGED, .request_max = SMALL,
     .realm = kl_realm_of_role_unassign,
     MESSAGES(role_unassign), .plan = kl_plan_role_unassign},

    {"/kluis.v1.AccessPolicies/List", KL_SCOPE_VAULT, .barrier = true,
     .permission = KL_PERMISSION_VAULT_GET, .audit = KL_AUDIT_READ, .request_max = SMALL,
     KEY(AccessPolicyList, vault),
     MESSAGES(access_policy_list), .plan = kl_plan_access_policy_list},
    {"/kluis.v1.AccessPolicies/Set", KL_SCOPE_VAULT, .write = true, .barrier = true,
     .permission = KL_PERMISSION_VAULT_SET_POLICY, .audit = KL_AUDIT_PRIVILEGED, .request_max = KL_CLIENT_REQUEST_MAX,
     KEY(AccessPolicySet, vault),
     MESSAGES(access_policy_set), .plan = kl_plan_access_policy_set},
    {"/kluis.v1.AccessPolicies/Delete", KL_SCOPE_VAULT, .write = true, .barrier = true,
     .permission = KL_PERMISSION_VAULT_SET_POLICY, .audit = KL_AUDIT_PRIVILEGED, .request_max = SMALL,
     KEY(AccessPolicyDelete, vault),
     MESSAGES(access_policy_delete), .plan = kl_plan_access_policy_delete},

    {"/kluis.v1.Purges/List", KL_SCOPE_VAULT, .barrier = true,
     .permission = KL_PERMISSION_VAULT_GET, .audit = KL_AUDIT_READ, .request_max = SMALL,
     KEY(PurgeList, vault), MESSAGES(purge_list), .plan = kl_plan_purge_list},

    {"/kluis.v1.Subscriptions/List", KL_SCOPE_METADATA, .barrier = true,
     .permission = KL_PERMISSION_SUBSCRIPTION_READ, .audit = KL_AUDIT_READ, .request_max = SMALL,
     MESSAGES(subscription_list), .plan = kl_plan_subscription_list},
    {"/kluis.v1.Subscriptions/Set", KL_SCOPE_METADATA, .write = true, .barrier = true,
     .permission = KL_PERMISSION_SUBSCRIPTION_WRITE, .audit = KL_AUDIT_PRIVILEGED, .request_max = SMALL,
     MESSAGES(subscription_set), .plan = kl_plan_subscription_set},
    {"/kluis.v1.Subscriptions/ListGroups", KL_SCOPE_METADATA, .barrier = true,
     .permission = KL_PERMISSION_SUBSCRIPTION_READ, .audit = KL_AUDIT_READ, .request_max = SMALL,
     .realm = kl_realm_of_subscription_list_groups,
     MESSAGES(subscription_list_groups), .plan = kl_plan_subscription_list_groups},
    {"/kluis.v1.Subscriptions/SetGroup", KL_SCOPE_METADATA, .write = true, .barrier = true,
     .permission = KL_PERMISSION_GROUP_WRITE, .audit = KL_AUDIT_WRITE, .request_max = TAGGED,
     .realm = kl_realm_of_subscription_set_group,
     MESSAGES(subscription_set_group), .plan = kl_plan_subscription_set_group},
    {"/kluis.v1.Subscriptions/DeleteGroup", KL_SCOPE_METADATA, .write = true, .barrier = true,
     .permission = KL_PERMISSION_GROUP_WRITE, .audit = KL_AUDIT_WRITE, .request_max = SMALL,
     .realm = kl_realm_of_subscription_delete_group,
     MESSAGES(subscription_delete_group), .plan = kl_plan_subscription_delete_group},

    {"/kluis.v1.Trust/List", KL_SCOPE_METADATA, .barrier = true,
     .permission = KL_PERMISSION_PRINCIPAL_READ, .audit = KL_AUDIT_READ, .request_max = SMALL,
     MESSAGES(trust_list), .plan = kl_plan_trust_list},
    {"/kluis.v1.Trust/Set", KL_SCOPE_METADATA, .write = true, .barrier = true,
     .permission = KL_PERMISSION_PRINCIPAL_WRITE, .audit = KL_AUDIT_PRIVILEGED, .request_max = TAGGED,
     MESSAGES(trust_set), .plan = kl_plan_trust_set},
    {"/kluis.v1.Trust/Delete", KL_SCOPE_METADATA, .write = true, .barrier = true,
     .permission = KL_PERMISSION_PRINCIPAL_WRITE, .audit = KL_AUDIT_PRIVILEGED, .request_max = SMALL,
     MESSAGES(trust_delete), .plan = kl_plan_trust_delete},

    {"/kluis.v1.Identity/Token", KL_SCOPE_METADATA, .barrier = true, .login = true,
     .permission = KL_PERMISSION_NONE, .audit = KL_AUDIT_PRIVILEGED, .request_max = TAGGED,
     MESSAGES(token), .plan = kl_plan_identity_token},
    {"/kluis.v1.Identity/UserToken", KL_SCOPE_METADATA, .barrier = true, .login = true,
     .slot = KL_SLOT_PASSWORD,
     .permission = KL_PERMISSION_NONE, .audit = KL_AUDIT_PRIVILEGED, .request_max = SMALL,
     MESSAGES(token), .plan = kl_plan_identity_token},
    {"/kluis.v1.Identity/Authorize", KL_SCOPE_METADATA, .barrier = true, .slot = KL_SLOT_PASSWORD,
     .permission = KL_PERMISSION_NONE, .audit = KL_AUDIT_PRIVILEGED, .request_max = SMALL,
     MESSAGES(authorize), .plan = kl_plan_identity_authorize},
    {"/kluis.v1.Identity/DeviceCode", KL_SCOPE_METADATA, .barrier = true,
     .permission = KL_PERMISSION_NONE, .audit = KL_AUDIT_PRIVILEGED, .request_max = SMALL,
     MESSAGES(device_code), .plan = kl_plan_identity_device_code},
    {"/kluis.v1.Identity/FindDeviceCode", KL_SCOPE_METADATA, .barrier = true,
     .permission = KL_PERMISSION_NONE, .audit = KL_AUDIT_READ, .request_max = SMALL,
     MESSAGES(find_device_code), .plan = kl_plan_identity_find_device_code},
    {"/kluis.v1.Identity/Keys", KL_SCOPE_METADATA, .barrier = true,
     .permission = KL_PERMISSION_NONE, .audit = KL_AUDIT_NONE, .request_max = SMALL,
     MESSAGES(keys), .plan = kl_plan_identity_keys},
    {"/kluis.v1.Identity/Whoami", KL_SCOPE_METADATA, .barrier = true, .known = true,
     .permission = KL_PERMISSION_NONE, .audit = KL_AUDIT_READ, .request_max = SMALL,
     MESSAGES(whoami), .plan = kl_plan_identity_whoami},
    {"/kluis.v1.Identity/FirstAdministrator", KL_SCOPE_METADATA, .write = true, .barrier = true,
     .permission = KL_PERMISSION_PRINCIPAL_WRITE, .audit = KL_AUDIT_PRIVILEGED, .request_max = SMALL,
     MESSAGES(first_administrator), .plan = kl_plan_identity_first_administrator},
    {"/kluis.v1.Identity/RotateKey", KL_SCOPE_METADATA, .write = true, .barrier = true,
     .slot = KL_SLOT_KEY,
     .permission = KL_PERMISSION_CLUSTER_ADMIN, .audit = KL_AUDIT_PRIVILEGED, .request_max = SMALL,
     MESSAGES(rotate_key), .plan = kl_plan_identity_rotate_key},
    {"/kluis.v1.Identity/Providers", KL_SCOPE_METADATA, .barrier = true,
     .permission = KL_PERMISSION_NONE, .audit = KL_AUDIT_NONE, .request_max = SMALL,
     MESSAGES(providers), .plan = kl_plan_identity_providers},
    {"/kluis.v1.Identity/SignOnBegin", KL_SCOPE_METADATA, .barrier = true, .login = true,
     .permission = KL_PERMISSION_NONE, .audit = KL_AUDIT_NONE, .request_max = SMALL,
     MESSAGES(sign_on_begin), .plan = kl_plan_identity_sign_on_begin},
    {"/kluis.v1.Identity/SignOnRedeem", KL_SCOPE_METADATA, .barrier = true, .login = true,
     .permission = KL_PERMISSION_NONE, .audit = KL_AUDIT_PRIVILEGED, .request_max = TAGGED,
     MESSAGES(sign_on_redeem), .plan = kl_plan_identity_sign_on_redeem},
    {"/kluis.v1.Identity/SignOnEnd", KL_SCOPE_METADATA, .barrier = true, .login = true,
     .permission = KL_PERMISSION_NONE, .audit = KL_AUDIT_PRIVILEGED, .request_max = TAGGED,
     MESSAGES(sign_on_end), .plan = kl_plan_identity_sign_on_end},

    {"/kluis.v1.Cluster/Status", KL_SCOPE_NODE,
     .permission = KL_PERMISSION_CLUSTER_READ, .audit = KL_AUDIT_NONE, .request_max = SMALL,
     MESSAGES(cluster_status), .plan = kl_plan_cluster_status},
    {"/kluis.v1.Cluster/Digest", KL_SCOPE_GROUP, .slot = KL_SLOT_DIGEST,
     .permission = KL_PERMISSION_CLUSTER_READ, .audit = KL_AUDIT_NONE, .request_max = SMALL,
     KEY(ClusterDigest, group), MESSAGES(cluster_digest), .plan = kl_plan_cluster_digest},
    {"/kluis.v1.Cluster/Transfer", KL_SCOPE_GROUP,
     .permission = KL_PERMISSION_CLUSTER_ADMIN, .audit = KL_AUDIT_PRIVILEGED, .request_max = SMALL,
     KEY(ClusterTransfer, group), MESSAGES(cluster_transfer), .plan = kl_plan_cluster_transfer},
    {"/kluis.v1.Cluster/ReplaceNode", KL_SCOPE_METADATA,
     .permission = KL_PERMISSION_CLUSTER_ADMIN, .audit = KL_AUDIT_PRIVILEGED, .request_max = SMALL,
     MESSAGES(cluster_replace_node), .plan = kl_plan_cluster_replace_node},
    {"/kluis.v1.Cluster/ConfirmTime", KL_SCOPE_NODE,
     .permission = KL_PERMISSION_CLUSTER_ADMIN, .audit = KL_AUDIT_PRIVILEGED, .request_max = SMALL,
     MESSAGES(cluster_confirm_time), .plan = kl_plan_cluster_confirm_time},
    {"/kluis.v1.Cluster/AddNode", KL_SCOPE_METADATA, .write = true, .barrier = true,
     .permission = KL_PERMISSION_CLUSTER_ADMIN, .audit = KL_AUDIT_PRIVILEGED, .request_max = SMALL,
     MESSAGES(cluster_add_node), .plan = kl_plan_cluster_add_node},
    {"/kluis.v1.Cluster/PromoteNode", KL_SCOPE_METADATA, .write = true, .barrier = true,
     .permission = KL_PERMISSION_CLUSTER_ADMIN, .audit = KL_AUDIT_PRIVILEGED, .request_max = SMALL,
     MESSAGES(cluster_promote_node), .plan = kl_plan_cluster_promote_node},
    {"/kluis.v1.Cluster/RemoveNode", KL_SCOPE_METADATA, .write = true, .barrier = true,
     .permission = KL_PERMISSION_CLUSTER_ADMIN, .audit = KL_AUDIT_PRIVILEGED, .request_max = SMALL,
     MESSAGES(cluster_remove_node), .plan = kl_plan_cluster_remove_node},
    {"/kluis.v1.Cluster/Drain", KL_SCOPE_METADATA, .write = true, .barrier = true,
     .permission = KL_PERMISSION_CLUSTER_ADMIN, .audit = KL_AUDIT_PRIVILEGED, .request_max = SMALL,
     MESSAGES(cluster_drain), .plan = kl_plan_cluster_drain},
    {"/kluis.v1.Cluster/Upgrade", KL_SCOPE_METADATA, .write = true, .barrier = true,
     .permission = KL_PERMISSION_CLUSTER_ADMIN, .audit = KL_AUDIT_PRIVILEGED, .request_max = SMALL,
     MESSAGES(cluster_upgrade), .plan = kl_plan_cluster_upgrade},
    {"/kluis.v1.Cluster/BackupBegin", KL_SCOPE_GROUP, .write = true, .barrier = true,
     .permission = KL_PERMISSION_CLUSTER_ADMIN, .audit = KL_AUDIT_PRIVILEGED, .request_max = SMALL,
     KEY(ClusterBackupBegin, group), MESSAGES(cluster_backup_begin),
     .plan = kl_plan_cluster_backup_begin},
    {"/kluis.v1.Cluster/BackupRead", KL_SCOPE_GROUP, .slot = KL_SLOT_BLOB,
     .permission = KL_PERMISSION_CLUSTER_ADMIN, .audit = KL_AUDIT_READ, .request_max = SMALL,
     KEY(ClusterBackupRead, group), MESSAGES(cluster_backup_read),
     .plan = kl_plan_cluster_backup_read},
    {"/kluis.v1.Cluster/BackupEnd", KL_SCOPE_GROUP, .write = true, .barrier = true,
     .permission = KL_PERMISSION_CLUSTER_ADMIN, .audit = KL_AUDIT_READ, .request_max = SMALL,
     KEY(ClusterBackupEnd, group), MESSAGES(cluster_backup_end),
     .plan = kl_plan_cluster_backup_end},

    {"/kluis.v1.Seal/Unseal", KL_SCOPE_NODE,
     .permission = KL_PERMISSION_NONE, .audit = KL_AUDIT_PRIVILEGED, .request_max = SMALL,
     MESSAGES(unseal), .plan = kl_plan_seal_unseal},
    {"/kluis.v1.Seal/Status", KL_SCOPE_NODE, .slot = KL_SLOT_DIGEST,
     .permission = KL_PERMISSION_CLUSTER_READ, .audit = KL_AUDIT_NONE, .request_max = SMALL,
     MESSAGES(seal_status), .plan = kl_plan_seal_status},
    {"/kluis.v1.Seal/Reseal", KL_SCOPE_METADATA, .write = true, .barrier = true, .slot = KL_SLOT_KEY,
     .permission = KL_PERMISSION_CLUSTER_ADMIN, .audit = KL_AUDIT_PRIVILEGED, .request_max = TAGGED,
     MESSAGES(reseal), .plan = kl_plan_seal_reseal},
    {"/kluis.v1.Seal/Rotate", KL_SCOPE_METADATA, .write = true, .barrier = true,
     .permission = KL_PERMISSION_CLUSTER_ADMIN, .audit = KL_AUDIT_PRIVILEGED, .request_max = SMALL,
     MESSAGES(rotate), .plan = kl_plan_seal_rotate},
    {"/kluis.v1.Seal/Retire", KL_SCOPE_METADATA, .write = true, .barrier = true,
     .permission = KL_PERMISSION_CLUSTER_ADMIN, .audit = KL_AUDIT_PRIVILEGED, .request_max = SMALL,
     MESSAGES(retire), .plan = kl_plan_seal_retire},
    {"/kluis.v1.Seal/RotateVault", KL_SCOPE_VAULT, .write = true, .barrier = true,
     .permission = KL_PERMISSION_VAULT_UPDATE, .audit = KL_AUDIT_PRIVILEGED, .request_max = SMALL,
     KEY(RotateVault, name), MESSAGES(rotate_vault), .plan = kl_plan_seal_rotate_vault},
    {"/kluis.v1.Seal/VaultKey", KL_SCOPE_VAULT, .barrier = true,
     .permission = KL_PERMISSION_VAULT_GET, .audit = KL_AUDIT_READ, .request_max = SMALL,
     KEY(VaultKey, name), MESSAGES(vault_key), .plan = kl_plan_seal_vault_key},

    {"/kluis.v1.Recovery/Export", KL_SCOPE_METADATA, .barrier = true,
     .permission = KL_PERMISSION_CLUSTER_ADMIN, .audit = KL_AUDIT_PRIVILEGED, .request_max = SMALL,
     MESSAGES(recovery_export), .plan = kl_plan_recovery_export},
    {"/kluis.v1.Recovery/ExportForVault", KL_SCOPE_VAULT, .barrier = true,
     .permission = KL_PERMISSION_SECRET_BACKUP, .besides = backup_besides,
     .audit = KL_AUDIT_READ, .request_max = SMALL,
     KEY(RecoveryExport, vault), MESSAGES(recovery_export),
     .plan = kl_plan_recovery_export_for_vault},
    {"/kluis.v1.Recovery/Import", KL_SCOPE_METADATA, .write = true, .barrier = true, .slot = KL_SLOT_KEY,
     .permission = KL_PERMISSION_CLUSTER_ADMIN, .audit = KL_AUDIT_PRIVILEGED, .request_max = TAGGED,
     MESSAGES(recovery_import), .plan = kl_plan_recovery_import},

    {"/kluis.v1.Moves/Start", KL_SCOPE_VAULT, .write = true, .barrier = true, .besides = move_besides,
     .permission = KL_PERMISSION_VAULT_MOVE, .audit = KL_AUDIT_PRIVILEGED, .request_max = SMALL,
     KEY(MoveStart, vault), MESSAGES(move_start), .plan = kl_plan_move_start},
    {"/kluis.v1.Moves/Cancel", KL_SCOPE_VAULT, .write = true, .barrier = true, .besides = move_besides,
     .permission = KL_PERMISSION_VAULT_MOVE, .audit = KL_AUDIT_PRIVILEGED, .request_max = SMALL,
     KEY(MoveCancel, vault), MESSAGES(move_cancel), .plan = kl_plan_move_cancel},
    {"/kluis.v1.Moves/Show", KL_SCOPE_VAULT, .barrier = true,
     .permission = KL_PERMISSION_VAULT_GET, .audit = KL_AUDIT_READ, .request_max = SMALL,
     KEY(MoveShow, vault), MESSAGES(move_show), .plan = kl_plan_move_show},
    {"/kluis.v1.Moves/List", KL_SCOPE_METADATA, .barrier = true,
     .permission = KL_PERMISSION_CLUSTER_READ, .audit = KL_AUDIT_NONE, .request_max = SMALL,
     MESSAGES(move_list), .plan = kl_plan_move_list},

    {"/kluis.v1.Health/Check", KL_SCOPE_NODE,
     .permission = KL_PERMISSION_NONE, .audit = KL_AUDIT_NONE, .request_max = SMALL,
     MESSAGES(health_check), .plan = kl_plan_health_check},

    {"/kluis.v1.Discovery/Nodes", KL_SCOPE_NODE, .known = true,
     .permission = KL_PERMISSION_NONE, .audit = KL_AUDIT_NONE, .request_max = SMALL,
     MESSAGES(discovery_nodes), .plan = kl_plan_discovery_nodes},

    {"/kluis.v1.Internal/PlaceVault", KL_SCOPE_GROUP,
     .permission = KL_PERMISSION_NODE, .audit = KL_AUDIT_WRITE, .request_max = TAGGED,
     KEY(PlaceVault, group), MESSAGES(place_vault), .plan = kl_plan_internal_place_vault},
    {"/kluis.v1.Internal/ReleaseVault", KL_SCOPE_METADATA, .barrier = true,
     .permission = KL_PERMISSION_NODE, .audit = KL_AUDIT_WRITE, .request_max = SMALL,
     MESSAGES(release_vault), .plan = kl_plan_internal_release_vault},
    {"/kluis.v1.Internal/ShowVault", KL_SCOPE_GROUP, .barrier = true,
     .permission = KL_PERMISSION_NODE, .audit = KL_AUDIT_NONE, .request_max = SMALL,
     KEY(ShowVault, group), MESSAGES(show_vault), .plan = kl_plan_internal_show_vault},
    {"/kluis.v1.Internal/Act", KL_SCOPE_GROUP, .barrier = true, .slot = KL_SLOT_KEY,
     .permission = KL_PERMISSION_NODE, .audit = KL_AUDIT_WRITE, .request_max = SMALL,
     KEY(Act, group), MESSAGES(act), .plan = kl_plan_internal_act},
    {"/kluis.v1.Internal/MoveStep", KL_SCOPE_GROUP, .barrier = true,
     .permission = KL_PERMISSION_NODE, .audit = KL_AUDIT_NONE, .request_max = TAGGED,
     KEY(MoveStep, group), MESSAGES(move_step), .plan = kl_plan_internal_move_step},
    {"/kluis.v1.Internal/MoveCheck", KL_SCOPE_GROUP, .barrier = true,
     .permission = KL_PERMISSION_NODE, .audit = KL_AUDIT_NONE, .request_max = TAGGED,
     KEY(MoveCheck, group), MESSAGES(move_check), .plan = kl_plan_internal_move_check},
    {"/kluis.v1.Internal/MoveControl", KL_SCOPE_METADATA, .barrier = true,
     .permission = KL_PERMISSION_NODE, .audit = KL_AUDIT_NONE, .request_max = SMALL,
     MESSAGES(move_control), .plan = kl_plan_internal_move_control},
    {"/kluis.v1.Internal/KeyUsed", KL_SCOPE_GROUP,
     .permission = KL_PERMISSION_NODE, .audit = KL_AUDIT_NONE, .request_max = SMALL,
     KEY(KeyUsed, group), MESSAGES(key_used), .plan = kl_plan_internal_key_used},
    {"/kluis.v1.Internal/TendKeys", KL_SCOPE_METADATA, .barrier = true, .slot = KL_SLOT_KEY,
     .permission = KL_PERMISSION_NODE, .audit = KL_AUDIT_WRITE, .request_max = SMALL,
     MESSAGES(tend_keys), .plan = kl_plan_internal_tend_keys},
    {"/kluis.v1.Internal/GroupState", KL_SCOPE_GROUP, .barrier = true, .keyless = true,
     .permission = KL_PERMISSION_NODE, .audit = KL_AUDIT_NONE, .request_max = SMALL,
     KEY(GroupState, group), MESSAGES(group_state), .plan = kl_plan_internal_group_state},
    {"/kluis.v1.Internal/Rewrap", KL_SCOPE_GROUP, .barrier = true,
     .permission = KL_PERMISSION_NODE, .audit = KL_AUDIT_NONE, .request_max = SMALL,
     KEY(Rewrap, group), MESSAGES(rewrap), .plan = kl_plan_internal_rewrap},
    {"/kluis.v1.Internal/TendKeyring", KL_SCOPE_METADATA, .barrier = true,
     .permission = KL_PERMISSION_NODE, .audit = KL_AUDIT_WRITE, .request_max = SMALL,
     MESSAGES(tend_keyring), .plan = kl_plan_internal_tend_keyring},
    {"/kluis.v1.Internal/RevokeBackups", KL_SCOPE_METADATA, .barrier = true,
     .permission = KL_PERMISSION_NODE, .audit = KL_AUDIT_WRITE, .request_max = SMALL,
     MESSAGES(revoke_backups), .plan = kl_plan_internal_revoke_backups},
    {"/kluis.v1.Internal/ExportRecovery", KL_SCOPE_METADATA, .barrier = true,
     .permission = KL_PERMISSION_NODE, .audit = KL_AUDIT_NONE, .request_max = SMALL,
     MESSAGES(recovery_export), .plan = kl_plan_recovery_export},
    {"/kluis.v1.Internal/FenceRestores", KL_SCOPE_GROUP, .barrier = true,
     .permission = KL_PERMISSION_NODE, .audit = KL_AUDIT_NONE, .request_max = SMALL,
     KEY(FenceRestores, group), MESSAGES(fence_restores), .plan = kl_plan_internal_fence_restores},
    {"/kluis.v1.Internal/CompareState", KL_SCOPE_GROUP, .keyless = true,
     .permission = KL_PERMISSION_NODE, .audit = KL_AUDIT_NONE, .request_max = SMALL,
     KEY(CompareState, group), MESSAGES(compare_state), .plan = kl_plan_internal_compare_state},
    {"/kluis.v1.Internal/CompareResult", KL_SCOPE_GROUP, .keyless = true,
     .permission = KL_PERMISSION_NODE, .audit = KL_AUDIT_NONE, .request_max = SMALL,
     KEY(CompareResult, group), MESSAGES(compare_result), .plan = kl_plan_internal_compare_result},
};
/* clang-format on */

enum { ROUTES = sizeof routes / sizeof routes[0] };

const struct kl_route *kl_routes(size_t *n)
{
    *n = ROUTES;
    return routes;
}

/* ---- route lookup ---- */

static size_t hash(const char *method)
{
    return kl_hash(KL_HASH_START, method, strlen(method));
}

/*
 * The size of the hash table that maps method paths to routes. Each thread builds its own table on
 * first use; that is cheap, and threads then share no mutable state.
 */
enum { SLOTS = 512 };
_Static_assert(SLOTS >= 2 * ROUTES, "the route hash table must stay at most half full");

static void fill_slots(uint8_t slots[SLOTS])
{
    memset(slots, 0, SLOTS);
    for (size_t i = 0; i < ROUTES; i++) {
        size_t at = hash(routes[i].method) % SLOTS;

        while (slots[at] != 0) {
            at = (at + 1) % SLOTS;
        }
        slots[at] = (uint8_t)(i + 1);
    }
}

const struct kl_route *kl_route_find(const char *method)
{
    static _Thread_local uint8_t slots[SLOTS];
    static _Thread_local bool filled;
    size_t at = hash(method) % SLOTS;

    if (!filled) {
        fill_slots(slots);
        filled = true;
    }
    for (; slots[at] != 0; at = (at + 1) % SLOTS) {
        if (strcmp(routes[slots[at] - 1].method, method) == 0) {
            return &routes[slots[at] - 1];
        }
    }
    return NULL;
}

/* ---- startup check ---- */

static const ProtobufCServiceDescriptor *const services[] = {
    &kluis__v1__vaults__descriptor,
    &kluis__v1__secrets__descriptor,
    &kluis__v1__backups__descriptor,
    &kluis__v1__events__descriptor,
    &kluis__v1__audit__descriptor,
    &kluis__v1__keys__descriptor,
    &kluis__v1__certificates__descriptor,
    &kluis__v1__contacts__descriptor,
    &kluis__v1__issuers__descriptor,
    &kluis__v1__principals__descriptor,
    &kluis__v1__principal_groups__descriptor,
    &kluis__v1__roles__descriptor,
    &kluis__v1__access_policies__descriptor,
    &kluis__v1__purges__descriptor,
    &kluis__v1__subscriptions__descriptor,
    &kluis__v1__trust__descriptor,
    &kluis__v1__identity__descriptor,
    &kluis__v1__cluster__descriptor,
    &kluis__v1__seal__descriptor,
    &kluis__v1__recovery__descriptor,
    &kluis__v1__moves__descriptor,
    &kluis__v1__health__descriptor,
    &kluis__v1__discovery__descriptor,
    &kluis__v1__internal__descriptor,
};

/* Returns true if the request has the route's key field, with the expected type and offset. Scopes
 * that need no key field must not name one. */
static bool key_fits(const struct kl_route *r)
{
    const ProtobufCFieldDescriptor *f;
    ProtobufCType type =
        r->scope == KL_SCOPE_GROUP ? PROTOBUF_C_TYPE_UINT32 : PROTOBUF_C_TYPE_STRING;

    if (r->scope == KL_SCOPE_NODE || r->scope == KL_SCOPE_METADATA) {
        return r->key_field == NULL;
    }
    if (r->key_field == NULL) {
        return false;
    }
    f = protobuf_c_message_descriptor_get_field_by_name(r->request, r->key_field);
    return f != NULL && f->offset == r->key_at && f->type == type &&
           f->label == PROTOBUF_C_LABEL_NONE;
}

static bool row_fits(const struct kl_route *r, const ProtobufCMethodDescriptor *m, bool internal)
{
    return r->request == m->input && r->response == m->output && key_fits(r) && r->plan != NULL &&
           r->request_max != 0 && (r->permission == KL_PERMISSION_NODE) == internal &&
           (r->scope != KL_SCOPE_NODE || (!r->barrier && !r->write));
}

static bool in_order(size_t i, const ProtobufCServiceDescriptor *s,
                     const ProtobufCMethodDescriptor *m)
{
    char path[KL_METHOD_MAX];

    (void)snprintf(path, sizeof path, "/%s/%s", s->name, m->name);
    return i < ROUTES && strcmp(routes[i].method, path) == 0;
}

enum kl_status kl_routes_check(char *err, size_t err_len)
{
    size_t i = 0;

    for (size_t s = 0; s < sizeof services / sizeof services[0]; s++) {
        for (unsigned m = 0; m < services[s]->n_methods; m++, i++) {
            const ProtobufCMethodDescriptor *method = &services[s]->methods[m];

            if (!in_order(i, services[s], method)) {
                (void)snprintf(err, err_len,
                               "method %s/%s has no row at its position in the route table",
                               services[s]->name, method->name);
                return KL_INTERNAL;
            }
            if (!kl_route_is_guarded(&routes[i])) {
                (void)snprintf(err, err_len, "the route of %s has no permission or no audit class",
                               routes[i].method);
                return KL_INTERNAL;
            }
            if (!row_fits(&routes[i], method, services[s] == &kluis__v1__internal__descriptor)) {
                (void)snprintf(err, err_len,
                               "the route of %s does not match its service descriptor",
                               routes[i].method);
                return KL_INTERNAL;
            }
        }
    }
    if (i != ROUTES) {
        (void)snprintf(err, err_len, "the route of %s has no method in the service descriptors",
                       routes[i].method);
        return KL_INTERNAL;
    }
    return KL_OK;
}
