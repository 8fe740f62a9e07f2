// A vault's Access page, which shows and edits its access policies and role assignments.
import { graph, ifForbidden, lastPart, management, whoami } from './api.js';
import { ask, checkbox, consentField, group, input, select } from './dialog.js';
import {
  actions, badge, button, code, done, failure, h, heading, link, nothing, notice, refreshButton, table,
} from './dom.js';
import { askForRole, ifLacking, scopeOfVault } from './errors.js';
import { UUID, principalOf } from './groups.js';
import { KINDS } from './kinds.js';
import { changeVault, findVault } from './vaults.js';

const AUTHORIZATION = '/providers/Microsoft.Authorization';
const ASSIGNEES = ['users', 'groups', 'servicePrincipals'];
const IDS_AT_ONCE = 200;
const LIFE = ['delete', 'recover', 'backup', 'restore', 'purge'];
const PERMISSIONS = {
  secrets: ['all', 'get', 'list', 'set', ...LIFE],
  keys: ['all', 'get', 'list', 'create', 'import', 'update', ...LIFE, 'encrypt', 'decrypt', 'sign', 'verify', 'wrapkey',
    'unwrapkey', 'rotate', 'getrotationpolicy', 'setrotationpolicy'],
  certificates: ['all', 'get', 'list', 'create', 'import', 'update', ...LIFE, 'managecontacts', 'getissuers', 'listissuers',
    'setissuers', 'deleteissuers'],
};

// ---- principals

// Returns name(id), which gives the id itself if the user may not read principals, and cell(id), which also links to a group.
async function namesOf(ids) {
  const names = new Map();
  const groups = new Set();
  for (const left = [...new Set(ids)]; left.length > 0;) {
    const found = await graph.call('POST', '/v1.0/directoryObjects/getByIds', { ids: left.splice(0, IDS_AT_ONCE) })
      .catch(ifForbidden({ value: [] }));
    for (const { id, displayName } of found.value) names.set(id, displayName);
    for (const each of found.value) if (each['@odata.type'] === '#microsoft.graph.group') groups.add(each.id);
  }
  const name = (id) => names.get(id) ?? id;
  return { name, cell: (id) => (groups.has(id) ? [link(name(id), `#/groups/${id}`), ' ', badge('Group')] : name(id)) };
}

const principalField = () => input('Principal', 'principal', { required: true, hint: 'The name or object id of a user, group or service.' });

// Returns the object id for a policy. The API stores any id in a policy, but only an object id grants anything.
async function holderOf(data, consent) {
  const id = await principalOf(data, ASSIGNEES);
  if (!UUID.test(data.get('principal').trim())) return id;
  try {
    const [found] = (await graph.call('POST', '/v1.0/directoryObjects/getByIds', { ids: [id] })).value;
    const holder = found ?? (await graph.all(`/v1.0/servicePrincipals?$filter=appId eq '${id}'`))[0];
    if (!holder) throw new Error('Principal: no user, group or service principal has this id.');
    return holder.id;
  } catch (error) {
    if (error.status !== 403) throw error;
    consent(data, `You may not look up principals, so check ${id} yourself. A policy for a client id or a mistyped id has no effect.`, []);
    return id;
  }
}

const removeButton = (about, work) =>
  button('Remove', () => ask({
    title: `Remove ${about}`,
    text: 'The principal loses these permissions from its next request on.',
    submit: 'Remove',
    tone: 'primary danger',
    work: () => work().then(() => done(`Removed ${about}.`)),
  }), { about, tone: 'danger' });

// ---- access policies

function changePolicy(vault, how, policy) {
  // Adding permissions keeps those that the principal has, so it depends only on the permission model.
  const partOf = ({ properties }) => [properties.enableRbacAuthorization,
    how !== 'add' && properties.accessPolicies.find((each) => each.objectId === policy.objectId)];
  return changeVault(vault, partOf, 'PUT', `/accessPolicies/${how}`, { properties: { accessPolicies: [policy] } });
}

function editPolicy(vault, title, policy) {
  function boxes(kind) {
    const given = policy?.permissions[kind.path].map((word) => word.toLowerCase()) ?? [];
    const box = (value) => checkbox(value === 'all' ? 'all but purge' : value, kind.path, { value, checked: given.includes(value) });
    return group(kind.title, h('div', { class: 'boxes' }, [...new Set([...PERMISSIONS[kind.path], ...given])].map(box)));
  }
  const consent = consentField('This is the object id', 'Nothing has been saved yet.');
  ask({
    title,
    fields: [!policy && principalField(), KINDS.map(boxes), consent.field],
    submit: 'Save',
    async work(data) {
      if (!KINDS.some(({ path }) => data.has(path))) throw new Error('Choose at least one permission.');
      await changePolicy(vault, policy ? 'replace' : 'add', {
        tenantId: whoami().tenant,
        objectId: policy?.objectId ?? (await holderOf(data, consent.require)),
        permissions: Object.fromEntries(KINDS.map(({ path }) => [path, data.getAll(path)])),
      });
      done('Saved the policy.');
    },
  });
}

