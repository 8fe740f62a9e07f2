// Describes how secrets, keys and certificates differ. objects.js implements what they share.
//
//   columns   extra list columns, besides name, state and dates
//   facts     extra facts on an object's page, from its current version as the list describes it
//   details   further facts, which need calls of their own
//   pending   whether a version is still waiting to be signed
//   query     parameters for the list of objects
//   settings  reads what a new version keeps, besides the members of the list of versions
//   describe  puts settings into words, so that a form can show which of them it changes
//   ways      the ways to create a version: form fields, and the request as
//             { method, end (of the path), body, headers, settings (of the new version), changes }.
//             `changes` lists in words what the version replaces besides its settings.
//             Both get the current version and its settings, if they exist and the user may read them.
//             The form for a new object also adds versions, so a missing field must mean "keep".
//   reveal    how to show a version's content, which is fetched only when the user asks for it
//   can       whether a version's dates can be edited, and whether it can be rolled back to
import { ifMatch, isSame, lastPart } from './api.js';
import {
  certificateDetails, certificateSettings, keyDetails, keySettings, modulusBits, operationsText,
} from './details.js';
import { changesOf, checkbox, input, select, textarea } from './dialog.js';
import { code, notice, time } from './dom.js';
import { fromBase64, readBytes, readKey, readText, toBase64url } from './files.js';
import { readLeaf } from './x509.js';

const VALUE_MAX = 25_600;

const KEY_TYPES = Object.fromEntries([
  ...[2048, 3072, 4096].map((bits) => [`RSA ${bits}`, { kty: 'RSA', key_size: bits }]),
  ...['P-256', 'P-384', 'P-521', 'P-256K'].map((crv) => [`EC ${crv}`, { kty: 'EC', crv }]),
]);

const AES_TYPES = Object.fromEntries([128, 192, 256].map((bits) => [`AES ${bits}`, { kty: 'oct', key_size: bits }]));
const ALL_TYPES = { ...KEY_TYPES, ...AES_TYPES };
const OPERATIONS_N = { RSA: 6, EC: 2, oct: 4 }; // how many operations a key has unless they are limited

const family = ({ kty }) => kty.replace(/-HSM$/, '');
const isInHsm = (key) => key.kty.endsWith('-HSM');
const isLimited = (key) => key.key_ops?.length < OPERATIONS_N[family(key)];
const typeName = (key) =>
  `${family(key).replace('oct', 'AES')} ${key.crv?.replace(/^SECP256K1$/i, 'P-256K') ?? key.key_size}`;

// Returns the field for a key's type. For a new version, it starts with the type of `key`. If that is
// unknown or not on offer, the user must choose one, because a default could be weaker.
function keyType(types, current, key) {
  const names = Object.keys(types);
  const chosen = key && typeName(key);
  return select('Key type', 'type', current && !names.includes(chosen) ? [['', 'Choose a type'], ...names] : names, chosen);
}

const file = (hint) => input('File', 'file', { type: 'file', required: true, hint });
const contentType = (current) =>
  input('Content type', 'contentType', { value: current?.contentType, hint: 'Optional, for example text/plain.' });
const yesOrNo = (flag) => (flag ? 'Yes' : 'No');
const hex = (bytes) => Array.from(bytes, (byte) => byte.toString(16).padStart(2, '0')).join('').toUpperCase();

function setSecret(data, current, value) {
  if (new Blob([value]).size > VALUE_MAX) throw new Error(`Value: a secret can have at most ${VALUE_MAX.toLocaleString('en')} bytes.`);
  const headers = current ? { 'If-Match': `"${lastPart(current.id)}"` } : current === undefined && { 'If-None-Match': '*' };
  return { method: 'PUT', end: '', body: { value, contentType: data.get('contentType') }, headers };
}

const secrets = {
  path: 'secrets',
  one: 'secret',
  title: 'Secrets',
  can: { editDates: true, rollBack: true },
  columns: { 'Content type': (secret) => secret.contentType },
  ways: {
    Set: {
      fields: (current) => [textarea('Value', 'value', 'Line breaks are stored as LF. To keep CR LF, import a file.'), contentType(current)],
      request: (data, current) => setSecret(data, current, data.get('value')),
    },
    Import: {
      fields: (current) => [file('A UTF-8 text file. Its whole content becomes the value.'), contentType(current)],
      request: async (data, current) => setSecret(data, current, await readText(data.get('file'), VALUE_MAX)),
    },
  },
  reveal: { name: 'value', confidential: true, text: (secret) => secret.value },
};

// Returns the fields that give a new version the protection of `key`, the current version.
const protection = (current, key) => [
  current && !key && notice('Reading the type, HSM protection and operations of the current version needs the permission get. ' +
    'The new version does not inherit them.', 'warn'),
  checkbox('Protect the key with an HSM', 'hsm', { checked: key && isInHsm(key) }),
  key && isLimited(key) && checkbox(`Allow all operations, not only: ${operationsText(key.key_ops)}`, 'unlimited'),
];

