// Puts the API's errors into the portal's words, and says how to get a missing permission.

export class ApiError extends Error {
  constructor(status, message, code) {
    super(message);
    this.status = status;
    this.code = code;
    this.reason = message; // the message without the advice that advise() appends
  }
}

// ---- wording

// The labels of the form fields, by the last part of the API's name for them.
const LABELS = {
  value: 'File', key: 'File', file_part: 'File', pwd: 'Password', kty: 'Key type', key_size: 'Key type', crv: 'Key type',
  key_ops: 'Operations', nbf: 'Valid from', exp: 'Expires', not_before_s: 'Valid from', expires_s: 'Expires',
  validity_months: 'Valid for (months)', dns_names: 'DNS names', lifetime_actions: 'Renewal', days_before_expiry: 'Renewal',
  claim_value: 'Claim value',
};
const capitalized = (text) => text.replace(/^./, (first) => first.toUpperCase());
const labelOf = (name) => (name === 'policy.issuer.name' ? 'Issuer'
  : LABELS[name.split('.').at(-1)] ?? capitalized(name.split('.').at(-1).replaceAll('_', ' ')));

const FORBIDDEN = 'You do not have permission to do this.';
const GONE = 'This no longer exists. Choose Refresh.';

// The API keeps Azure's texts for Azure's clients. These replace them, by the error's code.
const BY_CODE = {
  AuthorizationFailed: FORBIDDEN,
  Authorization_RequestDenied: FORBIDDEN,
  DeletedVaultNotFound: GONE,
  ResourceNotFound: GONE,
  RoleAssignmentNotFound: GONE,
  SoftDeletedVaultDoesNotExist: GONE,
  Request_ResourceNotFound: 'This group, member or principal does not exist.',
  PrincipalNotFound: 'Principal: no user, group or service principal has this object id.',
};

// These apply in order to the other texts. A text that fits none is shown as it is.
const REWORDINGS = [
  [/^AADSTS\d+: ((Error validating|Invalid client)[^:]*: )?|^Invalid \$filter: /, ''],
  [/\s(For help|For more details|Follow this link) .*$/s, ''],
  [/^([^:]+): \w+: \1\.$/i, '$1.'],
  [/^The user, group or application does not have (\w+) (\w+) permission.*/, 'You do not have the $2 permission for $1 in this vault.'],
  [/^Access denied: using the CA (\S+) needs .*/, 'You do not have the sign permission for the key of the CA $1.'],
  [/^The caller is not authorized to perform this action: (\w+\/\w+)\.$/, 'You do not have the permission $1.'],
  [/^The caller is not authorized to perform this action/, 'You do not have permission to do this'],
  [/^Client address is not authorized.*\r\nClient address: (.*)\r/, 'The vault’s firewall refuses your address, $1.'],
  [/^Public network access is disabled.*/s, 'The vault’s firewall admits no address. An administrator can change that under Firewall.'],
  [/^A (\w+) with \(name\/id\) (\S+) was not found.*/, 'The $1 $2 does not exist. If it was deleted, recover it under Deleted.'],
  [/^Deleted \w+ not found: .*/, 'It has already been recovered or purged.'],
  [/^(\w+) (.+) is currently in a deleted but recoverable state.*/, '$1 $2 is deleted, and keeps its name. Recover or purge it under Deleted.'],
  [/^(Secret|Key) exists already: .*/, 'Name: a certificate has this name. Choose another name.'],
  [/^Conflict while restoring (\w+) .*/, 'This vault already has a $1 with the name in the backup. Restore it into another vault.'],
  [/^Operation \w+ is not allowed on a disabled (\w+)\./, 'This version of the $1 is disabled. Enable it first.'],
  [/^Operation .*purge protection is enabled.*/s, 'The vault has purge protection, so the purge must wait for its date.'],
  [/^A new key vault certificate can not be created.*/, 'The certificate waits for its signature. Merge or delete that request with kluis certificate pending.'],
  [/^One or more added object references already exist.*/, 'Principal: it is already a member of this group.'],
  [/^(Cannot decrypt backup blob|The specified X\.509 certificate content can not be read)\. /, ''],
  [/\bbackup blob\b/, 'backup file'],
  [/^The operation is not allowed in the current state: ([\w.]+: )?/, ''],
  [/turn off (either )?exportable/, 'turn off $1“Private key can be read from its secret”'],
  [/\b(or|turn on) reuse_key/, '$1 “Reuse the current key”'],
  [/^Property policy has an invalid value: /, ''],
  [/^(?:Property|The value of) (\S+) (?:has an invalid value|is not valid):/, (_, name) => `${labelOf(name)}:`],
  [/^A field of the request is (?:not valid|too large): ([\w.]+):/, (_, name) => `${labelOf(name)}:`],
];

export const IF_UNAVAILABLE = 'If the cluster has lost most of its nodes, it cannot answer until they return. ' +
  'To find out, ask an operator to run:\nkluis cluster status';

