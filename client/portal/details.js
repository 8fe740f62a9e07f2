// Reads the facts about a key or certificate that its list of versions lacks. Each needs a further
// permission, so a failed call becomes a remark in place of its facts, and the page still works.
import { ifForbidden, lastPart, management, vaultHost, withEtagOf } from './api.js';
import { badge, button, code, count, fill, h, quiet, remark, time } from './dom.js';
import { fromBase64 } from './files.js';
import { findVault } from './vaults.js';
import { readCertificate } from './x509.js';

const OPERATIONS = { wrapKey: 'Wrap key', unwrapKey: 'Unwrap key' };
const DATE_UNITS = { Y: 'year', M: 'month', W: 'week', D: 'day' };
const TIME_UNITS = { H: 'hour', M: 'minute', S: 'second' };

const merged = async (parts) => Object.assign({}, ...await Promise.all(parts));
const capitalized = (word) => word.replace(/^./, (first) => first.toUpperCase());

// Returns a catch() handler that gives one fact, `title`, with the reason why it is missing.
const missing = (title, permission) => (error) => ({
  [title]: quiet(error.status === 403
    ? `Needs the permission ${permission}`
    : `Could not be read: ${error.message}`),
});

// Puts an ISO 8601 duration into words, such as "1 year and 6 months" for P1Y6M.
function spanText(span) {
  const [date, clock = ''] = span.split('T');
  const parts = (text, units) => [...text.matchAll(/(\d+)([A-Z])/g)]
    .filter(([, n]) => n > 0).map(([, n, letter]) => count(Number(n), units[letter]));
  return new Intl.ListFormat('en-GB').format([...parts(date, DATE_UNITS), ...parts(clock, TIME_UNITS)]);
}

// Returns the Unix time that is an ISO 8601 duration after `seconds`.
function after(seconds, span) {
  const [date, clock = ''] = span.split('T');
  const n = (text, letter) => Number(text.match(`(\\d+)${letter}`)?.[1] ?? 0);
  const end = new Date(seconds * 1000);
  end.setUTCMonth(end.getUTCMonth() + 12 * n(date, 'Y') + n(date, 'M'), end.getUTCDate() + 7 * n(date, 'W') + n(date, 'D'));
  return end.getTime() / 1000 + 3600 * n(clock, 'H') + 60 * n(clock, 'M') + n(clock, 'S');
}

// The cluster neither rotates nor renews an object while its current version is disabled.
const pausedBadge = ({ attributes }) =>
  !attributes.enabled && [' ', badge('Paused while disabled', 'warn')];

// ---- keys

export function modulusBits(n) {
  const bytes = fromBase64(n);
  return (bytes.length - 1) * 8 + bytes[0].toString(2).length;
}

export const operationsText = (operations) =>
  operations.map((each) => OPERATIONS[each] ?? capitalized(each)).join(', ') || 'None';

// Returns the size of an AES key, which only the management host reports.
async function aesBits(vault, name, version) {
  const { id } = await findVault(vault);
  return (await management.get(`${id}/keys/${name}/versions/${version}`)).properties.keySize;
}

// Returns the type, size or curve, and operations of a key's current version, named as in a request
// to create it, and the `lifetime` that its rotation policy gives new versions. The size of an AES
// key is undefined if it cannot be read. The lifetime is null if the policy cannot be read.
export async function keySettings(vault, name) {
  const bundle = await vaultHost(vault).get(`/keys/${name}`);
  const { kid, kty, crv, n, key_ops } = bundle.key;
  const key_size = kty.startsWith('oct')
    ? await aesBits(vault, name, lastPart(kid)).catch(() => undefined)
    : n && modulusBits(n);
  const span = await vaultHost(vault).get(`/keys/${name}/rotationpolicy`)
    .then(({ attributes }) => attributes.expiryTime ?? undefined, ifForbidden(null));
  return withEtagOf(bundle, { kty, crv, key_size, key_ops, lifetime: span && spanText(span) });
}

async function aesSize(vault, name, version) {
  try {
    return `${await aesBits(vault, name, version)} bits`;
  } catch (error) {
    // The error of findVault() has no status if the user's list of vaults lacks the vault.
    return quiet([undefined, 403].includes(error.status)
      ? 'Needs a role that may read the vault’s settings'
      : `Could not be read: ${error.message}`);
  }
}

async function keyFacts(vault, name, current) {
  const version = lastPart(current.kid);
  const { kty, crv, n, key_ops: operations } = (await vaultHost(vault).get(`/keys/${name}/${version}`)).key;
  const isAes = kty.startsWith('oct');
  return {
    'Key type': isAes ? `${kty} (AES)` : kty,
    Curve: crv,
    Size: isAes ? await aesSize(vault, name, version) : n && `${modulusBits(n)} bits`,
    Operations: operationsText(operations),
  };
}

