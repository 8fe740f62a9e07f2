// Manages the sign-in session and calls the REST API. Tokens are kept only in this module's variables.
import { ApiError, advise, errorOf, graphAdvice, managementAdvice, vaultAdvice } from './errors.js';

const DOMAIN = location.host.replace(/^management\./, '');
const PORTAL_ID = '6b6c7569-7300-4000-8000-706f7274616c'; // the OAuth client_id for user sign-in
const VERSIONS = { vault: '7.4', management: '2023-07-01', graph: null };
const PAUSES_MS = [250, 1000, 2000, 4000];
const RETRY_MS = 20_000; // A node itself waits 30 s for a leader, so such a failure is final.
const ANSWER_MS = 120_000;
const RENEW_BEFORE_MS = 60_000;
const MAY_BE_SAVED = 'The change may have been saved, so check before you repeat it.';
const READING_POST = /^\/\w+\/[^/]+\/(backup|getByIds)$/;

// Returns a catch() handler that turns a 403 error into `value` and rethrows any other error.
export const ifForbidden = (value) => (error) => {
  if (error.status !== 403) throw error;
  return value;
};

// Returns a function that gives the remaining milliseconds. It needs both clocks, because the wall clock can be
// set back, and the browser's monotonic clock stops while the computer sleeps.
function countdown(ms) {
  const [wall, monotonic] = [Date.now(), performance.now()];
  return () => ms - Math.max(Date.now() - wall, performance.now() - monotonic);
}

// The error for a form whose values are outdated. `what` is the start of a sentence.
export const changedError = (what) => new ApiError(412,
  `${what} has changed since this page was loaded, so nothing was saved. Choose Cancel and Refresh, and try again.`);

// Returns a catch() handler that explains a failed condition and rethrows any other error.
export const ifChanged = (what) => (error) => {
  throw error.status === 412 ? changedError(what) : error;
};

export const isSame = (a, b) => JSON.stringify(a) === JSON.stringify(b);

const etags = new WeakMap();

// Returns the headers that make a request conditional on the ETag that came with a response body.
export const ifMatch = (body) => (etags.has(body) ? { 'If-Match': etags.get(body) } : {});

// Returns `derived`, which gets the ETag that came with a response body.
export function withEtagOf(body, derived) {
  if (etags.has(body)) etags.set(derived, etags.get(body));
  return derived;
}

// Sends a request. Retries while the node is unreachable or busy, unless `ended` is aborted.
// The error of a write has `mayBeSaved` if its outcome is unknown.
async function send(url, options, ended, isWrite) {
  const left = countdown(RETRY_MS);
  let unanswered = false;
  for (let attempt = 0; ; attempt++) {
    const signal = AbortSignal.any([AbortSignal.timeout(ANSWER_MS), ended]);
    let error;
    try {
      const response = await fetch(url, { ...options, credentials: 'omit', signal });
      const body = JSON.parse((await response.text()) || 'null');
      if (body && response.headers.has('ETag')) etags.set(body, response.headers.get('ETag'));
      if (response.ok) return body;
      error = errorOf(response.status, body, options.method, url.pathname);
    } catch {
      error = new ApiError(0, `${url.host} does not answer, or this browser does not trust its certificate.`);
    }
    ended.throwIfAborted();
    const isTemporary = [0, 429, 503].includes(error.status);
    unanswered ||= error.status === 0;
    if (isWrite && isTemporary && unanswered) error.message = error.message.replace(/$/m, ` ${MAY_BE_SAVED}`);
    error.mayBeSaved = isWrite && ((isTemporary && unanswered) || [503, 504].includes(error.status));
    if (!isTemporary || attempt === PAUSES_MS.length || left() < 0) throw error;
    await new Promise((resolve) => setTimeout(resolve, PAUSES_MS[attempt]));
  }
}

// ---- the session

let session = null;

export const whoami = () => session?.who;

const claimsOf = (token) => JSON.parse(atob(token.split('.')[1].replaceAll('-', '+').replaceAll('_', '/')));

async function obtain(into, audience, grant) {
  const answer = await send(new URL(`https://login.${DOMAIN}/common/oauth2/v2.0/token`), {
    method: 'POST',
    body: new URLSearchParams({ client_id: PORTAL_ID, scope: `https://${audience}.${DOMAIN}/.default`, ...grant }),
  }, into.life.signal);
  into.refreshToken = answer.refresh_token;
  into.name = answer.id_token && claimsOf(answer.id_token).name;
  into.tokens[audience] = { text: answer.access_token, left: countdown(answer.expires_in * 1000) };
}

async function signIn(name, audiences, grant) {
  const fresh = { tokens: {}, renewal: Promise.resolve(), life: new AbortController() };
  for (const audience of audiences) await obtain(fresh, audience, grant);
  const claims = claimsOf(fresh.tokens.management.text);
  session = { ...fresh, who: { name: name ?? fresh.name, id: claims.oid, tenant: claims.tid, hasPassword: 'password' in grant } };
}

export const signInUser = (username, password) =>
  signIn(username, ['management'], { grant_type: 'password', username, password });

