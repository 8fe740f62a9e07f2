// Forms, their fields, and the dialogs that hold them.
import { SLOW, SLOW_MS, actions, announce, button, done, failure, fill, h, notice, withProgress } from './dom.js';

function labelled(label, control, hint) {
  const id = (control.id = crypto.randomUUID());
  if (hint) control.setAttribute('aria-describedby', `${id}-hint`);
  return h('div', { class: 'field' }, h('label', { for: id }, label), control, hint && h('small', { id: `${id}-hint` }, hint));
}

// Disable browser typing aids, because a spell checker may send the text to an outside service.
const PRIVATE = { autocomplete: 'off', autocapitalize: 'off', spellcheck: 'false' };

export const input = (label, name, { hint, ...attributes } = {}) =>
  labelled(label, h('input', { name, ...PRIVATE, title: attributes.pattern && hint, ...attributes }), hint);

export const textarea = (label, name, hint, { value, ...attributes } = {}) => labelled(label,
  h('textarea', { name, rows: 3, required: true, ...PRIVATE, ...attributes }, value), hint);

// Returns a drop-down field. Each option is a text or a [value, text] pair. `chosen` is the value to preselect.
export function select(label, name, options, chosen) {
  const option = ([value, text = value]) => h('option', { value, selected: value === chosen }, text);
  return labelled(label, h('select', { name, required: true }, options.map((each) => option([each].flat()))));
}

export const checkbox = (label, name, attributes = {}) =>
  h('label', { class: 'check' }, h('input', { type: 'checkbox', name, ...attributes }), label);

export const group = (legend, ...fields) => h('fieldset', {}, h('legend', {}, legend), fields);

// ---- times, which users enter in the browser's time zone

const LAST_SECOND = 253_402_300_799; // the end of the year 9999 in UTC
const zone = () => Intl.DateTimeFormat().resolvedOptions().timeZone;
const withSeconds = (text) => text.replace(/T\d\d:\d\d$/, '$&:00');

function localText(seconds) {
  if (!seconds) return '';
  const offset = new Date(seconds * 1000).getTimezoneOffset() * 60;
  return new Date((seconds - offset) * 1000).toISOString().replace(/^\+0|\.000Z$/g, '');
}

// Returns an optional field for a time, which starts with the Unix time `seconds`.
export function timeField(label, name, seconds) {
  const value = localText(seconds);
  // The maximum limits the year to four digits. East of UTC, a stored time can have five.
  const max = !/^\d{5}/.test(value) && '9999-12-31T23:59:59';
  const hint = `Optional. Time zone: ${zone()}.`;
  const field = input(label, name, { type: 'datetime-local', step: 1, value, max, hint });
  const control = field.querySelector('input');
  control.after(button('Clear', () => (control.value = ''), { about: label }));
  field.classList.add('time');
  return field;
}

// Returns the Unix time in a timeField(), or null if it is empty. An unchanged field returns
// `before`, because its text is ambiguous in the hour in which summer time ends.
export function timeOf(data, label, name, before) {
  const text = withSeconds(data.get(name));
  if (text === localText(before)) return before;
  if (!text) return null;
  const seconds = Date.parse(text) / 1000;
  if (!(seconds > 0 && seconds <= LAST_SECOND)) {
    throw new Error(`${label}: the time must be after the start of 1970 and before 10000, in UTC.`);
  }
  if (localText(seconds) !== text) {
    throw new Error(`${label}: this time does not exist in ${zone()}, because the clocks skip it.`);
  }
  return seconds;
}

// ---- tags

function submitOnEnter(event) {
  if (event.key !== 'Enter' || event.isComposing) return;
  event.preventDefault();
  event.target.form.requestSubmit();
}

export function tagFields(tags = {}) {
  function row([name, value]) {
    // Use a textarea instead of an input, so that a long tag wraps.
    const part = (field, label, text) =>
      h('textarea', { name: field, rows: 1, 'aria-label': label, placeholder: label, keydown: submitOnEnter, ...PRIVATE }, text);
    const remove = () => {
      self.remove();
      add.focus();
    };
    const self = h('div', { class: 'tag' },
      part('tagName', 'Tag name', name), part('tagValue', 'Tag value', value), button('Remove', remove, { about: `tag ${name}` }));
    return self;
  }
  const add = button('Add tag', () => add.insertAdjacentElement('beforebegin', row(['', ''])).firstChild.focus());
  return group('Tags', Object.entries(tags).map(row), add);
}

export function tagsOf(data) {
  const values = data.getAll('tagValue');
  const tags = new Map();
  data.getAll('tagName').forEach((name, i) => {
    if (tags.has(name)) throw new Error(`Tag name: “${name}” is used more than once.`);
    if (!name && values[i]) throw new Error('Tag name: a tag with a value needs a name.');
    if (name) tags.set(name, values[i]);
  });
  return Object.fromEntries(tags);
}