async function rotationFacts(vault, name, current) {
  const { lifetimeActions, attributes } = await vaultHost(vault).get(`/keys/${name}/rotationpolicy`);
  const trigger = lifetimeActions.find(({ action }) => action.type === 'Rotate')?.trigger;
  const when = trigger && (trigger.timeAfterCreate
    ? `${spanText(trigger.timeAfterCreate)} after creation`
    : `${spanText(trigger.timeBeforeExpiry)} before expiry`);
  const never = trigger?.timeBeforeExpiry && !current.attributes.exp && [badge('Never rotates', 'warn'),
    remark(`The policy rotates ${when}, but the current version has no expiry. Set one with Edit dates, or generate a version.`)];
  const due = trigger?.timeAfterCreate && after(current.attributes.created, trigger.timeAfterCreate);
  const late = current.attributes.exp < due && [' ', badge('Expires first', 'warn'),
    remark(['The current version expires before its rotation on ', time(due), '. Extend it with Edit dates, or generate a version.'])];
  return {
    Rotation: [
      never || (when ? [`Automatic, ${when}`, pausedBadge(current), late] : 'Not automatic'),
      attributes.expiryTime && remark(`New versions expire after ${spanText(attributes.expiryTime)}.`),
    ],
  };
}

// The key of a certificate has no rotation of its own, because it follows the certificate.
export const keyDetails = (vault, name, current) => merged([
  keyFacts(vault, name, current).catch(missing('Key type', 'get')),
  !current.managed &&
    rotationFacts(vault, name, current).catch(missing('Rotation', 'getrotationpolicy')),
]);

// ---- certificates

function renewal({ issuer, lifetime_actions: actions }, current) {
  const trigger = actions.find(({ action }) => action.action_type === 'AutoRenew')?.trigger;
  if (!trigger) return 'Not automatic';
  // The API gives an empty trigger for a duration that is not a number of days.
  const { lifetime_percentage: percent, days_before_expiry: days } = trigger;
  const when = percent ? `at ${percent}% of the lifetime` : `${days ? `${count(days, 'day')} ` : ''}before expiry`;
  const paused = current.x5t && pausedBadge(current);
  if (/^self$/i.test(issuer.name)) return [`Automatic, ${when}`, paused];
  return [`Starts ${when}`, paused,
    remark('If the issuer is outside kluis, you must have the request signed and merge the result.')];
}

const exportText = (exportable) => (exportable ? 'Exportable: it can be read from the certificate’s secret' : 'Not exportable');

// A version keeps the value that it was made with, but the API has it only in the policy. After a
// change of the policy, only the version's secret tells, and the portal reads that only on request.
function exportability(vault, { policy: { key_props, attributes }, policyChanged, sid }, current) {
  if (!current.x5t || !(policyChanged ?? attributes.updated >= current.attributes.created)) return exportText(key_props.exportable);
  async function check() {
    const { value } = await vaultHost(vault).get(`${new URL(sid).pathname}?outContentType=application/x-pem-file`);
    fill(answer, exportText(value.includes('PRIVATE KEY-----')));
  }
  const answer = h('div', { role: 'status' }, badge('May be exportable', 'warn'),
    remark('The policy has changed since this version was made. Check reads the secret without showing it.'),
    button('Check', check, { about: 'the private key' }));
  return [answer, remark(`The policy makes new keys ${key_props.exportable ? '' : 'non-'}exportable.`)];
}

// Returns a certificate's policy, with the member `preserveCertOrder` of its current version, that
// version as `leaf`, and whether the certificate is an `authority` that issuers can use.
export async function certificateSettings(vault, name) {
  const policy = await vaultHost(vault).get(`/certificates/${name}/policy`);
  const { preserveCertOrder, authority, cer } = await vaultHost(vault).get(`/certificates/${name}?details=true`);
  return withEtagOf(policy, { ...policy, preserveCertOrder, authority, leaf: cer && readCertificate(fromBase64(cer)) });
}

async function certificateFacts(vault, name, current) {
  const bundle = await vaultHost(vault).get(`/certificates/${name}/${lastPart(current.id)}?details=true`);
  const { cer, policy } = bundle;
  return {
    Issuer: cer && readCertificate(fromBase64(cer))?.issuer,
    'Issuer in the policy': policy?.issuer.name.replace(/^unknown$/i, '$& (signed outside kluis)'),
    Renewal: policy && renewal(policy, current),
    'Private key': policy && exportability(vault, bundle, current),
  };
}

async function requestFacts(vault, name) {
  const request = await vaultHost(vault).get(`/certificates/${name}/pending`);
  if (request.cancellation_requested) return { 'Signing request': badge('Cancelled') };
  return request.status === 'inProgress' && {
    'Signing request': [badge('Waiting', 'warn'), ' Get it with ', code('kluis certificate pending show'), '.'],
  };
}

// Both calls need the same permission, so the first one reports a refusal for both.
export const certificateDetails = (vault, name, current) => merged([
  certificateFacts(vault, name, current).catch(missing('Issuer and renewal', 'get')),
  requestFacts(vault, name).catch((error) =>
    ![403, 404].includes(error.status) && missing('Signing request')(error)),
]);
