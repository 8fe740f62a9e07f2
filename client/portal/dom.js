// Building blocks for pages. Strings always become text nodes; no part of the portal parses HTML.
import { IF_UNAVAILABLE } from './errors.js';

const ROWS = 100; // rows that a list shows at first and adds with each "Show more"
const PAGES_AT_ONCE = 40;
const FILTER_FROM = 10; // a list with at least this many items gets a filter box
const TYPING_MS = 250; // a search on the server waits for this pause between two keys
const NEWS_MS = 6000;
export const SLOW_MS = 5000; // after this wait, the user is told what may be wrong
export const SLOW = `There is no answer yet. ${IF_UNAVAILABLE}`;

export function fill(element, ...children) {
  element.replaceChildren(...children.flat(Infinity).filter((child) => child || child === 0));
  return element;
}

// Creates an element. An attribute whose value is a function becomes an event listener: { click() {} }.
export function h(tag, attributes, ...children) {
  const element = document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) {
    if (typeof value === 'function') element.addEventListener(name, value);
    else if (value != null && value !== false) element.setAttribute(name, value === true ? '' : value);
  }
  return fill(element, children);
}

export const link = (text, href) => h('a', { href }, text);
export const code = (text) => h('code', {}, text);
export const quiet = (text) => h('span', { class: 'quiet' }, text);
export const remark = (text) => h('div', { class: 'quiet' }, text);
export const badge = (text, tone = '') => h('span', { class: `badge ${tone}` }, text);
export const notice = (text, tone = '') => h('p', { class: `notice ${tone}` }, text);
export const failure = (error) => h('p', { class: 'notice bad', role: 'alert' }, error.message);
export const actions = (...buttons) => h('div', { class: 'actions' }, buttons);
export const count = (n, one, many = `${one}s`) => `${n.toLocaleString('en')} ${n === 1 ? one : many}`;

export const heading = (tag, title, ...buttons) =>
  h('div', { class: 'heading' }, h(tag, { tabindex: -1 }, title), actions(buttons));

export const tabs = (label, current, entries) =>
  h('nav', { 'aria-label': label },
    entries.map(([text, href]) => h('a', { href, 'aria-current': href === current && 'page' }, text)));

export const facts = (entries) =>
  h('dl', {}, Object.entries(entries).map(([name, value]) => value && [h('dt', {}, name), h('dd', {}, value)]));

export function tagList(tags) {
  const items = Object.entries(tags ?? {}).map(([name, value]) => h('li', {}, h('bdi', {}, name), ': ', h('bdi', {}, value)));
  return items.length > 0 && h('ul', { class: 'tags' }, items);
}

// Returns a <time> element for Unix seconds or an ISO 8601 string, in the user's time zone.
export function time(when, timeStyle = 'short') {
  if (!when) return null;
  const date = new Date(typeof when === 'number' ? when * 1000 : when);
  if (Number.isNaN(date.getTime())) return String(when);
  const utc = date.toISOString();
  return h('time', { datetime: utc, title: utc }, date.toLocaleString(undefined, { dateStyle: 'medium', timeStyle }));
}

// ---- progress and status messages

let working = 0;
let newsTimer;

export async function withProgress(work) {
  const [bar, slow] = ['loading', 'slow'].map((id) => document.getElementById(id));
  const timer = setTimeout(() => (fill(slow, SLOW).hidden = false), SLOW_MS);
  working++;
  bar.hidden = false;
  try {
    return await work();
  } finally {
    clearTimeout(timer);
    bar.hidden = --working === 0;
    slow.hidden ||= bar.hidden;
  }
}

// Shows a status message. An error stays until it is closed, or until the next message or page; other messages time out.
export function announce(text, tone = '') {
  function close() {
    announce();
    document.querySelector('h1').focus({ preventScroll: true });
  }
  const news = fill(document.getElementById('news'), text && [h('span', {}, text), button('Close', close, { about: 'the message' })]);
  news.className = tone;
  clearTimeout(newsTimer);
  if (!tone) newsTimer = setTimeout(() => fill(news), NEWS_MS);
}

// Returns a function that reports whether the user is still on the current page.
export function watchPage() {
  const title = document.querySelector('h1');
  return () => title.isConnected && !title.closest('[inert]');
}

// Renders the current page again, or navigates to `hash`, and shows `news` as a status message.
export function done(news, hash = location.hash) {
  if (hash !== location.hash) history.pushState(null, '', hash);
  dispatchEvent(new CustomEvent('changed', { detail: news }));
}

// Returns a button that runs `work`. `about` names the button's table row for screen readers.
export function button(text, work, { tone, about } = {}) {
  async function click({ currentTarget: self }) {
    if (self.ariaDisabled) return;
    self.ariaDisabled = 'true'; // the `disabled` attribute would remove the keyboard focus
    await withProgress(work).catch((error) => announce(error.message, 'bad'));
    self.ariaDisabled = null;
  }
  return h('button', { type: 'button', class: tone, 'aria-label': about && `${text} ${about}`, click }, text);
}

export const refreshButton = () => button('Refresh', () => done());

// ---- tables