// ---- forms and dialogs

// Returns a form that calls work(FormData) on submit, one call at a time. An error is shown and the input is kept.
export function form({ fields, submit: text, tone = 'primary', work, cancel }) {
  const outcome = h('div', { class: 'outcome' });
  const send = h('button', { class: tone }, text);
  let mayBeSaved = false;

  async function submit(event) {
    event.preventDefault();
    if (send.ariaDisabled) return;
    const seconds = h('span', { 'aria-hidden': 'true' });
    const began = performance.now();
    const timer = setInterval(() => fill(seconds, `${Math.round((performance.now() - began) / 1000)} s`), 1000);
    const slow = setTimeout(() => outcome.append(notice(SLOW, 'warn')), SLOW_MS);
    send.ariaDisabled = 'true';
    if (cancel) cancel.disabled = true;
    fill(outcome, h('p', { class: 'quiet', role: 'status' }, h('progress', { 'aria-label': text }), ' Working… ', seconds));
    try {
      await work(new FormData(event.target));
      fill(outcome);
    } catch (error) {
      if (mayBeSaved && error.status === 412) {
        error.message = 'The data has changed, so your earlier attempt may have been saved. Choose Cancel and Refresh, and check.';
      }
      mayBeSaved ||= error.mayBeSaved;
      fill(outcome, failure(error)).scrollIntoView({ block: 'nearest' });
    }
    clearInterval(timer);
    clearTimeout(slow);
    send.ariaDisabled = null;
    if (cancel) cancel.disabled = false;
  }
  return h('form', { submit }, fields, outcome, actions(cancel, send));
}

// Lists the properties that had a value and lose it.
export const changesOf = (before, after) => Object.entries(before)
  .filter(([name, value]) => value && value !== after[name])
  .map(([name, value]) => `${name}: ${value} → ${after[name] || 'None'}`);

// Returns a field that is hidden at first, and require(data, text, changes). That function shows the
// text and the list of changes in the field, and throws unless the user has accepted exactly those.
export function consentField(label = 'Accept these changes', refusal = 'Nothing has been saved yet. Accept the changes, or correct the form.') {
  const field = h('div', { class: 'consent', hidden: true });
  let shown;
  function require(data, text, changes) {
    const question = JSON.stringify([text, changes]);
    if (question === shown && data.has('consent')) return;
    shown = question;
    fill(field, notice(text, 'warn'), changes.length > 0 && h('ul', {}, changes.map((change) => h('li', {}, change))),
      checkbox(label, 'consent')).hidden = false;
    field.querySelector('input').focus();
    throw new Error(refusal);
  }
  return { field, require };
}

// Opens a modal dialog. Closing removes it from the document, including any secret that it showed.
export function dialog(title, ...content) {
  const self = h('dialog', { 'aria-label': title, close: () => self.remove() }, h('h2', {}, title), content);
  document.body.append(self);
  self.showModal();
  return self;
}

// Opens a dialog with a form that calls work(FormData, finish). finish() is like done(), but does not
// navigate if the user has left the dialog in the meantime, for example with Back.
export function ask({ title, text, work, ...rest }) {
  const cancel = button('Cancel', () => self.close());
  const finish = (news, hash) => done(news, self.open ? hash : undefined);
  async function run(data) {
    try {
      await withProgress(() => work(data, finish));
      self.close();
    } catch (error) {
      if (self.open) throw error;
      if (error.status !== 401) announce(`${title}: ${error.message}`, 'bad');
    }
  }
  const self = dialog(title, text && h('p', { id: 'question' }, text), form({ ...rest, cancel, work: run }));
  if (text) self.setAttribute('aria-describedby', 'question');
  self.addEventListener('cancel', (event) => cancel.disabled && event.preventDefault()); // a sent request cannot be cancelled
}

export function askToPurge(what, name, purge) {
  ask({
    title: `Purge ${name}`,
    text: `This permanently deletes the ${what} and all its contents. It cannot be undone.`,
    fields: input('Name', 'name', { required: true, hint: `Type “${name}” to confirm.` }),
    submit: 'Purge',
    tone: 'primary danger',
    async work(data) {
      if (data.get('name').trim() !== name) throw new Error(`Name: type “${name}” to purge it.`);
      await purge().catch((error) => {
        if (!error.needsApproval) throw error;
        const shown = dialog(`${name} is not purged yet`, notice(error.message, 'warn'),
          actions(button('Close', () => shown.close(), { tone: 'primary' })));
      });
    },
  });
}
