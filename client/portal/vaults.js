// Pages of vaults: the list, one vault's overview, and the deleted ones.
import { VAULT_NAME, changedError, ifChanged, ifForbidden, ifMatch, isSame, management, whoami } from './api.js';
import { ask, askToPurge, checkbox, input, select, tagFields, tagsOf } from './dialog.js';
import {
  actions, badge, button, code, count, done, facts, heading, link, listing, refreshButton, remark,
  tagList, time, watchPage,
} from './dom.js';
import { DEFAULT_GROUP, askForRole, ifLacking, scopeOfVault } from './errors.js';

const PROVIDER = '/providers/Microsoft.KeyVault';
const BACKUP_LATE_MS = 3_600_000; // The cluster's own check of backups has the same limit.

const groupOf = (vault) => vault.id.split('/')[4];
const required = () => ({ tenantId: whoami().tenant, sku: { family: 'A', name: 'standard' } });

async function* inAllSubscriptions(path) {
  for (const { id } of await management.all('/subscriptions')) {
    try {
      yield* management.pages(id + path);
    } catch (error) {
      ifForbidden()(error);
    }
  }
}

export async function findVault(name) {
  for await (const { value: [vault] } of inAllSubscriptions(`/resources?$filter=name eq '${name}'`)) {
    if (vault) return management.get(vault.id);
  }
  throw new Error(`The vault ${name} does not exist, or you have no role that allows reading its settings.\n${
    askForRole(whoami().id, 'Reader', scopeOfVault(name))}`);
}

// Sends a request that changes the vault, unless the part that the form has shown, partOf(vault), has
// changed. Other changes since the page was loaded do no harm. The ETag covers the time after the comparison.
export async function changeVault(vault, partOf, method, path, body) {
  const now = await management.get(vault.id);
  const stateOf = (each) => [each.systemData.createdAt, partOf(each)];
  if (!isSame(stateOf(now), stateOf(vault))) throw changedError('The vault');
  await management.call(method, vault.id + path, body, ifMatch(now)).catch(ifChanged('The vault'));
}

// ---- the list

async function create(data, finish) {
  const name = data.get('name');
  const provider = data.get('subscription') + PROVIDER;
  const id = `${data.get('subscription')}/resourceGroups/${encodeURIComponent(data.get('group'))}${PROVIDER}/vaults/${name}`;
  const byRoles = data.get('access') === 'roles';
  const permissions = { secrets: ['all'], keys: ['all'], certificates: ['all'] };
  const taken = new Error(`Name: ${name} is taken by another vault, which may be a deleted one.`);
  const free = await management.call('POST', `${provider}/checkNameAvailability`, { name, type: 'Microsoft.KeyVault/vaults' });
  if (!free.nameAvailable) throw taken;
  await management.call('PUT', id, {
    location: data.get('region'),
    tags: tagsOf(data),
    properties: {
      ...required(),
      softDeleteRetentionInDays: Number(data.get('retention')),
      enablePurgeProtection: data.has('protected') || undefined,
      enableRbacAuthorization: byRoles,
      accessPolicies: byRoles ? [] : [{ tenantId: whoami().tenant, objectId: whoami().id, permissions }],
    },
  }, { 'If-None-Match': '*' }).catch((error) => {
    throw error.status === 412 ? taken : error;
  });
  finish(`Created ${name}.`, `#/vaults/${name}/overview`);
}

