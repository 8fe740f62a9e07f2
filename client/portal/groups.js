// The Groups page, which manages groups of principals and their members, and the lookup of principals by name.
import { graph, ifForbidden } from './api.js';
import { ask, group as fieldset, input } from './dialog.js';
import { actions, button, code, done, facts, heading, link, listing, notice, time } from './dom.js';

export const UUID = /^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$/i;

// Returns the object id for the name or id in the form's field "principal". `kinds` are the Graph collections to search.
export async function principalOf(data, kinds) {
  const name = data.get('principal').trim();
  if (UUID.test(name)) return name;
  const called = (kind) => graph.all(`/v1.0/${kind}?$filter=${encodeURIComponent(`displayName eq '${name.replaceAll("'", "''")}'`)}`);
  const found = (await Promise.all(kinds.map(called)).catch(ifForbidden()))?.flat();
  const what = kinds.includes('groups') ? 'user, group or service principal' : 'user or service principal';
  if (!found) throw new Error('Principal: you do not have permission to look up names. Enter the object id instead.');
  if (found.length === 0) throw new Error(`Principal: no ${what} is named ${name}.`);
  if (found.length > 1) throw new Error(`Principal: ${found.length} principals are named ${name}. Enter the object id instead.`);
  return found[0].id;
}

// ---- all groups

function createGroup() {
  ask({
    title: 'Create group',
    fields: [
      input('Name', 'displayName', { required: true }),
      input('Description', 'description'),
      fieldset('Only for an external group',
        input('Issuer', 'issuer', { hint: 'The name of a trusted issuer.' }),
        input('Claim value', 'claimValue', { hint: 'The value in the groups claim of its tokens.' })),
    ],
    submit: 'Create',
    async work(data, finish) {
      const made = await graph.call('POST', '/v1.0/groups', Object.fromEntries([...data].map(([name, value]) => [name, value.trim()])));
      finish(`Created the group ${made.displayName}.`, `#/groups/${made.id}`);
    },
  });
}

export async function groupsPage() {
  return [
    heading('h1', 'Groups', button('Create group', createGroup, { tone: 'primary' })),
    await listing({
      label: 'Groups',
      pages: graph.pages('/v1.0/groups'),
      columns: {
        Name: (group) => link(group.displayName, `#/groups/${group.id}`),
        Members: (group) => (group.issuer ? `From the issuer ${group.issuer}` : 'Local'),
        Description: (group) => group.description,
      },
      words: (group) => `${group.displayName} ${group.description ?? ''}`,
      empty: 'There are no groups.',
    }),
  ];
}

// ---- one group

function addMember(path) {
  ask({
    title: 'Add member',
    fields: input('Principal', 'principal', { required: true, hint: 'The name or object id of a user or service.' }),
    submit: 'Add',
    async work(data) {
      const id = await principalOf(data, ['users', 'servicePrincipals']);
      await graph.call('POST', `${path}/members/$ref`, { '@odata.id': `${graph.origin}/v1.0/directoryObjects/${id}` });
      done('Added the member.');
    },
  });
}

function removeMember(path, member) {
  ask({
    title: `Remove ${member.displayName}`,
    text: 'The member loses the permissions of this group from its next request on.',
    submit: 'Remove',
    tone: 'primary danger',
    work: () => graph.call('DELETE', `${path}/members/${member.id}/$ref`).then(() => done(`Removed ${member.displayName}.`)),
  });
}

function deleteGroup(path, group) {
  ask({
    title: `Delete ${group.displayName}`,
    text: 'This deletes the group and its role assignments. It cannot be undone.',
    submit: 'Delete',
    tone: 'primary danger',
    work: (data, finish) => graph.call('DELETE', path).then(() => finish(`Deleted the group ${group.displayName}.`, '#/groups')),
  });
}

const members = (path) => listing({
  label: 'Members',
  pages: graph.pages(`${path}/members`),
  columns: {
    Name: (member) => member.displayName,
    Kind: (member) => (member.appId ? 'Service principal' : 'User'),
    Actions: (member) => actions(button('Remove', () => removeMember(path, member), { about: member.displayName, tone: 'danger' })),
  },
  words: (member) => member.displayName,
  empty: 'This group has no members.',
});

export async function groupPage(id) {
  if (!UUID.test(id)) throw new Error('The address must end with the object id of a group.');
  const path = `/v1.0/groups/${id}`;
  const group = await graph.get(path);
  return [
    heading('h1', group.displayName, button('Delete', () => deleteGroup(path, group), { tone: 'danger' })),
    facts({
      'Object id': code(group.id),
      Description: group.description,
      Issuer: group.issuer,
      'Claim value': group.claimValue && code(group.claimValue),
      Created: time(group.createdDateTime),
    }),
    heading('h2', 'Members', !group.issuer && button('Add member', () => addMember(path), { tone: 'primary' })),
    group.issuer ? notice('The issuer decides at each login who is a member of this group.') : await members(path),
  ];
}
