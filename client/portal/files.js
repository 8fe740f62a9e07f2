// Reads uploaded files, saves downloads, and converts them to and from the REST API's encodings.
import { count, h } from './dom.js';

const FILE_MAX = 512 << 10;

export async function readBytes(file, max = FILE_MAX) {
  if (file.size === 0 || file.size > max) {
    throw new Error(`File: ${file.name} has ${count(file.size, 'byte')}; it must have 1 to ${count(max, 'byte')}.`);
  }
  return new Uint8Array(await file.arrayBuffer());
}

// Reads a UTF-8 file exactly, keeping its line endings and any byte order mark.
export async function readText(file, max) {
  const bytes = await readBytes(file, max);
  const noText = new Error(`File: ${file.name} must be text in UTF-8.`);
  if (bytes.includes(0)) throw noText; // UTF-16 without a byte order mark would otherwise pass as UTF-8
  try {
    return new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(bytes);
  } catch {
    throw noText;
  }
}

export function toBase64url(bytes) {
  const STEP = 3 << 12;
  let text = '';
  for (let at = 0; at < bytes.length; at += STEP) text += btoa(String.fromCharCode(...bytes.subarray(at, at + STEP)));
  return text.replaceAll('+', '-').replaceAll('/', '_').replaceAll('=', '');
}

export function fromBase64(text) {
  const binary = atob(text.replaceAll('-', '+').replaceAll('_', '/'));
  return new Uint8Array(binary.length).map((_, i) => binary.charCodeAt(i));
}

export function save(name, content) {
  const href = URL.createObjectURL(new Blob([content], { type: 'application/octet-stream' }));
  h('a', { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), 60_000);
}

// ---- private keys: the API needs a JSON Web Key, which the browser derives from PKCS#8

function der(tag, ...parts) {
  const content = parts.flat();
  const n = content.length;
  return [tag, ...(n < 0x80 ? [n] : n < 0x100 ? [0x81, n] : [0x82, n >> 8, n & 0xff]), ...content];
}

const oid = (hex) => der(0x06, hex.match(/../g).map((byte) => parseInt(byte, 16)));
const curve = (namedCurve, id) => [{ name: 'ECDSA', namedCurve }, der(0x30, oid('2a8648ce3d0201'), oid(id))];

// The supported algorithms, each with the AlgorithmIdentifier (RFC 8017 A.1, RFC 5480 2.1.1) that is
// needed to convert "RSA PRIVATE KEY" and "EC PRIVATE KEY" files to PKCS#8.
const ALGORITHMS = [
  [{ name: 'RSA-PSS', hash: 'SHA-256' }, der(0x30, oid('2a864886f70d010101'), der(0x05))],
  curve('P-256', '2a8648ce3d030107'),
  curve('P-384', '2b81040022'),
  curve('P-521', '2b81040023'),
];

const KEY_BLOCK = /-----BEGIN (RSA |EC )?PRIVATE KEY-----([^-]+)-----END [A-Z ]+-----/;
const CURVE_BLOCK = /-----BEGIN EC PARAMETERS-----[^-]+-----END EC PARAMETERS-----/;

// The text around a PEM key may be a comment, but none of these.
const NO_COMMENTS = {
  'binary data, such as a key in DER': /[^\P{Cc}\s]/u,
  'a JSON Web Key': /"kty"\s*:/,
  'another block': /-{4} ?(BEGIN|END) /,
  // A fingerprint, a path and the rest of a URL do not count.
  'data in base64': /(?<![\w+/.%~-])(?!\/|[\da-fA-F]{60})[A-Za-z\d+/]{60}/,
};

async function keyOfPem(text) {
  const [, bare, base64] = text.match(KEY_BLOCK);
  const bytes = [...fromBase64(base64)];
  const key = await Promise.any(ALGORITHMS.map(([algorithm, identifier]) => {
    const pkcs8 = bare ? der(0x30, der(0x02, 0), identifier, der(0x04, bytes)) : bytes;
    return crypto.subtle.importKey('pkcs8', new Uint8Array(pkcs8), algorithm, true, ['sign']);
  }));
  const { alg, ext, key_ops, ...jwk } = await crypto.subtle.exportKey('jwk', key);
  return jwk;
}

export async function readKey(file) {
  const text = new TextDecoder().decode(await readBytes(file)).trim();
  const blocks = text.match(/(?<=-----BEGIN )(?!EC PARAMETERS)[A-Z\d ]+(?=-----)/g) ?? [];
  if (blocks.length > 1) throw new Error(`File: ${file.name} holds ${blocks.join(', ')}. It must hold only one private key.`);
  const isPem = !text.startsWith('{');
  const rest = isPem && KEY_BLOCK.test(text) ? text.replace(KEY_BLOCK, '\n').replace(CURVE_BLOCK, '\n') : '';
  const extra = Object.keys(NO_COMMENTS).find((what) => NO_COMMENTS[what].test(rest));
  if (extra) throw new Error(`File: besides its PEM key, ${file.name} holds ${extra}. It must hold only one private key.`);
  let key;
  try {
    key = isPem ? await keyOfPem(text) : JSON.parse(text);
    if (typeof key.kty !== 'string') throw new TypeError();
  } catch {
    // Do not show the browser's error message, because it may quote the key.
    throw new Error(`File: ${file.name} must be a JSON Web Key, or PEM without a password (RSA, P-256, P-384, P-521). ` +
      'For other files use kluis key import.');
  }
  // The API ignores these members. Beside key_ops, `use` adds nothing.
  const lost = ['exp', 'nbf', 'revoked', 'x5c', ...(key.key_ops ? [] : ['use'])].find((name) => key[name]);
  const advice = lost === 'use' ? 'Remove it, and give the operations as key_ops.' : 'Remove it.';
  if (lost) throw new Error(`File: the member ${lost} of ${file.name} would not be stored. ${advice}`);
  return key;
}
