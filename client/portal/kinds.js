// Describes how secrets, keys and certificates differ. objects.js implements what they share.
//
//   columns   extra list columns, besides name, state and dates
//   facts     extra facts on an object's page, from its current version as the list describes it
//   details   further facts, which need calls of their own
//   pending   whether a version is still waiting to be signed
//   ways      the ways to create a version: form fields, and the request as [method, path suffix, body]
//             A way with `settings` gets those of an existing object, if the user may read them. Its
//             `loses` names what a form for a new object would take from an object with these settings.
//   reveal    how to show a version's content, which is fetched only when the user asks for it
//   can       whether a version's dates can be edited, whether it can be rolled back to, and whether
//             the server can make a new version conditional on the current one
import { vaultHost } from './api.js';
import { certificateDetails, keyDetails, keySettings, operationsText } from './details.js';
import { checkbox, input, select, textarea, timeField, timeOf } from './dialog.js';
import { code, notice } from './dom.js';
import { fromBase64, readBytes, readKey, readText, toBase64url } from './files.js';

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
const isLimited = (key) => key.key_ops.length < OPERATIONS_N[family(key)];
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
const expires = () => timeField('Expires', 'expires');
const attributesOf = (data) => ({ exp: timeOf(data, 'Expires', 'expires') });
const hex = (bytes) => Array.from(bytes, (byte) => byte.toString(16).padStart(2, '0')).join('').toUpperCase();

function setSecret(data, value) {
  if (new Blob([value]).size > VALUE_MAX) throw new Error(`Value: a secret can have at most ${VALUE_MAX.toLocaleString('en')} bytes.`);
  return ['PUT', '', { value, contentType: data.get('contentType'), attributes: attributesOf(data) }];
}

const secrets = {
  path: 'secrets',
  one: 'secret',
  title: 'Secrets',
  can: { editDates: true, rollBack: true, setIf: true },
  columns: { 'Content type': (secret) => secret.contentType },
  ways: {
    Set: {
      fields: (current) => [textarea('Value', 'value', 'Line breaks are stored as LF. To keep CR LF, import a file.'), contentType(current), expires()],
      request: (data) => setSecret(data, data.get('value')),
    },
    Import: {
      fields: (current) => [file('A UTF-8 text file. Its whole content becomes the value.'), contentType(current), expires()],
      request: async (data) => setSecret(data, await readText(data.get('file'), VALUE_MAX)),
    },
  },
  reveal: { name: 'value', confidential: true, text: (secret) => secret.value },
};

// Returns the fields that give a new version the protection of `key`, the current version.
const protection = (current, key) => [
  current && !key && notice('Reading the type, HSM protection and operations of the current version needs the permission get. ' +
    'The new version does not inherit them.', 'warn'),
  checkbox('Protect the key with an HSM', 'hsm', { checked: key && isInHsm(key) }),
  key && isLimited(key) &&
    checkbox(`Allow only the current operations: ${operationsText(key.key_ops)}`, 'limited', { checked: true }),
];

// Applies the fields of protection() to the members of a new key. An imported key keeps its own limits too.
function protect(data, members, key) {
  const kty = data.has('hsm') && members.kty ? `${family(members)}-HSM` : members.kty;
  if (!data.has('limited')) return { ...members, kty };
  const key_ops = key.key_ops.filter((each) => members.key_ops?.includes(each) ?? true);
  if (key_ops.length === 0) throw new Error('File: its key_ops allow none of the current operations.');
  return { ...members, kty, key_ops };
}

const keyWay = {
  settings: keySettings,
  loses: (key) => (isInHsm(key) ? 'is protected by an HSM' : isLimited(key) && 'has limited operations'),
};

const keys = {
  path: 'keys',
  one: 'key',
  title: 'Keys',
  can: { editDates: true },
  columns: {},
  details: keyDetails,
  ways: {
    Generate: {
      ...keyWay,
      fields: (current, key) => [keyType(ALL_TYPES, current, key), protection(current, key), expires()],
      request: (data, key) =>
        ['POST', '/create', { ...protect(data, ALL_TYPES[data.get('type')], key), attributes: attributesOf(data) }],
    },
    Import: {
      ...keyWay,
      fields: (current, key) =>
        [file('A private key: PEM without a password, or a JSON Web Key.'), protection(current, key), expires()],
      request: async (data, key) =>
        ['PUT', '', { key: protect(data, await readKey(data.get('file')), key), attributes: attributesOf(data) }],
    },
  },
  reveal: { name: 'public key', text: ({ key }) => JSON.stringify(key, null, 2) },
};

const certificates = {
  path: 'certificates',
  one: 'certificate',
  title: 'Certificates',
  can: {},
  columns: { Subject: ({ subject }) => subject },
  facts: ({ x5t }) => ({ Thumbprint: x5t && code(hex(fromBase64(x5t))) }),
  details: certificateDetails,
  pending: ({ x5t }) => !x5t,
  ways: {
    Generate: {
      settings: (vault, name) => vaultHost(vault).get(`/certificates/${name}/policy`),
      loses: (policy) => policy.key_props.reuse_key && 'reuses its key',
      fields: (current, policy) => [
        current && notice('These settings replace the policy of the certificate, including its issuer and renewal settings.', 'warn'),
        input('Subject', 'subject', { required: true, hint: 'For example CN=shop.example.org. The certificate is self-signed.' }),
        input('DNS names', 'names', { hint: 'Optional. Separate names with commas.' }),
        input('Valid for (months)', 'months', { type: 'number', min: 1, value: 12, required: true }),
        keyType(KEY_TYPES, current, policy?.key_props),
        current && checkbox('Reuse the current key, if it has this type', 'reuse', { checked: policy?.key_props.reuse_key }),
        checkbox('Private key can be read from its secret', 'exportable', { checked: policy?.key_props.exportable ?? !current }),
      ],
      request: (data) => ['POST', '/create', {
        policy: {
          issuer: { name: 'Self' },
          key_props: { ...KEY_TYPES[data.get('type')], exportable: data.has('exportable'), reuse_key: data.has('reuse') },
          x509_props: {
            subject: data.get('subject'),
            sans: { dns_names: data.get('names').match(/[^\s,]+/g) ?? [] },
            validity_months: Number(data.get('months')),
          },
        },
      }],
    },
    Import: {
      fields: () => [
        file('PKCS#12 (.pfx) or PEM, with the private key.'),
        input('Password', 'password', { type: 'password', autocomplete: 'new-password', hint: 'Needed only if the file is password-protected.' }),
      ],
      request: async (data) =>
        ['POST', '/import', { value: toBase64url(await readBytes(data.get('file'))), pwd: data.get('password') || undefined }],
    },
  },
  reveal: {
    name: 'certificate',
    text: ({ cer }) => `-----BEGIN CERTIFICATE-----\n${cer.replace(/.{1,64}/g, '$&\n')}-----END CERTIFICATE-----\n`,
  },
};

export const KINDS = [secrets, keys, certificates];
