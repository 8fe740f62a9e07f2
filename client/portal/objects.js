// Pages of secrets, keys and certificates: lists, versions and backups.
import {
  OBJECT_NAME, changedError, checkName, escapePath, ifChanged, ifForbidden, isSame, lastPart, vaultHost,
} from './api.js';
import { ask, changesOf, checkbox, consentField, dialog, input, tagFields, tagsOf, timeField, timeOf } from './dialog.js';
import {
  actions, badge, button, code, done, facts, fill, h, heading, link, listing, notice, refreshButton,
  remark, tagList, time, watchPage,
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

// A certificate ends with the first one in its chain. Only the list of objects has that time.
const endOf = ({ attributes: { exp, chainExp } }) => chainExp ?? exp;

function state(kind, version) {
  const { enabled, nbf } = version.attributes;
  const now = Date.now() / 1000;
  if (kind.pending?.(version)) return badge('Pending', 'warn');
  if (!enabled) return badge('Disabled');
  if (endOf(version) <= now) return badge('Expired', 'warn');
  return nbf > now ? badge('Not yet valid', 'warn') : badge('Enabled', 'good');
}

const datesOf = ({ attributes: { nbf, exp, chainExp } }) => ({
  'Valid from': time(nbf, 'long'),
  Expires: chainExp ? [time(chainExp, 'long'), remark(['Its chain ends before the certificate, which is valid until ', time(exp, 'long'), '.'])]
    : time(exp, 'long') ?? 'Never',
});

// Returns the options of listing() that read and search the objects at `path`.
export const searchable = (vault, path, query = {}) => ({
  pages: vaultHost(vault).pages(`${path}?${new URLSearchParams(query)}`),
  words: nameOf,
  tags: (item) => item.tags,
  search(terms) {
    // The server looks for each word in a tag's name or value, so it gets the two separately. It
    // also gets only as much of a long filter as it accepts. The list applies the whole filter.
    const words = terms.flatMap((term) => term.split(':')).filter(Boolean);
    const text = [...words.slice(0, SEARCH_WORDS_MAX).join(' ')].slice(0, SEARCH_CHARACTERS_MAX);
    return vaultHost(vault).pages(`${path}?${new URLSearchParams({ ...query, $search: text.join('') })}`);
  },
});

// ---- creating objects and versions

function ignoreIfUnreadable(error) {
  if (error.status !== 403 && error.status !== 404) throw error;
}

// Returns the settings that a new version starts from, or undefined if there are none or the user may not read them.
const settingsOf = (vault, kind, name) => kind.settings?.(vault, name).catch(ignoreIfUnreadable);

async function newestOf(vault, kind, name) {
  const { value: page } = await newestFirst(vaultHost(vault), `/${kind.path}/${name}/versions`).next();
  return page.value[0];
}

// Fails if the version or the settings from which a form for a new version started have changed.
async function checkCurrent(vault, kind, current, settings) {
  const stateOf = ({ attributes: { enabled, nbf, exp }, ...version }) => [idOf(version), version.tags, version.contentType, enabled, nbf, exp];
  const now = await newestOf(vault, kind, nameOf(current));
  if (!now || !isSame(stateOf(now), stateOf(current)) || !isSame(await settingsOf(vault, kind, nameOf(current)), settings)) {
    throw changedError(`The ${kind.one}`);
  }
}

// Returns the members that a new version takes from the current one, which may be undefined.
function inherited(kind, current, settings) {
  const { enabled = true, nbf, exp } = (current && !kind.pending?.(current) && current.attributes) || {};
  const tags = { ...current?.tags };
  // A certificate has its own dates, and a rotation policy gives a key without an expiry a later one.
  const dates = kind.can.editDates && { nbf, exp: settings?.lifetime ? undefined : exp };
  return { tags, contentType: current?.contentType, attributes: { enabled, ...dates } };
}

// kluis and az decode a secret as this tag says. Only the user knows whether it fits the new value,
// unless it is UTF-8, like all values that the portal sends.
const ENCODING = 'file-encoding';

function tagAndEncodingFields(kind, tags) {
  const { [ENCODING]: encoding, ...others } = tags;
  if (kind.one !== 'secret' || !encoding || encoding === 'utf-8') return tagFields(tags);
  return [checkbox(`The new value has the same encoding, ${encoding}`, 'encoding', { value: encoding }), tagFields(others)];
}

// Returns the fields that all kinds have. `start` is the result of inherited().
const commonFields = (kind, { tags, attributes: { enabled, nbf, exp } }, settings) => [
  nbf && timeField('Valid from', 'nbf', nbf),
  kind.can.editDates && timeField('Expires', 'exp', exp),
  settings?.lifetime && notice(`Without a date, the rotation policy lets the new version expire after ${settings.lifetime}.`),
  exp && settings?.lifetime === null && notice('This is the expiry of the current version, because reading the rotation policy ' +
    'needs the permission getrotationpolicy. Clear it to use the policy’s expiry, if it has one.', 'warn'),
  !enabled && checkbox('Enable the new version, although the current one is disabled', 'enable'),
  tagAndEncodingFields(kind, tags),
];

function attributesOf(data, before) {
  const [nbf, exp] = [['Valid from', 'nbf'], ['Expires', 'exp']]
    .map(([label, name]) => (data.has(name) ? timeOf(data, label, name, before[name]) : before[name]));
  if (exp && exp <= Date.now() / 1000) throw new Error('Expires: this time has passed. Choose a later one, or clear the field.');
  if (nbf && exp && exp <= nbf) throw new Error('Expires: the time must be after “Valid from”.');
  return { enabled: before.enabled || data.has('enable'), nbf, exp };
}

const describe = (kind, { tags, contentType, attributes: { nbf, exp } }, settings) => ({
  ...(settings && kind.describe(settings)),
  'Content type': contentType,
  'Valid from': time(nbf, 'long')?.textContent,
  Expires: time(exp, 'long')?.textContent,
  ...Object.fromEntries(Object.entries(tags).map(([name, value]) => [`Tag ${name}`, `“${value}”`])),
});

// Adds a version, after consent() if that replaces any property. `opened` holds the current version
// and its settings as the form has shown them, and is undefined in the form for a new object.
async function addVersion(vault, kind, way, opened, data, consent) {
  const name = opened ? nameOf(opened.current) : data.get('name');
  const path = `/${kind.path}/${name}`;
  const current = opened?.current ?? await newestOf(vault, kind, name).catch(ifForbidden(null)); // null means unknown
  if (!opened && !current && escapePath(path) !== path) {
    throw new Error(`Name: Azure’s clients cannot read a certificate that is named “${name}”. Choose another name.`);
  }
  if (current?.managed) throw new Error(`Name: this ${kind.one} belongs to the certificate “${name}”. Choose another name.`);
  const settings = opened ? opened.settings : current === undefined ? undefined : await settingsOf(vault, kind, name);
  const start = inherited(kind, current, settings);
  const request = await way.request(data, current, settings);
  const tags = { ...(data.has('encoding') && { [ENCODING]: data.get('encoding') }), ...tagsOf(data) };
  const body = { ...request.body, tags, attributes: attributesOf(data, start.attributes) };
  const changes = changesOf(describe(kind, start, settings), describe(kind, body, settings && request.settings));
  changes.push(...(request.changes ?? []));
  if (current && kind.settings && !settings && (request.settings || request.end === '/import')) {
    changes.push('Settings that you may not read are replaced.');
  }
  if (opened) await checkCurrent(vault, kind, current, settings);
  if (current === null) {
    consent(data, `You may not list ${kind.path}. If “${name}” exists, it gets a new version without its dates, tags and settings.`, changes);
  } else if (current && !opened) {
    const disabled = start.attributes.enabled ? '' : ', disabled like the current one';
    consent(data, `“${name}” exists, so this adds a new version${disabled}. To start from version ${shortVersion(current)}, open the ${kind.one} instead.`, changes);
  } else if (changes.length > 0) {
    consent(data, 'The new version differs from the current one.', changes);
  }
  try {
    await vaultHost(vault).call(request.method, path + request.end, body, request.headers);
  } catch (error) {
    // Another client has taken the name since the check, so ask as for any name that exists.
    const isTaken = error.status === 412 && !current && await newestOf(vault, kind, name);
    return isTaken ? addVersion(vault, kind, way, opened, data, consent) : ifChanged(`The ${kind.one}`)(error);
  }
  return name;
}

// Returns the buttons that create a version. `current` is the latest version, or undefined for a new object.
function makeButtons(vault, kind, current) {
  return Object.entries(kind.ways).map(([verb, way], i) => {
    const title = `${verb} ${current ? 'version' : kind.one}`;
    async function open() {
      const stillHere = watchPage();
      const settings = current && await settingsOf(vault, kind, nameOf(current));
      const consent = consentField();
      async function work(data, finish) {
        const name = await addVersion(vault, kind, way, current && { current, settings }, data, consent.require);
        finish(`Saved ${name}.`, pageOf(vault, kind, name));
      }
      const fields = [
        !current && input('Name', 'name', { ...OBJECT_NAME, required: true }),
        way.fields(current, settings),
        commonFields(kind, inherited(kind, current, settings), settings),
        consent.field,
      ];
      if (stillHere()) ask({ title, fields, submit: verb, work });
    }
    return button(title, open, { tone: i === 0 && 'primary' });
  });
}

// ---- backups, in the same file format as the kluis and az commands use

function downloadBackup(vault, kind, name, current) {
  if (kind.pending?.(current)) throw new Error('This certificate has only a signing request, which a backup cannot hold. Back it up after the merge.');
  const consent = consentField('Download it without the request', 'Nothing has been downloaded yet.');
  ask({
    title: 'Download Backup',
    text: `The backup holds all versions of “${name}”, encrypted. It can be restored only into a vault of the same ` +
      'subscription and geography.',
    fields: consent.field,
    submit: 'Download',
    async work(data) {
      const file = `${vault}-${name}.${kind.one}backup`;
      const { value, requestLeftOut } = await vaultHost(vault).call('POST', `/${kind.path}/${name}/backup?details=true`);
      if (requestLeftOut) {
        consent.require(data, 'The backup lacks the signing request and its private key, so the signed certificate cannot be ' +
          'merged into a restored copy. Back up again after the merge.', []);
      }
      save(file, fromBase64(value));
      done(`Downloaded ${file}${requestLeftOut ? ', without the signing request' : ''}.`);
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
    // The server cannot order versions that were stored below feature level 3, so sort those by creation date here.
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

function versionButtons(vault, kind, version, current, details) {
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
    enabled && !kind.reveal.isAbsent?.(details) && button(`Show ${kind.reveal.name}`, () => reveal(vault, kind, version), { about }),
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
      ...searchable(vault, `/${kind.path}`, kind.query),
      empty: `This vault has no ${kind.path}.`,
      columns: {
        Name: (item) => [link(nameOf(item), pageOf(vault, kind, nameOf(item))), item.managed && [' ', badge('Certificate')]],
        State: (item) => state(kind, item),
        ...kind.columns,
        Tags: (item) => tagList(item.tags),
        Updated: (item) => time(item.attributes.updated),
        Expires: (item) => !kind.pending?.(item) && time(endOf(item)),
      },
    }),
  ];
}

// Gives the current version of a certificate, or of its key or secret, the end of its chain. A role
// for one object does not allow the list that has it.
async function addChainEnd(vault, kind, current) {
  const name = nameOf(current);
  for await (const page of vaultHost(vault).pages(`/${kind.path}?$search=${name}`)) {
    const found = page.value.find((each) => nameOf(each) === name);
    current.attributes.chainExp = found?.attributes.chainExp;
    if (found) return;
  }
}

// Builds an object's page. Opening it needs only the list of versions, and reads no secret value.
export async function objectPage(vault, kind, name) {
  const path = `/${kind.path}/${checkName(kind.one, name, OBJECT_NAME)}`;
  let current, details;
  async function* pages() {
    for await (const page of newestFirst(vaultHost(vault), `${path}/versions`)) {
      if (!current && (current = page.value[0])) {
        const hasChain = current.x5t || current.managed;
        [details] = await Promise.all([
          kind.details?.(vault, name, current), hasChain && addChainEnd(vault, kind, current).catch(ifForbidden())]);
      }
      yield page;
    }
  }
  const versions = await listing({
    label: 'Versions',
    pages: pages(),
    empty: `This vault has no ${kind.one} of this name.`,
    columns: {
      Version: (version) => [code(lastPart(idOf(version))), version === current && [' ', badge('Current')]],
      State: (version) => state(kind, version),
      Created: (version) => time(version.attributes.created, 'medium'),
      Actions: (version) => versionButtons(vault, kind, version, current, details),
    },
  });
  if (!current) return [heading('h2', name), versions];
  return [
    heading('h2', name, !current.managed && [
      makeButtons(vault, kind, current),
      button('Download Backup', () => downloadBackup(vault, kind, name, current)),
      button('Delete', () => remove(vault, kind, name, current), { tone: 'danger' }),
    ]),
    current.managed &&
      notice([`This ${kind.one} is managed by the certificate `, link(name, `#/vaults/${vault}/certificates/${name}`), '.']),
    facts({
      Identifier: code(vaultHost(vault).origin + escapePath(path)),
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
