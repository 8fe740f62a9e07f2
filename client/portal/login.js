// The sign-in page for users and service principals, single sign-on, and the dialog that changes a password.
import { authorizeUrl, graph, providers, signInCode, signInService, signInUser, signOut, whoami } from './api.js';
import { ask, form, input } from './dialog.js';
import { button, done, fill, h, heading, withProgress } from './dom.js';

const USER = { id: 'User name', secret: 'Password', signIn: signInUser, offer: 'Use a password' };
const SERVICE = { id: 'Client id', secret: 'Client secret', signIn: signInService, offer: 'Use a client secret' };

const PENDING = 'sign-on'; // the key in sessionStorage that holds a sign-on while the browser is at the provider

const base64url = (bytes) => btoa(String.fromCharCode(...bytes)).replaceAll('+', '-').replaceAll('/', '_').replaceAll('=', '');
const random = () => base64url(crypto.getRandomValues(new Uint8Array(32)));

async function goTo(provider) {
  const pending = { state: random(), verifier: random(), hash: location.hash };
  const digest = await crypto.subtle.digest('SHA-256', new TextEncoder().encode(pending.verifier));
  sessionStorage.setItem(PENDING, JSON.stringify(pending));
  location.assign(authorizeUrl(provider, pending.state, base64url(new Uint8Array(digest))));
}

// Completes a single sign-on if the browser has just returned from one. Returns an error message if that fails.
export async function finishSignOn() {
  const answer = new URLSearchParams(location.search);
  if (!answer.has('state')) return undefined;
  try {
    const pending = JSON.parse(sessionStorage.getItem(PENDING));
    sessionStorage.removeItem(PENDING);
    history.replaceState(null, '', location.pathname + (pending?.hash ?? ''));
    if (pending?.state !== answer.get('state')) return 'This sign-in was not started in this tab. Sign in again.';
    await withProgress(() => signInCode(answer.get('code'), pending.verifier));
    return undefined;
  } catch (error) {
    return error.message;
  }
}

export function loginPage() {
  const card = h('div', { class: 'login' });
  const offers = h('div', { class: 'providers', hidden: true });
  providers().then((names) => { // the form does not wait for this answer
    fill(offers, names.map((name) => button(`Sign in with ${name}`, () => goTo(name)))).hidden = names.length === 0;
  });
  const show = (way, other) => fill(card,
    heading('h1', 'Sign in'),
    form({
      fields: [
        input(way.id, 'id', { required: true, autocomplete: 'username', autofocus: true }),
        input(way.secret, 'secret', { required: true, type: 'password', autocomplete: 'current-password' }),
      ],
      submit: 'Sign in',
      work: (data) => way.signIn(data.get('id').trim(), data.get('secret')).then(() => done()),
    }),
    offers,
    button(other.offer, () => show(other, way).querySelector('input').focus(), { tone: 'plain' }),
    h('small', {}, 'Reloading or closing this tab signs you out.'));
  return show(USER, SERVICE);
}

export function changePassword() {
  const field = (label, name, autocomplete, hint) => input(label, name, { required: true, type: 'password', autocomplete, hint });
  ask({
    title: 'Change password',
    text: 'Your other sessions end at once.',
    fields: [
      field('Current password', 'current', 'current-password'),
      field('New password', 'new', 'new-password', 'At least 12 characters.'),
      field('Repeat the new password', 'repeated', 'new-password'),
    ],
    submit: 'Change',
    async work(data, finish) {
      const newPassword = data.get('new');
      if (newPassword !== data.get('repeated')) throw new Error('The two new passwords differ.');
      await graph.call('POST', '/v1.0/me/changePassword', { currentPassword: data.get('current'), newPassword });
      // The change has ended this session's refresh token too.
      await signInUser(whoami().name, newPassword).then(
        () => finish('Your password was changed.'),
        () => signOut('Your password was changed. Sign in again.'));
    },
  });
}
