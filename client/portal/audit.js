// A vault's Audit page, which lists its audit records from all nodes.
import { vaultHost } from './api.js';
import { ask, input, timeField, timeOf } from './dialog.js';
import {
  badge, button, done, facts, h, heading, keptFilter, listing, notice, refreshButton, time,
} from './dom.js';

// The properties that $filter can compare with a text, each with its label and hint.
const PROPERTIES = {
  object: ['Object', 'A name such as db, or secret/db for one kind of object.'],
  principal: ['Principal', 'A name, object id or client id.'],
  operation: ['Operation', 'For example SecretGet. Separate several with commas.'],
  status: ['Result', 'For example OK or FORBIDDEN, or Failed for every result but OK.'],
};

// Returns the fields of a record that have no column, as lines of "name: value".
function details({ principalId, appId, vaultId, details: rest }) {
  const ids = { 'caller ID': principalId, 'client ID': appId, 'vault ID': vaultId };
  return Object.entries({ ...rest, ...ids })
    .filter(([, value]) => value)
    .map(([name, value]) => `${name}: ${value}`);
}

// Long IDs would squeeze the other columns, so they are shown on request.
const disclosure = (lines) => lines.length > 0
  && h('details', {}, h('summary', {}, 'Show'), lines.map((line) => h('div', {}, h('small', {}, line))));

function pathOf({ from, until, ...texts } = {}) {
  const $filter = [
    ...Object.entries(texts).map(([name, text]) => `${name} eq '${text.replaceAll("'", "''")}'`),
    from && `time ge ${new Date(from * 1000).toISOString()}`,
    until && `time le ${new Date(until * 1000 + 999).toISOString()}`,
  ].filter(Boolean).join(' and ');
  return $filter ? `/auditrecords?${new URLSearchParams({ $filter })}` : '/auditrecords';
}

function askToSearch(vault, kept) {
  const before = kept.query ?? {};
  ask({
    title: 'Search audit records',
    text: 'A record must match every field that you fill in.',
    fields: [
      Object.entries(PROPERTIES).map(([name, [label, hint]]) =>
        input(label, name, { hint, value: before[name] })),
      timeField('Since', 'from', before.from),
      timeField('Until', 'until', before.until),
    ],
    submit: 'Search',
    async work(data) {
      const from = timeOf(data, 'Since', 'from', before.from);
      const until = timeOf(data, 'Until', 'until', before.until);
      if (from > Date.now() / 1000) throw new Error('Since: the time must not be in the future.');
      if (until && until < from) throw new Error('Until: the time must not be before “Since”.');
      data.set('operation', data.get('operation').match(/[^\s,]+/g)?.join(',') ?? '');
      const given = Object.keys(PROPERTIES).map((name) => [name, data.get(name).trim()])
        .concat(Object.entries({ from, until })).filter(([, value]) => value);
      const query = given.length > 0 ? Object.fromEntries(given) : undefined;
      await vaultHost(vault).get(pathOf(query)); // shows a refusal while the form is still open
      kept.query = query;
      done();
    },
  });
}

const summaryOf = ({ from, until, ...texts }) => facts({
  ...Object.fromEntries(Object.entries(texts).map(([name, text]) => [PROPERTIES[name][0], text])),
  Since: time(from, 'long'),
  Until: time(until, 'long'),
});

const gapOf = ({ node, reason, from, until }) => [
  `Records of ${node} are missing`,
  from && [' from ', time(from, 'long')],
  until ? [from ? ' until ' : ' before ', time(until, 'long')] : from && ' until now',
  `: ${reason}.`,
];

export async function auditPage(vault) {
  const kept = keptFilter('Audit search');
  const { query } = kept;
  const gaps = h('div', { role: 'status' });
  function warn(text) {
    const warning = notice(text, 'warn');
    if (![...gaps.children].some((shown) => shown.isEqualNode(warning))) gaps.append(warning);
  }
  async function* pages() {
    for await (const page of vaultHost(vault).pages(pathOf(query))) {
      page.missing.map(gapOf).forEach(warn);
      yield page;
    }
  }
  function clear() {
    delete kept.query;
    done();
  }
  return [
    heading('h2', 'Audit', button('Search', () => askToSearch(vault, kept), { tone: 'primary' }),
      query && button('Clear search', clear), refreshButton()),
    query && summaryOf(query),
    gaps,
    await listing({
      label: 'Audit records',
      pages: pages(),
      words: (record) =>
        [...Object.values({ ...record, details: '' }), ...details(record)].join(' '),
      empty: query ? 'No audit record matches.' : 'There are no audit records for this vault.',
      columns: {
        Time: (record) => time(record.time, 'medium'),
        Operation: (record) => record.operation,
        Object: (record) => record.object,
        Principal: (record) => record.principal,
        Result: ({ status }) => badge(status, status === 'OK' ? 'good' : 'warn'),
        From: (record) => record.address,
        Node: (record) => record.node,
        Details: (record) => disclosure(details(record)),
      },
    }),
  ];
}