// columns: { Title: (item) => content }. On a narrow screen each row is a card, and data-title labels its cells.
export function table(label, columns, items) {
  const titles = Object.keys(columns);
  const row = (item) => h('tr', {}, titles.map((title) => h('td', { 'data-title': title }, columns[title](item))));
  return h('table', { 'aria-label': label },
    h('thead', {}, h('tr', {}, titles.map((title) => h('th', { scope: 'col', 'data-title': title }, title)))),
    h('tbody', {}, items.map(row)));
}

export const nothing = (text) => h('p', { class: 'nothing' }, text);

// Removes differences of case. Like the server, it unites both forms of sigma, and İ with i.
const fold = (text) => text.toLowerCase().replaceAll('ς', 'σ').replaceAll('\u0307', '');

// Gives the spellings of a tag one form: "team: shop" and "team=shop" both become "team:shop".
const joinTags = (text) => text.replace(/\s*:\s*|\s+=\s+|=/g, ':');

const wordsOf = (text) => text.match(/[^\s\p{Cc}]+/gu) ?? [];
const normal = (text) => wordsOf(fold(joinTags(text))).join(' ');

// Returns true if each of the terms occurs in `text`, or in the name or the value of a tag. Terms
// that spell a whole tag, or its name and a colon, fit that tag, so "team:shop" does not find "team: shop-eu".
function fits(terms, text, tags) {
  const entries = Object.entries(tags ?? {});
  const parts = [text, ...entries.flat()].map(normal);
  const rest = entries.flatMap(([name, value]) => [`${name}:${value}`, `${name}:`])
    .reduce((left, tag) => left.replaceAll(` ${normal(tag)} `, ' '), ` ${normal(terms.join(' '))} `);
  return wordsOf(rest).every((term) => parts.some((part) => part.includes(term)));
}

const filters = new Map();
addEventListener('signedout', () => filters.clear());

// Returns an object in which a list of the current page keeps its filter until the session ends.
export function keptFilter(label) {
  const key = `${location.hash} ${label}`;
  if (!filters.has(key)) filters.set(key, {});
  return filters.get(key);
}

// Returns a table that fetches `pages` on demand.
//
//   words    item => searchable text. The list then has a filter, whose words must all occur.
//   tags     item => its tags, which the filter then finds as they are displayed, or as name=value
//   search   words => pages from the server, to which the filter is applied too
//   tools    shown items => content above the table
export async function listing({ label, pages, columns, words, tags, search, tools, empty }) {
  const kept = keptFilter(label);
  const rows = h('div', { class: 'listing' });
  const state = h('span', { class: 'quiet', role: 'status', tabindex: -1 });
  const filter = h('input', {
    type: 'search', placeholder: 'Filter', 'aria-label': `Filter ${label.toLowerCase()}`,
    value: kept.text, spellcheck: 'false', input: () => withProgress(() => apply(TYPING_MS)),
  });
  const more = button('Show more', () => show(wanted + ROWS).then(() => more.hidden && state.focus()));
  const all = { pages, items: [] };
  let source, wanted, terms;

  const matching = () => (terms.length === 0 ? source.items : source.items.filter((item) =>
    (tags ? fits(terms, words(item), tags(item)) : terms.every((term) => fold(words(item)).includes(fold(term))))));

  async function read(from) {
    const needed = () => from === source && !from.ended && matching().length <= wanted;
    for (let n = 0; n < PAGES_AT_ONCE && needed(); n++) {
      fill(state, from === all ? `Loading… ${from.items.length} read` : 'Searching…');
      const next = await from.pages.next();
      from.ended = next.done;
      from.items.push(...(next.value?.value ?? []));
    }
  }

  function draw() {
    const { items, ended, error } = source;
    const found = matching();
    const shown = found.slice(0, wanted);
    const total = source === all ? items.length : found.length;
    const none = !ended ? 'Nothing found so far.'
      : source === all && total === 0 ? empty : 'Nothing matches the filter.';
    fill(rows, tools?.(shown),
      shown.length > 0 ? table(label, columns, shown) : !error && nothing(none),
      error && failure(error));
    fill(state, total > 0 && `${shown.length} of ${total}${ended && !error ? '' : ' or more'}`);
    more.hidden = ended && found.length <= wanted;
    filter.hidden = !words ||
      (ended && total < FILTER_FROM && !filter.value && filter !== document.activeElement);
  }

  async function show(howMany) {
    const from = source;
    wanted = howMany;
    if (from.reading) return;
    from.reading = true;
    await read(from).catch((error) => Object.assign(from, { error, ended: true }));
    from.reading = false;
    if (from === source) draw();
  }

  async function apply(delayMs) {
    kept.text = filter.value;
    terms = wordsOf(tags ? joinTags(filter.value) : filter.value);
    const local = !search || terms.length === 0 || (all.ended && !all.error);
    const from = (source = local ? all : { pages: search(terms), items: [] });
    if (!local) await new Promise((resolve) => setTimeout(resolve, delayMs));
    if (from === source) await show(ROWS);
  }

  await apply(0);
  return h('div', { class: 'listing' }, filter, rows, actions(state, more));
}
