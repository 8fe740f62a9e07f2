// Pages of secrets, keys and certificates: lists, versions and backups.
import { OBJECT_NAME, changedError, checkName, ifChanged, ifMatch, isSame, lastPart, vaultHost } from './api.js';
import { ask, dialog, input, tagFields, tagsOf, timeField, timeOf } from './dialog.js';
import {
  actions, badge, button, code, done, facts, fill, h, heading, link, listing, notice, refreshButton,
  tagList, time, watchPage,
} from './dom.js';
import { fromBase64, readBytes, save, toBase64url } from './files.js';

const BLOB_MAX = 64 << 20;
const SHOWN_S = 30;
const SEARCH_WORDS_MAX = 8;
const SEARCH_CHARACTERS_MAX = 256;

const idOf = (item) => item.id ?? item.kid ?? item.key.kid;
const pathOf = (item) => new URL(idOf(item)).pathname;
export const nameOf = (item) => pathOf(item).split('/')[2];
const shortVersion = (item) => lastPart(idOf(item)).slice(0, 8);
const pageOf = (vault, kind, ...name) => ['#/vaults', vault, kind.path, ...name].join('/');

function state({ attributes: { enabled, nbf, exp } }) {
  const now = Date.now() / 1000;
  if (!enabled) return badge('Disabled');
  if (exp <= now) return badge('Expired', 'warn');
  return nbf > now ? badge('Not yet valid', 'warn') : badge('Enabled', 'good');
}

const datesOf = ({ attributes: { nbf, exp } }) =>
  ({ 'Valid from': time(nbf, 'long'), Expires: time(exp, 'long') ?? 'Never' });

// Returns the options of listing() that read and search the objects at `path`.
export const searchable = (vault, path) => ({
  pages: vaultHost(vault).pages(path),
  words: nameOf,
  tags: (item) => item.tags,
  search(terms) {
    // The server looks for each word in a tag's name or value, so it gets the two separately. It
    // also gets only as much of a long filter as it accepts. The list applies the whole filter.
    const words = terms.flatMap((term) => term.split(':')).filter(Boolean);
    const text = [...words.slice(0, SEARCH_WORDS_MAX).join(' ')].slice(0, SEARCH_CHARACTERS_MAX);
    return vaultHost(vault).pages(`${path}?${new URLSearchParams({ $search: text.join('') })}`);
  },
});

// ---- creating objects and versions

function ignoreIfUnreadable(error) {
  if (error.status !== 403 && error.status !== 404) throw error;
}

// Returns the settings that a new version starts from, or undefined if there are none or the user may not read them.
const settingsOf = (way, vault, name) => way.settings?.(vault, name).catch(ignoreIfUnreadable);

// Describes what a form for a new object would take from an existing one with this name, if anything.
async function lossOf(way, vault, kind, name) {
  try {
    return way.settings && way.loses(await way.settings(vault, name));
  } catch (error) {
    if (error.status === 404) return false;
    if (error.status !== 403) throw error;
  }
  const versions = await vaultHost(vault).get(`/${kind.path}/${name}/versions?maxresults=1`).catch(ignoreIfUnreadable);
  return versions?.value.length > 0 && 'has settings that you may not read';
}

// Fails if the version or the settings from which a form for a new version started have changed.
async function checkCurrent(way, vault, kind, current, settings) {
  const name = nameOf(current);
  const { value: page } = await newestFirst(vaultHost(vault), `/${kind.path}/${name}/versions`).next();
  const stateOf = (version) => version && [idOf(version), version.tags, version.contentType, version.attributes.enabled];
  if (!isSame(stateOf(page.value[0]), stateOf(current)) || !isSame(await settingsOf(way, vault, name), settings)) {
    throw changedError(`The ${kind.one}`);
  }
}

// Returns the buttons that create a version. `current` is the latest version, or undefined for a new object.
function makeButtons(vault, kind, current) {
  const tags = { ...current?.tags };
  delete tags['file-encoding']; // this tag describes the old value, and kluis and az would decode the new one with it
  return Object.entries(kind.ways).map(([verb, way], i) => {
    const title = `${verb} ${current ? 'version' : kind.one}`;
    const warning = way.settings ? ', which does not inherit the current settings' : '';
    const hint = `${OBJECT_NAME.hint} If the name already exists, a new version is added${warning}.`;
    async function add(settings, data, finish) {
      const name = current ? nameOf(current) : data.get('name');
      const loss = !current && await lossOf(way, vault, kind, name);
      if (loss) {
        throw new Error(`Name: “${name}” exists and ${loss}, which this form would change. Open it and choose “${verb} version”.`);
      }
      const [method, end, body] = await way.request(data, settings);
      if (current) await checkCurrent(way, vault, kind, current, settings);
      const conditions = current && kind.can.setIf ? { 'If-Match': `"${lastPart(idOf(current))}"` } : ifMatch(settings);
      await vaultHost(vault).call(method, `/${kind.path}/${name}${end}`, { ...body, tags: tagsOf(data) }, conditions)
        .catch(ifChanged(`The ${kind.one}`));
      finish(`Saved ${name}.`, pageOf(vault, kind, name));
    }
    async function open() {
      const stillHere = watchPage();
      const settings = current && await settingsOf(way, vault, nameOf(current));
      const work = (data, finish) => add(settings, data, finish);
      const name = !current && input('Name', 'name', { ...OBJECT_NAME, hint, required: true });
      if (stillHere()) ask({ title, fields: [name, way.fields(current, settings), tagFields(tags)], submit: verb, work });
    }
    return button(title, open, { tone: i === 0 && 'primary' });
  });
}

