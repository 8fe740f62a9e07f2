// provider.mjs ISSUER REDIRECT_URI SECRET: runs oidc-provider with a login form that accepts the users in accounts.json.
// Each line on standard input rotates the signing key. The program reports each new key on standard error.
import { generateKeyPairSync } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { createServer } from 'node:https';
import { createInterface } from 'node:readline';
import { text } from 'node:stream/consumers';
import Provider from 'oidc-provider';
import { createMemoryAdapter } from 'oidc-provider/lib/adapters/memory_adapter.js';

const [issuer, redirect, secret] = process.argv.slice(2);
const account = (name) => JSON.parse(readFileSync('accounts.json'))[name];
const FORM = `<!doctype html><title>Company login</title><form method="post"><label>Company account<input name="name"></label>
  <button name="answer" value="yes">Log in at the company</button><button name="answer" value="no">Refuse</button></form>`;
const adapter = createMemoryAdapter(); // Logins in progress must survive the new provider of a rotation.
let keys = [];
let provider;
let serve;

// The new key signs at once, so kluis first learns of it from a token. The previous key stays published.
function rotate() {
  const kid = `key-${Date.now()}`;
  keys = [{ ...generateKeyPairSync('rsa', { modulusLength: 2048 }).privateKey.export({ format: 'jwk' }), kid }, ...keys.slice(0, 1)];
  provider = new Provider(issuer, {
    adapter,
    clients: [{ client_id: 'vault', client_secret: secret, redirect_uris: [redirect] }],
    jwks: { keys },
    cookies: { keys: ['only for this test'] },
    pkce: { required: () => true },
    claims: { openid: ['sub'], profile: ['preferred_username', 'groups'], email: ['email'] },
    conformIdTokenClaims: false, // puts the claims into the ID token, as Entra ID and Keycloak do
    features: { devInteractions: { enabled: false } },
    findAccount: (_, accountId) => ({ accountId, claims: () => ({ sub: accountId, preferred_username: accountId, ...account(accountId) }) }),
  });
  serve = provider.callback();
  process.stderr.write(`signing with ${kid}\n`);
}

async function interact(request, response) {
  if (request.method === 'GET') {
    // Like many providers, this one lets its form lead only to itself and to the registered redirect URI.
    response.writeHead(200, { 'Content-Type': 'text/html', 'Content-Security-Policy': `form-action 'self' ${new URL(redirect).origin}` });
    return response.end(FORM);
  }
  const form = new URLSearchParams(await text(request));
  const accountId = form.get('name');
  if (form.get('answer') !== 'yes' || !account(accountId)) {
    return provider.interactionFinished(request, response, { error: 'access_denied', error_description: 'Not <b>today</b>' });
  }
  const grant = new provider.Grant({ accountId, clientId: 'vault' });
  grant.addOIDCScope('openid profile email');
  return provider.interactionFinished(request, response, { login: { accountId }, consent: { grantId: await grant.save() } });
}

rotate();
createInterface({ input: process.stdin }).on('line', rotate);
const { hostname, port } = new URL(issuer);
createServer({ key: readFileSync('ca/provider.key'), cert: readFileSync('ca/provider.crt') }, (request, response) =>
  (request.url.startsWith('/interaction/') ? interact : serve)(request, response))
  .listen(port, hostname, () => process.stderr.write('listening\n'));