// Applies the fields of protection() to the members of a new key. An imported key keeps its own limits too.
function protect(data, members, key) {
  const kty = data.has('hsm') && members.kty ? `${family(members)}-HSM` : members.kty;
  if (!key || !isLimited(key) || data.has('unlimited')) return { ...members, kty };
  const key_ops = key.key_ops.filter((each) => members.key_ops?.includes(each) ?? true);
  if (key_ops.length === 0) throw new Error('File: its key_ops allow none of the current operations.');
  return { ...members, kty, key_ops };
}

const keys = {
  path: 'keys',
  one: 'key',
  title: 'Keys',
  can: { editDates: true },
  columns: {},
  details: keyDetails,
  settings: keySettings,
  describe: (key) => ({
    'Key type': key.crv || key.key_size ? typeName(key) : family(key).replace('oct', 'AES'),
    'Protected by an HSM': yesOrNo(isInHsm(key)),
    Operations: isLimited(key) ? operationsText(key.key_ops) : 'All',
  }),
  ways: {
    Generate: {
      fields: (current, key) => [keyType(ALL_TYPES, current, key), protection(current, key)],
      request(data, _, key) {
        const body = protect(data, ALL_TYPES[data.get('type')], key);
        return { method: 'POST', end: '/create', body, headers: ifMatch(key), settings: body };
      },
    },
    Import: {
      fields: (current, key) => [file('A private key: PEM without a password, or a JSON Web Key.'), protection(current, key)],
      async request(data, _, key) {
        const jwk = protect(data, await readKey(data.get('file')), key);
        const key_size = jwk.n ? modulusBits(jwk.n) : jwk.k && fromBase64(jwk.k).length * 8;
        return { method: 'PUT', end: '', body: { key: jwk }, headers: ifMatch(key), settings: { ...jwk, key_size } };
      },
    },
  },
  reveal: {
    name: 'public key',
    isAbsent: (details) => /AES/.test(details['Key type']),
    text({ key }) {
      if (family(key) === 'oct') throw new Error('This version is an AES key, which has no public part.');
      return JSON.stringify(key, null, 2);
    },
  },
};

const isSelf = (issuer) => /^self$/i.test(issuer);
const ISSUERS = { self: 'Self (self-signed)', unknown: 'Unknown (signed outside kluis)' };
const issuerText = (name) => ISSUERS[name.toLowerCase()] ?? name;

// Returns the field that keeps the issuer of a policy or changes it to `other`, unless they are the same.
const issuerField = (label, policy, other) => policy && issuerText(policy.issuer.name) !== issuerText(other) &&
  select(label, 'issuer', [policy.issuer.name, other].map((name) => [name, issuerText(name)]));

const exportable = (current, policy) =>
  checkbox('Private key can be read from its secret', 'exportable', { checked: policy?.key_props.exportable ?? !current });

// Returns the members of `policy` that do not describe one certificate or key, changed as the form says.
function lasting(data, policy) {
  if (policy?.lifetime_actions.some(({ trigger }) => isSame(trigger, {}))) {
    throw new Error('The portal cannot keep the renewal time of this certificate. Use the kluis command.');
  }
  const name = data.get('issuer');
  return {
    issuer: name && name !== policy.issuer.name ? { name } : policy?.issuer,
    key_props: { exportable: data.has('exportable'), reuse_key: policy?.key_props.reuse_key },
    secret_props: policy?.secret_props,
    lifetime_actions: policy?.lifetime_actions,
    x509_props: { validity_months: policy?.x509_props.validity_months },
  };
}

// Lists what a generated version lacks of the current certificate, besides the changes of the policy.
// kluis takes over the names that only the certificate has as long as the policy's names stay.
function lossesOf({ leaf, authority, x509_props: before }, after) {
  const namesIn = ({ sans }) => Object.values(sans ?? {}).flat().map((name) => name.toLowerCase()).sort();
  const renamed = before.subject !== after.subject || !isSame(before.sans?.dns_names?.toSorted() ?? [], after.sans.dns_names.toSorted());
  const listed = [...namesIn(before), ...namesIn(after)];
  return changesOf({
    'Other alternative names': renamed && leaf.names.filter((name) => !listed.includes(name.toLowerCase())).join(', '),
    'Is a CA': leaf.isCa && authority === false && 'Yes',
  }, { 'Is a CA': 'No' });
}

function generateCertificate(data, _, old) {
  const request = { method: 'POST', end: '/create', body: {} };
  if (!data.has('subject')) return request; // Without a policy, the server uses the stored one.
  const kept = lasting(data, old);
  const policy = {
    ...kept,
    issuer: kept.issuer ?? { name: 'Self' },
    key_props: { ...kept.key_props, ...KEY_TYPES[data.get('type')], reuse_key: data.has('reuse') },
    x509_props: {
      ...old?.x509_props,
      subject: data.get('subject'),
      sans: { ...old?.x509_props.sans, dns_names: data.get('names').match(/[^\s,]+/g) ?? [] },
      validity_months: Number(data.get('months')),
    },
  };
  // The server refuses a condition for a certificate that is signed elsewhere.
  const headers = isSelf(policy.issuer.name) && ifMatch(old);
  const changes = old?.leaf && lossesOf(old, policy.x509_props);
  return { ...request, body: { policy, preserveCertOrder: old?.preserveCertOrder }, headers, settings: policy, changes };
}