async function askToCreate() {
  const stillHere = watchPage();
  const subscriptions = await management.all('/subscriptions');
  if (subscriptions.length === 0) {
    throw new Error(`To create a vault you need a role in a resource group.\n${askForRole(whoami().id, 'Key Vault Contributor', DEFAULT_GROUP)}`);
  }
  const regions = await management.all(`${subscriptions[0].id}/locations`);
  if (!stillHere()) return;
  ask({
    title: 'Create vault',
    fields: [
      input('Name', 'name', { ...VAULT_NAME, required: true }),
      select('Subscription', 'subscription', subscriptions.map(({ id, displayName }) => [id, displayName])),
      input('Resource group', 'group', { value: 'default', required: true }),
      select('Home region', 'region', regions.map(({ name }) => name)),
      select('Access by', 'access', [['roles', 'Roles'], ['policies', 'Access policies, with one for me']]),
      input('Retention (days)', 'retention', {
        type: 'number', min: 7, max: 90, value: 90, required: true,
        hint: 'How long this vault and its objects, once deleted, can be recovered: 7 to 90 days. It cannot be changed later.',
      }),
      checkbox('Purge protection (cannot be turned off)', 'protected'),
      tagFields(),
    ],
    submit: 'Create',
    work: create,
  });
}

function openByName() {
  ask({
    title: 'Open by name',
    text: 'Use this if you can access the contents of a vault but do not have permission to list the vault.',
    fields: input('Name', 'name', { ...VAULT_NAME, required: true }),
    submit: 'Open',
    work: async (data) => done('', `#/vaults/${data.get('name')}/secrets`),
  });
}

export async function vaultsPage() {
  return [
    heading('h1', 'Vaults', button('Create vault', askToCreate, { tone: 'primary' }), button('Open by name', openByName)),
    await listing({
      label: 'Vaults',
      pages: inAllSubscriptions('/resources?$expand=changedTime'),
      words: (vault) => [vault.name, vault.location, groupOf(vault)].join(' '),
      tags: (vault) => vault.tags,
      empty: 'There are no vaults that you have permission to view.\nIf you may use the contents of a vault, choose Open by name.',
      columns: {
        Name: ({ name }) => link(name, `#/vaults/${name}/secrets`),
        'Home region': (vault) => vault.location,
        'Resource group': groupOf,
        Tags: (vault) => tagList(vault.tags),
        Updated: (vault) => time(vault.changedTime),
      },
    }),
  ];
}

// ---- a single vault

function edit(vault) {
  const { name, tags, properties } = vault;
  ask({
    title: `Edit ${name}`,
    fields: [tagFields(tags), !properties.enablePurgeProtection && checkbox('Purge protection (cannot be turned off)', 'protected')],
    submit: 'Save',
    async work(data) {
      await changeVault(vault, (each) => each.tags, 'PATCH', '',
        { tags: tagsOf(data), properties: { enablePurgeProtection: data.has('protected') || undefined } });
      done(`Saved ${name}.`);
    },
  });
}

function remove(vault) {
  const { name, properties } = vault;
  ask({
    title: `Delete ${name}`,
    text: `All secrets, keys and certificates in this vault become unusable. The vault can be recovered for ${properties.softDeleteRetentionInDays} days.`,
    submit: 'Delete',
    tone: 'primary danger',
    work: (_, finish) => changeVault(vault, () => null, 'DELETE', '').then(() => finish(`Deleted ${name}.`, '#/vaults')),
  });
}

function firewallOf({ publicNetworkAccess, networkAcls: { defaultAction, ipRules } }) {
  if (/^disabled$/i.test(publicNetworkAccess)) return 'Refuses every address';
  if (!/^deny$/i.test(defaultAction)) return 'Off';
  return ipRules.length ? `Admits only ${ipRules.map((rule) => rule.value).join(', ')}` : 'Refuses every address';
}

function sizeOf(bytes) {
  if (!bytes) return 'Not known yet';
  return bytes < 2 ** 20 ? `About ${Math.ceil(bytes / 2 ** 10)} KiB` : `About ${Math.round(bytes / 2 ** 20)} MiB`;
}

function scheduleOf({ everySeconds, keep }) {
  const [unit, seconds] = [['day', 86_400], ['hour', 3600], ['minute', 60], ['second', 1]]
    .find(([, length]) => everySeconds % length === 0);
  const every = count(everySeconds / seconds, unit).replace(/^1 /, '');
  return `Every ${every}, keeping ${keep ? `the newest ${keep}` : 'all'}`;
}