async function policies(vault) {
  const list = vault.properties.accessPolicies;
  if (!list) {
    throw new Error(`You do not have permission to view the access policies of this vault.\n${
      askForRole(whoami().id, 'Reader', scopeOfVault(vault.name))}`);
  }
  if (list.length === 0) return nothing('This vault has no access policies.');
  const { name, cell } = await namesOf(list.map((policy) => policy.objectId));
  return table('Access policies', {
    Principal: (policy) => cell(policy.objectId),
    ...Object.fromEntries(KINDS.map(({ title, path }) => [title, (policy) => policy.permissions[path].join(', ')])),
    Actions(policy) {
      const about = `the policy of ${name(policy.objectId)}`;
      return actions(button('Edit', () => editPolicy(vault, `Edit ${about}`, policy), { about }),
        removeButton(about, () => changePolicy(vault, 'remove', policy)));
    },
  }, list);
}

// ---- roles

// The roles that Key Vault Data Access Administrator may assign and remove.
const DATA_ROLES = /^Key Vault (Administrator|Reader|(Secrets|Crypto) (User|Officer)|Certificates Officer|Crypto Service Encryption User)$/;

const ifNoAssigner = (role, scope) => ifLacking(whoami().id,
  DATA_ROLES.test(role) ? 'Key Vault Data Access Administrator' : 'Role Based Access Control Administrator', scope);

function assignRole(vault, roles) {
  // Purging a vault needs its role at the subscription or above.
  const options = roles.map((role) => [role.id, role.properties.roleName])
    .filter(([, name]) => name !== 'Key Vault Purge Operator').sort((a, b) => a[1].localeCompare(b[1]));
  const isForData = (id) => roles.find((role) => role.id === id).properties.permissions.some(({ dataActions }) => dataActions.length > 0);
  const consent = consentField('Assign it for a later switch to roles', 'Nothing has been saved yet.');
  ask({
    title: `Assign a role in ${vault.name}`,
    fields: [principalField(), select('Role', 'role', [['', 'Choose…'], ...options]), consent.field],
    submit: 'Assign',
    async work(data) {
      const properties = { principalId: await principalOf(data, ASSIGNEES), roleDefinitionId: data.get('role') };
      if (!vault.properties.enableRbacAuthorization && isForData(data.get('role'))) {
        consent.require(data, 'This role has no effect on secrets, keys and certificates while the vault uses access policies. ' +
          'To grant access now, choose Cancel and Add policy.', []);
      }
      await management.call('PUT', `${vault.id}${AUTHORIZATION}/roleAssignments/${crypto.randomUUID()}`, { properties })
        .catch(ifNoAssigner(new Map(options).get(data.get('role')), vault.id));
      done('Assigned the role.');
    },
  });
}

async function assignments(vault, roles) {
  const list = (await management.all(`${vault.id}${AUTHORIZATION}/roleAssignments`)).map(({ id, properties }) => ({ id, ...properties }));
  if (list.length === 0) return nothing('No roles are assigned for this vault.');
  const { name, cell } = await namesOf(list.map((each) => each.principalId));
  const role = ({ roleDefinitionId: id }) => roles.find((each) => each.name === lastPart(id))?.properties.roleName ?? lastPart(id);
  const above = ({ scope }) => ({ 2: 'cluster', 3: 'subscription', 5: 'resource group' })[scope.split('/').length];
  const within = ({ scope }) => (scope.length > vault.id.length ? code(scope.slice(vault.id.length + 1)) : 'This vault');
  return table('Roles', {
    Principal: (each) => cell(each.principalId),
    Role: role,
    Scope: (each) => (above(each) ? `Inherited from the ${above(each)}` : within(each)),
    Actions: (each) => !above(each) &&
      actions(removeButton(`${role(each)} of ${name(each.principalId)}`,
        () => management.call('DELETE', each.id).catch(ifNoAssigner(role(each), each.scope)))),
  }, list.sort((a, b) => name(a.principalId).localeCompare(name(b.principalId)) || role(a).localeCompare(role(b))));
}

export async function accessPage(name) {
  const vault = await findVault(name);
  const roles = await management.all(`${vault.id}${AUTHORIZATION}/roleDefinitions`);
  const byRoles = vault.properties.enableRbacAuthorization;
  return [
    !byRoles && [
      heading('h2', 'Access policies', refreshButton(), button('Add policy', () => editPolicy(vault, 'Add policy'), { tone: 'primary' })),
      await policies(vault).catch(failure),
    ],
    heading('h2', 'Roles', button('Assign role', () => assignRole(vault, roles), { tone: byRoles && 'primary' })),
    notice(byRoles
      ? 'This vault uses role-based access control. Even an Owner needs a data role, such as Key Vault Administrator, to use its secrets, keys and certificates.'
      : 'Roles control only the management of this vault. Access policies control access to its secrets, keys and certificates.'),
    await assignments(vault, roles).catch(failure),
  ];
}