// ---- backups, in the same file format as the kluis and az commands use

function downloadBackup(vault, kind, name) {
  ask({
    title: 'Download Backup',
    text: `The backup holds all versions of “${name}”, encrypted. It can be restored only into a vault of the same ` +
      'subscription and geography.',
    submit: 'Download',
    async work() {
      const file = `${vault}-${name}.${kind.one}backup`;
      save(file, fromBase64((await vaultHost(vault).call('POST', `/${kind.path}/${name}/backup`)).value));
      done(`Downloaded ${file}.`);
    },
  });
}

function restoreBackup(vault, kind) {
  ask({
    title: 'Restore Backup',
    text: `Restores a ${kind.one} with all its versions into ${vault}. Its name must not be in use in that vault.`,
    fields: input('File', 'file', { type: 'file', required: true }),
    submit: 'OK',
    async work(data) {
      const value = toBase64url(await readBytes(data.get('file'), BLOB_MAX));
      done(`Restored ${nameOf(await vaultHost(vault).call('POST', `/${kind.path}/restore`, { value }))}.`);
    },
  });
}

// ---- versions

async function* newestFirst(host, path) {
  const seen = new Set();
  try {
    for await (const page of host.pages(`${path}?$orderby=created desc`)) {
      for (const version of page.value) seen.add(idOf(version));
      yield page;
    }
  } catch (error) {
    if (error.status !== 501) throw error;
    // The server cannot order versions that early releases wrote, so sort those by creation date here.
    const rest = (await host.all(path)).filter((version) => !seen.has(idOf(version)));
    yield { value: rest.sort((a, b) => b.attributes.created - a.attributes.created) };
  }
}

async function reveal(vault, { reveal: what }, version) {
  const stillHere = watchPage();
  const text = what.text(await vaultHost(vault).get(pathOf(version)));
  if (!stillHere() || document.hidden) return; // the user has left the page or tab
  const note = h('p', { class: 'quiet', role: 'status' }, what.confidential && `The value is hidden again after ${SHOWN_S} seconds.`);
  const copy = () => navigator.clipboard.writeText(text).then(() => fill(note, 'Copied.'), (error) => fill(note, error.message));
  const hide = () => shown.close();
  const shown = dialog(`${nameOf(version)}, version ${shortVersion(version)}`, h('pre', { tabindex: 0 }, text), note,
    actions(button('Copy', copy), button('Hide', hide, { tone: 'primary' })));
  if (what.confidential) {
    const timer = setTimeout(hide, SHOWN_S * 1000);
    document.addEventListener('visibilitychange', hide);
    shown.addEventListener('close', () => {
      clearTimeout(timer);
      document.removeEventListener('visibilitychange', hide);
    });
  }
}

function explainRollback(error) {
  if (error.status === 412) {
    error.message = 'The secret has changed since this page was loaded, so nothing was written. ' +
      'Choose Cancel and Refresh, and check its versions.';
  } else if (error.code === 'NotFound') {
    error.message = 'The node runs a release that cannot roll back from the portal. ' +
      'Finish the upgrade, or use kluis secret rollback.';
  }
  throw error;
}

function rollBack(vault, version, current) {
  const { enabled, nbf, exp, created } = version.attributes;
  const target = `${nameOf(version)} to version ${shortVersion(version)}`;
  const now = Date.now() / 1000;
  if (!enabled) throw new Error('A disabled version cannot be read. Enable it, then roll back.');
  ask({
    title: `Roll back ${target}`,
    text: 'A new current version gets the value, content type, tags and dates of this version. ' +
      'All existing versions are kept.',
    fields: [
      facts({
        Created: time(created, 'long'),
        'Content type': version.contentType,
        ...datesOf(version),
        Tags: tagList(version.tags),
      }),
      exp <= now && notice('This version has expired, so the new one will be expired too.', 'warn'),
      nbf > now && notice('This version is not yet valid, and neither is the new one.', 'warn'),
      !current.attributes.enabled &&
        notice('The current version is disabled. The new one will be enabled.', 'warn'),
    ],
    submit: 'Roll back',
    async work() {
      const path = `${pathOf(version)}/rollback?ifVersion=${lastPart(idOf(current))}`;
      await vaultHost(vault).call('POST', path).catch(explainRollback);
      done(`Rolled back ${target}.`);
    },
  });
}