// Returns the error for a response with this status and body, to a request with this method and path.
export function errorOf(status, body, method, path) {
  const code = body?.error?.innererror?.code ?? body?.error?.code;
  if (code === 'RequestNotAllowedOnNonDeletedObject' && path.endsWith('/recover')) {
    return new ApiError(status, 'It has already been recovered.', code);
  }
  const text = BY_CODE[code] ?? body?.error?.message ?? body?.error_description ?? `The node answered with status ${status}.`;
  const plain = capitalized(REWORDINGS.reduce((result, [pattern, words]) => result.replace(pattern, words), text));
  const error = new ApiError(status, plain, code);
  [, error.kind, error.permission] = text.match(/does not have (secret|key|certificate)s (\w+) permission/) ?? [];
  [, error.ca] = text.match(/^Access denied: using the CA ([\w-]+) /) ?? [];
  error.needsApproval = /the purge is requested and needs/.test(text);
  if (body?.error === 'temporarily_unavailable' && status === 503) error.message = 'The cluster cannot sign you in now.';
  if (method === 'GET') error.message = error.message.replace('; a write may or may not have been applied', '');
  if (status === 503 || status === 504) error.message += `\n${IF_UNAVAILABLE}`;
  return error;
}

// ---- advice after a refusal: the narrowest built-in role, at the narrowest scope

// These error codes mean that the caller lacks a permission. Other causes of a 403, such as a disabled
// secret or purge protection, are not cured by a role.
const NO_PERMISSION = ['ForbiddenByPolicy', 'AccessDenied', 'AuthorizationFailed', 'Authorization_RequestDenied'];
const OFFICERS = { secret: 'Secrets', key: 'Crypto', certificate: 'Certificates' };
const ASK = 'To get access, ask an administrator to run:';

const quoted = (word) => (/^[\w./-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`);

// In these functions, `who` is the principal's object id, and `scope` is a shell word.
const assignment = (who, role, scope) => `kluis role assignment create --assignee ${quoted(who)} --role ${quoted(role)} --scope ${scope}`;
export const askForRole = (who, role, scope) => `${ASK}\n${assignment(who, role, scope)}`;
export const DEFAULT_GROUP = '"/subscriptions/$(kluis az-env --query environment.ARM_SUBSCRIPTION_ID)/resourceGroups/default"';
export const scopeOfVault = (vault, object = '') => `"$(kluis vault show --name ${vault} --query id)${object}"`;

// The command replaces a policy's permissions for one kind of object, so it repeats the present ones.
const addToPolicy = (who, vault, kind, permissions) =>
  `kluis vault set-policy --name ${vault} --object-id ${quoted(who)} --${kind}-permissions ${permissions} ` +
  `$(kluis vault list-policies --name ${vault} --query "[?objectId=='${who}'].permissions.${kind}s[]" -o tsv)`;

const eitherWay = (byRoles, byPolicies) =>
  [ASK, ...byRoles, 'If the vault uses access policies, the administrator runs this instead:', ...byPolicies].join('\n');

function dataRole(kind, permission) {
  if (kind === 'secret' && permission === 'get') return 'Secrets User';
  if (['get', 'list'].includes(permission)) return 'Reader';
  return kind === 'key' && ['update', 'backup', 'sign'].includes(permission) ? 'Crypto User' : `${OFFICERS[kind]} Officer`;
}

export function vaultAdvice(who, vault, path, { kind, permission, reason, ca }) {
  if (ca) return vaultAdvice(who, vault, `/keys/${ca}`, { kind: 'key', permission: 'sign' });
  if (path === '/auditrecords') {
    const [manage, read] = ['Contributor', 'Reader'].map((role) => assignment(who, `Key Vault ${role}`, scopeOfVault(vault)));
    // The server checks this permission last, so the caller may already list.
    if (reason.includes('vaults/setpolicy')) return `${ASK}\n${manage}`;
    return eitherWay([read, manage], [manage, ...Object.keys(OFFICERS).map((each) => addToPolicy(who, vault, each, 'list'))]);
  }
  if (!kind) return '';
  const needed = path.endsWith('/rollback') ? 'get set' : permission;
  const [, name] = (permission !== 'restore' && path.match(/^\/(?:secrets|keys|certificates)\/~?([\w-]+)/)) || [];
  return eitherWay([assignment(who, `Key Vault ${dataRole(kind, needed)}`, scopeOfVault(vault, name && `/${kind}s/${name}`))],
    [addToPolicy(who, vault, kind, needed)]);
}

// A change of groups also needs the permission to assign roles, because a member gets those of its group.
export const graphAdvice = (who, method) => askForRole(who, method === 'GET' ? 'Reader' : 'User Access Administrator', '/');

export function managementAdvice(who, method, encodedPath) {
  const path = decodeURIComponent(encodedPath);
  const [subscription = '/'] = path.match(/^\/subscriptions\/[^/]+/) ?? [];
  const [resource = subscription, group] = path.match(/^(.*)\/providers\/Microsoft\.KeyVault\/vaults\/[^/]+/) ?? [];
  if (method === 'GET') return askForRole(who, 'Reader', quoted(resource));
  // A vault that is created is not a scope yet.
  return askForRole(who, 'Key Vault Contributor', quoted(method === 'PUT' && path === resource ? group : resource));
}

// Gives a refusal the advice that adviceFor(error) returns, in place of any earlier advice.
export function advise(error, adviceFor) {
  if (error.status === 403 && NO_PERMISSION.includes(error.code)) error.message = `${error.reason}\n${adviceFor(error)}`.trim();
  return error;
}

// Returns a catch() handler for a call whose path does not tell which role it needs. `scope` is a resource id.
export const ifLacking = (who, role, scope) => (error) => {
  throw advise(error, () => askForRole(who, role, quoted(scope)));
};
