// A vault's Deleted page, which recovers and purges secrets, keys and certificates.
import { changedError, isSame, vaultHost } from './api.js';
import { ask, askToPurge, checkbox, dialog } from './dialog.js';
import {
  actions, announce, badge, button, count, done, fill, h, heading, listing, notice, quiet,
  refreshButton, table, tagList, time, watchPage,
} from './dom.js';
import { KINDS } from './kinds.js';
import { nameOf, searchable } from './objects.js';

const CALLS_AT_ONCE = 4;
const NO_ANSWER = [0, 503, 504]; // after these statuses, the write may have been applied
// The results of a recovery with their tones, in the order in which they are listed.
const RESULTS = { Failed: 'bad', Unknown: 'warn', 'Not tried': 'warn', Recovered: 'good' };

function deletedButtons(vault, kind, item) {
  const about = nameOf(item);
  const path = `/deleted${kind.path}/${about}`;
  const recover = () =>
    vaultHost(vault).call('POST', `${path}/recover`).then(() => done(`Recovered ${about}.`));
  // The name may belong to another deletion by now. A list needs no permission to read the object.
  async function purge() {
    const now = await vaultHost(vault).all(`/deleted${kind.path}?$search=${about}`);
    if (!now.some((each) => isSame(each, item))) throw changedError(`The deleted ${kind.one}`);
    await vaultHost(vault).call('DELETE', path);
    done(`Purged ${about}.`);
  }
  if (item.managed) return actions(quiet('Recovered or purged with its certificate'));
  const purgeable = item.attributes.recoveryLevel.includes('Purgeable');
  return actions(button('Recover', recover, { about }), purgeable
    ? button('Purge', () => askToPurge(kind.one, about, purge), { about, tone: 'danger' })
    : badge('Purge protection'));
}

// Returns a result for each name. Stops when the session ends or the cluster does not answer.
async function recoverAll(vault, kind, names, progress) {
  const rows = names.map((name) => ({ name, result: 'Not tried' }));
  let next = 0;
  let stopped = false;
  async function work() {
    while (!stopped && next < rows.length) {
      const row = rows[next++];
      fill(progress, `Recovering ${next} of ${rows.length}`);
      try {
        await vaultHost(vault).call('POST', `/deleted${kind.path}/${row.name}/recover`);
        row.result = 'Recovered';
      } catch (error) {
        row.result = NO_ANSWER.includes(error.status) ? 'Unknown' : 'Failed';
        [, row.reason, row.advice] = error.message.match(/([^\r\n]*)\s*(.*)/s);
        stopped ||= row.result === 'Unknown' || error.status === 401;
      }
    }
  }
  await Promise.all(Array.from({ length: CALLS_AT_ONCE }, work));
  return Object.keys(RESULTS).flatMap((result) => rows.filter((row) => row.result === result));
}

const scrolling = (label, content) =>
  h('div', { class: 'scrolling', role: 'group', 'aria-label': label, tabindex: 0 }, content);

function showResults(summary, rows) {
  const advice = new Set(rows.map((row) => row.advice).filter(Boolean));
  const columns = {
    Name: (row) => row.name,
    Result: ({ result, reason }) => [badge(result, RESULTS[result]), reason && [' ', reason]],
  };
  const shown = dialog(summary, scrolling('Results', table('Results', columns, rows)),
    [...advice].map((text) => notice(text, 'bad')),
    actions(button('Close', () => shown.close(), { tone: 'primary' })));
  shown.addEventListener('close', () => done());
}

function askToRecover(vault, kind, names) {
  if (names.length === 0) throw new Error(`Select the ${kind.path} to recover first.`);
  const stillHere = watchPage();
  const progress = quiet();
  const total = count(names.length, kind.one);
  ask({
    title: `Recover ${total}`,
    fields: [scrolling('Names', names.map((name) => h('div', {}, name))), progress],
    submit: 'Recover',
    async work() {
      const rows = await recoverAll(vault, kind, names, progress);
      const recovered = rows.filter((row) => row.result === 'Recovered').length;
      const summary = `Recovered ${recovered.toLocaleString('en')} of ${total}`;
      if (stillHere()) showResults(summary, rows);
      else announce(`${summary}.`, recovered < rows.length ? 'bad' : '');
    },
  });
}

// Returns the list of one kind. The selection is kept when the filter changes.
async function deletedList(vault, kind) {
  const label = `Deleted ${kind.path}`;
  const about = kind.path;
  const selected = new Set();
  const status = h('span', { class: 'quiet', role: 'status' });
  function select(names, on) {
    announce(); // clears the error about an empty selection
    for (const name of names) selected[on ? 'add' : 'delete'](name);
    for (const box of list.querySelectorAll('td input')) box.checked = selected.has(box.name);
    fill(status, selected.size > 0 && `${selected.size} selected`);
  }
  const choice = (name) => checkbox(name, name,
    { checked: selected.has(name), change: ({ target }) => select([name], target.checked) });
  function tools(shown) {
    const names = shown.filter((item) => !item.managed).map(nameOf);
    return names.length + selected.size > 0 && actions(
      button('Recover selected', () => askToRecover(vault, kind, [...selected].sort()), { about }),
      button('Select all shown', () => select(names, true), { about }),
      button('Clear selection', () => select([...selected], false), { about: `of ${about}` }),
      status);
  }
  const list = await listing({
    label,
    ...searchable(vault, `/deleted${kind.path}`),
    tools,
    empty: `No deleted ${kind.path}.`,
    columns: {
      Name: (item) => (item.managed ? nameOf(item) : choice(nameOf(item))),
      Tags: (item) => tagList(item.tags),
      Deleted: (item) => time(item.deletedDate),
      'Purge date': (item) => time(item.scheduledPurgeDate),
      Actions: (item) => deletedButtons(vault, kind, item),
    },
  });
  return [heading('h2', label, kind === KINDS[0] && refreshButton()), list];
}

export const deletedObjectsPage = (vault) =>
  Promise.all(KINDS.map((kind) => deletedList(vault, kind)));