// Returns only the dates that the user changed, so that another client's change of the other stays.
function changedDates(data, before) {
  const nbf = timeOf(data, 'Valid from', 'nbf', before.nbf);
  const exp = timeOf(data, 'Expires', 'exp', before.exp);
  if (nbf && exp && exp <= nbf) throw new Error('Expires: the time must be after “Valid from”.');
  return { ...(nbf !== before.nbf && { nbf }), ...(exp !== before.exp && { exp }) };
}

function versionButtons(vault, kind, version, current) {
  const { enabled, nbf, exp } = version.attributes;
  const about = `version ${shortVersion(version)}`;
  async function change(body, news) {
    await vaultHost(vault).call('PATCH', pathOf(version), body).catch(ifChanged('The version'));
    done(`${news} ${about}.`);
  }
  const editTags = () => ask({
    title: `Tags of ${about}`,
    fields: tagFields(version.tags),
    submit: 'Save',
    work: (data) => change({ tags: tagsOf(data), previous: { tags: version.tags } }, 'Saved the tags of'),
  });
  const editDates = () => ask({
    title: `Dates of ${about}`,
    text: 'To remove a date, clear its field.',
    fields: [timeField('Valid from', 'nbf', nbf), timeField('Expires', 'exp', exp)],
    submit: 'Save',
    work: (data) => change({ attributes: changedDates(data, { nbf, exp }), previous: { nbf, exp } }, 'Saved the dates of'),
  });
  const toggle = () => change({ attributes: { enabled: !enabled } }, enabled ? 'Disabled' : 'Enabled');
  return actions(
    kind.can.rollBack && !version.managed && version !== current &&
      button('Roll back', () => rollBack(vault, version, current), { about: `to ${about}` }),
    enabled && button(`Show ${kind.reveal.name}`, () => reveal(vault, kind, version), { about }),
    !version.managed && [
      button('Edit tags', editTags, { about }),
      kind.can.editDates && button('Edit dates', editDates, { about }),
      button(enabled ? 'Disable' : 'Enable', toggle, { about }),
    ]);
}

function remove(vault, kind, name, current) {
  ask({
    title: `Delete ${name}`,
    text: `All versions of this ${kind.one} become unusable. It can be recovered for ${current.attributes.recoverableDays} days.`,
    submit: 'Delete',
    tone: 'primary danger',
    async work(_, finish) {
      await vaultHost(vault).call('DELETE', `/${kind.path}/${name}`);
      finish(`Deleted ${name}.`, pageOf(vault, kind));
    },
  });
}

// ---- pages

export async function objectsPage(vault, kind) {
  return [
    heading('h2', kind.title, makeButtons(vault, kind), button('Restore Backup', () => restoreBackup(vault, kind))),
    await listing({
      label: kind.title,
      ...searchable(vault, `/${kind.path}`),
      empty: `This vault has no ${kind.path}.`,
      columns: {
        Name: (item) => [link(nameOf(item), pageOf(vault, kind, nameOf(item))), item.managed && [' ', badge('Certificate')]],
        State: state,
        ...kind.columns,
        Tags: (item) => tagList(item.tags),
        Updated: (item) => time(item.attributes.updated),
        Expires: (item) => time(item.attributes.exp),
      },
    }),
  ];
}

// Builds an object's page. Opening it needs only the list of versions, and reads no secret value.
export async function objectPage(vault, kind, name) {
  const path = `/${kind.path}/${checkName(kind.one, name, OBJECT_NAME)}`;
  let current;
  async function* pages() {
    for await (const page of newestFirst(vaultHost(vault), `${path}/versions`)) {
      current ??= page.value[0];
      yield page;
    }
  }
  const versions = await listing({
    label: 'Versions',
    pages: pages(),
    empty: `This vault has no ${kind.one} of this name.`,
    columns: {
      Version: (version) => [code(lastPart(idOf(version))), version === current && [' ', badge('Current')]],
      State: (version) => (kind.pending?.(version) ? badge('Pending', 'warn') : state(version)),
      Created: (version) => time(version.attributes.created, 'medium'),
      Actions: (version) => versionButtons(vault, kind, version, current),
    },
  });
  if (!current) return [heading('h2', name), versions];
  const details = await kind.details?.(vault, name, current);
  return [
    heading('h2', name, !current.managed && [
      makeButtons(vault, kind, current),
      button('Download Backup', () => downloadBackup(vault, kind, name)),
      button('Delete', () => remove(vault, kind, name, current), { tone: 'danger' }),
    ]),
    current.managed &&
      notice([`This ${kind.one} is managed by the certificate `, link(name, `#/vaults/${vault}/certificates/${name}`), '.']),
    facts({
      Identifier: code(vaultHost(vault).origin + path),
      ...Object.fromEntries(Object.entries(kind.columns).map(([title, of]) => [title, of(current)])),
      ...kind.facts?.(current),
      ...details,
      ...(!kind.pending?.(current) && datesOf(current)), // A pending version has estimated dates.
      Updated: time(current.attributes.updated, 'long'),
      Tags: tagList(current.tags),
    }),
    heading('h3', 'Versions', refreshButton()),
    versions,
  ];
}