function backupFacts({ lastBackup, backupSchedule: schedule }) {
  const isLate = Date.parse(schedule?.next) + BACKUP_LATE_MS < Date.now();
  return {
    'Last backup': time(lastBackup) ?? ['None', remark('Cluster backups and the archive are not counted here.')],
    'Backup schedule': schedule ? scheduleOf(schedule) : 'None',
    'Backup failure': schedule?.failed && [badge('Failed', 'bad'), ' ', time(schedule.failed), remark(schedule.failure)],
    'Next backup': schedule?.next && [time(schedule.next), ' ', isLate && badge('Overdue', 'warn')],
  };
}

function mirrorState({ mirrorConnected, mirrorLagEntries: lag }) {
  const behind = lag > 0 && badge(`${count(lag, 'entry', 'entries')} behind`, 'warn');
  if (mirrorConnected === false) return [badge('Not connected', 'bad'), ' ', behind];
  return behind || (mirrorConnected && badge('Up to date', 'good')); // A node of release 0.19 does not report the connection.
}

export async function overviewPage(name) {
  const vault = await findVault(name);
  const placement = await management.get(`${vault.id}/placement`);
  const { home, mirror, leader, leaderRegion, sizeBytes } = placement;
  return [
    heading('h2', 'Overview', refreshButton(), button('Edit', () => edit(vault)), button('Delete', () => remove(vault), { tone: 'danger' })),
    facts({
      Address: code(vault.properties.vaultUri),
      'Home region': home,
      'Mirror region': mirror ? [mirror, ' ', leaderRegion !== mirror && mirrorState(placement)] : 'None',
      'Served by': [`${leader ?? 'A node'} in ${leaderRegion} `, leaderRegion !== home && badge('Failed over', 'warn')],
      Size: sizeOf(sizeBytes),
      ...backupFacts(placement),
      Retention: `${vault.properties.softDeleteRetentionInDays} days`,
      'Purge protection': vault.properties.enablePurgeProtection ? 'On' : 'Off',
      'Access by': vault.properties.enableRbacAuthorization ? 'Roles' : 'Access policies',
      Firewall: firewallOf(vault.properties),
      Subscription: code(vault.id.split('/')[2]),
      'Resource group': groupOf(vault),
      Created: time(vault.systemData.createdAt),
      Tags: tagList(vault.tags),
    }),
  ];
}

// ---- deleted vaults

function deletedButtons({ id, name: about, properties: { vaultId, location, deletionDate, purgeProtectionEnabled } }) {
  async function recover() {
    await management.call('PUT', vaultId, { location, properties: { ...required(), createMode: 'recover' } })
      .catch(ifLacking(whoami().id, 'Key Vault Contributor', vaultId));
    done(`Recovered ${about}.`);
  }
  async function purge() {
    if ((await management.get(id)).properties.deletionDate !== deletionDate) throw changedError('The deleted vault');
    await management.call('POST', `${id}/purge`)
      .catch(ifLacking(whoami().id, 'Key Vault Purge Operator', vaultId.split('/', 3).join('/')));
    done(`Purged ${about}.`);
  }
  return actions(button('Recover', recover, { about }), purgeProtectionEnabled
    ? badge('Purge protection')
    : button('Purge', () => askToPurge('vault', about, purge), { about, tone: 'danger' }));
}

export async function deletedVaultsPage() {
  return [
    heading('h1', 'Deleted vaults', refreshButton()),
    await listing({
      label: 'Deleted vaults',
      pages: inAllSubscriptions(`${PROVIDER}/deletedVaults`),
      words: (vault) => vault.name,
      empty: 'There are no deleted vaults that you have permission to view.',
      columns: {
        Name: (vault) => vault.name,
        'Home region': (vault) => vault.properties.location,
        Deleted: (vault) => time(vault.properties.deletionDate),
        'Purge date': (vault) => time(vault.properties.scheduledPurgeDate),
        Actions: deletedButtons,
      },
    }),
  ];
}