const describeLeaf = ({ subject, names, issuer, nbf, exp, keyType, isCa }) => ({
  Subject: subject,
  'Alternative names': names?.toSorted().join(', '),
  'Signed by': issuer,
  'Valid from': nbf > Date.now() / 1000 ? time(nbf, 'long').textContent : nbf && 'Already valid',
  Expires: exp && time(exp, 'long').textContent + (exp <= Date.now() / 1000 ? ' (expired)' : ''),
  'Key type': keyType,
  'Is a CA': isCa !== undefined && yesOrNo(isCa),
});

const UNREAD = 'The browser cannot read this file before the import. It replaces the subject, names, dates and key, and counts ' +
  'as signed by a CA. To see the changes first, use PEM, or PKCS#12 with AES.';

async function importCertificate(data, _, old) {
  if (old?.authority) throw new Error('This certificate is a CA, whose keys are created only inside kluis. Import the file under another name.');
  const bytes = await readBytes(data.get('file'));
  const request = { method: 'POST', end: '/import', body: { value: toBase64url(bytes), pwd: data.get('password') || undefined } };
  if (!old && data.has('exportable')) return request;
  const policy = lasting(data, old);
  const body = { ...request.body, policy, preserveCertOrder: old?.preserveCertOrder };
  if (!old) return { ...request, body };
  const leaf = await readLeaf(bytes, data.get('password'));
  // A certificate that is still pending has only the names of its policy.
  const before = old.leaf ?? { subject: old.x509_props.subject, names: old.x509_props.sans?.dns_names };
  const changes = leaf ? changesOf(describeLeaf(before), describeLeaf(leaf)) : [UNREAD];
  // A renewal must not replace the certificate of a CA with a self-signed one.
  if (isSelf(policy.issuer.name) && !(leaf && leaf.issuer === leaf.subject)) {
    policy.issuer = { ...policy.issuer, name: 'Unknown' };
    changes.unshift('Renewal: kluis no longer signs new versions.');
  }
  const settings = { ...old, issuer: policy.issuer, key_props: { ...old.key_props, ...policy.key_props } };
  return { ...request, body, settings, changes };
}

const certificates = {
  path: 'certificates',
  one: 'certificate',
  title: 'Certificates',
  can: {},
  query: { includePending: true },
  columns: { Subject: ({ subject }) => subject },
  facts: ({ x5t }) => ({ Thumbprint: x5t && code(hex(fromBase64(x5t))) }),
  details: certificateDetails,
  pending: ({ x5t }) => !x5t,
  settings: certificateSettings,
  describe: ({ issuer, key_props: key, x509_props: { subject, sans, validity_months } }) => ({
    Issuer: issuerText(issuer.name),
    Subject: subject,
    'DNS names': sans?.dns_names?.join(', '),
    'Valid for (months)': validity_months,
    'Key type': typeName(key),
    'Reuses its key': yesOrNo(key.reuse_key),
    'Private key can be read': yesOrNo(key.exportable),
  }),
  ways: {
    Generate: {
      fields: (current, policy) => (current && !policy ? notice('The new version follows the certificate’s policy. ' +
        'Seeing or changing the policy here needs the permission get.') : [
        issuerField('Issuer', policy, 'Self'),
        input('Subject', 'subject', {
          value: policy?.x509_props.subject,
          required: policy?.x509_props.subject !== '',
          hint: !current && 'For example CN=shop.example.org. The certificate is self-signed.',
        }),
        input('DNS names', 'names', { value: policy?.x509_props.sans?.dns_names?.join(', '), hint: 'Optional. Separate names with commas.' }),
        input('Valid for (months)', 'months', { type: 'number', min: 1, value: policy?.x509_props.validity_months ?? 12, required: true }),
        keyType(KEY_TYPES, current, policy?.key_props),
        checkbox('Reuse the current key in a new version of the same type', 'reuse', { checked: policy?.key_props.reuse_key }),
        exportable(current, policy),
      ]),
      request: generateCertificate,
    },
    Import: {
      fields: (current, policy) => [
        file('PKCS#12 (.pfx) or PEM, with the private key.'),
        input('Password', 'password', { type: 'password', autocomplete: 'new-password', hint: 'Needed only if the file is password-protected.' }),
        issuerField('Issuer of renewals', policy, 'Unknown'),
        isSelf(policy?.issuer.name) && notice('Self applies only if the file is self-signed. Otherwise the issuer becomes Unknown.'),
        exportable(current, policy),
      ],
      request: importCertificate,
    },
  },
  reveal: {
    name: 'certificate',
    text: ({ cer }) => `-----BEGIN CERTIFICATE-----\n${cer.replace(/.{1,64}/g, '$&\n')}-----END CERTIFICATE-----\n`,
  },
};

export const KINDS = [secrets, keys, certificates];