// A service principal gets no refresh token, so fetch all its tokens now to avoid keeping its secret.
export const signInService = (id, secret) =>
  signIn(id, Object.keys(VERSIONS), { grant_type: 'client_credentials', client_id: id, client_secret: secret });

// ---- single sign-on: the portal is an OAuth client of the login host, which talks to the provider

const PORTAL_URL = `${location.origin}/portal/`;
const PROVIDERS_MS = 5000;

// Returns the names of the identity providers. If the node does not answer, the page still offers passwords.
export const providers = () =>
  fetch(`https://login.${DOMAIN}/sso`, { credentials: 'omit', signal: AbortSignal.timeout(PROVIDERS_MS) })
    .then((response) => response.json())
    .then((body) => body.providers ?? [], () => []);

export const authorizeUrl = (provider, state, challenge) =>
  `https://login.${DOMAIN}/common/oauth2/v2.0/authorize?${new URLSearchParams({
    client_id: PORTAL_ID, response_type: 'code', redirect_uri: PORTAL_URL, domain_hint: provider, state,
    code_challenge: challenge, code_challenge_method: 'S256',
  })}`;

export const signInCode = (code, verifier) =>
  signIn(null, ['management'], { grant_type: 'authorization_code', code, code_verifier: verifier, redirect_uri: PORTAL_URL });

export function signOut(reason) {
  session?.life.abort(new ApiError(401, reason ?? 'You signed out before the request finished.'));
  session = null;
  dispatchEvent(new CustomEvent('signedout', { detail: reason }));
}

// Returns a valid access token. Renewals run one at a time, because each replaces the refresh token.
function tokenFor(own, audience) {
  const token = own.renewal.then(async () => {
    if (own.refreshToken && (own.tokens[audience]?.left() ?? 0) < RENEW_BEFORE_MS) {
      await obtain(own, audience, { grant_type: 'refresh_token', refresh_token: own.refreshToken }).catch((error) => {
        throw error.status === 400 ? new ApiError(401, error.message) : error;
      });
    }
    return own.tokens[audience].text;
  });
  own.renewal = token.catch(() => {});
  return token;
}

// ---- calls

// The API's paths for issuers and contacts hide the certificates with those names, which need a tilde.
export const escapePath = (path) => path.replace(/^\/certificates\/(?=(issuers|contacts)(\/|$))/i, '$&~');

function adviceFor({ audience }, method, { hostname, pathname }, error) {
  const { id } = whoami();
  if (audience === 'vault') return vaultAdvice(id, hostname.split('.')[0], pathname, error);
  return audience === 'graph' ? graphAdvice(id, method) : managementAdvice(id, method, pathname);
}

class Host {
  constructor(name, audience = name) {
    this.origin = `https://${name}.${DOMAIN}`;
    this.audience = audience;
  }

  async call(method, path, body, conditions) {
    const own = session;
    if (!own) throw new ApiError(401, 'You are signed out.');
    const url = new URL(this.origin + escapePath(path));
    if (VERSIONS[this.audience]) url.searchParams.set('api-version', VERSIONS[this.audience]);
    try {
      const headers = {
        Authorization: `Bearer ${await tokenFor(own, this.audience)}`,
        'Content-Type': 'application/json',
        'x-ms-client-request-id': crypto.randomUUID(), // lets the server apply a retried write only once
        ...conditions,
      };
      const isWrite = method !== 'GET' && !READING_POST.test(url.pathname);
      return await send(url, { method, headers, body: JSON.stringify(body) }, own.life.signal, isWrite);
    } catch (error) {
      if (error.status === 401 && session === own) signOut('Your session has ended. Sign in again.');
      if (session === own) advise(error, () => adviceFor(this, method, url, error));
      throw error;
    }
  }

  get(path) {
    return this.call('GET', path);
  }

  async *pages(path) {
    while (path) {
      const page = await this.get(path);
      yield page;
      const link = page.nextLink ?? page['@odata.nextLink'];
      path = link && link.replace(/^https:\/\/[^/]+/, '');
    }
  }

  async all(path) {
    const items = [];
    for await (const page of this.pages(path)) items.push(...page.value);
    return items;
  }
}

// Names become parts of host names and URL paths, so the portal validates them before the server does.
export const VAULT_NAME = {
  pattern: '(?!.*--)[A-Za-z][A-Za-z0-9\\-]{1,22}[A-Za-z0-9]',
  hint: '3 to 24 letters, digits and single hyphens, beginning with a letter and not ending with a hyphen.',
};
export const OBJECT_NAME = { pattern: '[A-Za-z0-9\\-]{1,127}', hint: '1 to 127 letters, digits and hyphens.' };

export function checkName(what, name, { pattern, hint }) {
  if (!new RegExp(`^${pattern}$`).test(name)) throw new Error(`The name of a ${what} must have ${hint}`);
  return name;
}

export const management = new Host('management');
export const graph = new Host('graph');
export const vaultHost = (name) => new Host(`${checkName('vault', name, VAULT_NAME)}.vault`, 'vault');
export const lastPart = (id) => id.split('/').at(-1);
