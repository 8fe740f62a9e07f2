// Reads X.509 certificates (RFC 5280 4.1), so that pages can show what the API lacks, and forms can
// show what an import would change. The node validates them; this module does not.
import { fromBase64 } from './files.js';

// The short names of attribute types, by their object identifier.
const TYPES = {
  '2.5.4.3': 'CN',
  '2.5.4.4': 'SN',
  '2.5.4.5': 'serialNumber',
  '2.5.4.6': 'C',
  '2.5.4.7': 'L',
  '2.5.4.8': 'ST',
  '2.5.4.9': 'street',
  '2.5.4.10': 'O',
  '2.5.4.11': 'OU',
  '2.5.4.12': 'title',
  '2.5.4.13': 'description',
  '2.5.4.15': 'businessCategory',
  '2.5.4.17': 'postalCode',
  '2.5.4.18': 'postOfficeBox',
  '2.5.4.20': 'telephoneNumber',
  '2.5.4.42': 'GN',
  '2.5.4.43': 'initials',
  '2.5.4.44': 'generationQualifier',
  '2.5.4.46': 'dnQualifier',
  '2.5.4.65': 'pseudonym',
  '2.5.4.97': 'organizationIdentifier',
  '0.9.2342.19200300.100.1.1': 'UID',
  '0.9.2342.19200300.100.1.25': 'DC',
  '1.2.840.113549.1.9.1': 'emailAddress',
  '1.2.840.113549.1.9.2': 'unstructuredName',
  '1.2.840.113549.1.9.8': 'unstructuredAddress',
  '1.3.6.1.4.1.311.60.2.1.1': 'jurisdictionL',
  '1.3.6.1.4.1.311.60.2.1.2': 'jurisdictionST',
  '1.3.6.1.4.1.311.60.2.1.3': 'jurisdictionC',
};
const ENCODINGS = { 0x14: 'latin1', 0x1e: 'utf-16be' }; // TeletexString and BMPString
const CURVES = { '1.2.840.10045.3.1.7': 'P-256', '1.3.132.0.34': 'P-384', '1.3.132.0.35': 'P-521', '1.3.132.0.10': 'P-256K' };
const TAGS = { boolean: 0x01, sequence: 0x30, version: 0xa0, extensions: 0xa3 };
const IDS = {
  alternativeNames: '2.5.29.17',
  basicConstraints: '2.5.29.19',
  upn: '1.3.6.1.4.1.311.20.2.3',
  rsa: '1.2.840.113549.1.1.1',
  data: '1.2.840.113549.1.7.1',
  pbes2: '1.2.840.113549.1.5.13',
  keyBag: '1.2.840.113549.1.12.10.1.1',
  shroudedKeyBag: '1.2.840.113549.1.12.10.1.2',
};

// Splits DER into its consecutive elements, each with its tag and the bytes of its content.
function elementsOf({ bytes }) {
  const elements = [];
  for (let at = 0; at < bytes.length;) {
    const [tag, first] = bytes.subarray(at);
    const start = at + 2 + (first < 0x80 ? 0 : first - 0x80);
    const long = numberOf(bytes.subarray(at + 2, start));
    at = start + (first < 0x80 ? first : long);
    elements.push({ tag, bytes: bytes.subarray(start, at) });
  }
  return elements;
}

// Follows a path of indexes into nested elements.
const inside = (element, ...path) => path.reduce((outer, index) => elementsOf(outer)[index], element);
const textOf = ({ bytes }) => new TextDecoder().decode(bytes);
const numberOf = (bytes) => bytes.reduce((n, byte) => n * 256 + byte, 0);

function dotted({ bytes }) {
  const numbers = [0];
  for (const byte of bytes) {
    numbers.push(numbers.pop() * 128 + (byte & 0x7f));
    if (byte < 0x80) numbers.push(0);
  }
  const top = Math.min(Math.floor(numbers[0] / 40), 2); // The first number holds two arcs.
  return [top, numbers[0] - top * 40, ...numbers.slice(1, -1)].join('.');
}

function attributeText(attribute) {
  const [type, { tag, bytes }] = elementsOf(attribute);
  const value = new TextDecoder(ENCODINGS[tag]).decode(bytes).replace(/[\\,+"<>;]|^[# ]| $/g, '\\$&');
  return `${TYPES[dotted(type)] ?? dotted(type)}=${value}`;
}

// Returns a name in the form of RFC 4514, like the API's subjects.
const nameText = (name) => elementsOf(name).map((part) => elementsOf(part).map(attributeText).reverse().join(' + ')).reverse().join(', ');

function addressText({ bytes }) {
  if (bytes.length !== 16) return bytes.join('.');
  const groups = Array.from({ length: 8 }, (_, i) => numberOf(bytes.subarray(2 * i, 2 * i + 2)).toString(16));
  return new URL(`https://[${groups.join(':')}]`).hostname.slice(1, -1);
}

// Returns an alternative name as a policy spells it, or with its kind if no policy can hold it.
function alternativeText(name) {
  switch (name.tag) {
    case 0x81: case 0x82: case 0x86: return textOf(name);
    case 0x87: return addressText(name);
    case 0x88: return `registered ID ${dotted(name)}`;
    case 0xa4: return `directory name ${nameText(inside(name, 0))}`;
    case 0xa0: {
      const [type, value] = [dotted(inside(name, 0)), textOf(inside(name, 1, 0)).replace(/\p{Cc}/gu, '')];
      return type === IDS.upn ? value : `other name ${type} (${value})`;
    }
    default: return 'a name of another kind';
  }
}

function keyOf(info) {
  const [algorithm, parameters] = elementsOf(inside(info, 0));
  if (dotted(algorithm) !== IDS.rsa) return `EC ${CURVES[dotted(parameters)] ?? 'of another curve'}`;
  const { bytes } = inside({ bytes: inside(info, 1).bytes.subarray(1) }, 0, 0);
  return `RSA ${bytes.length * 8 - (Math.clz32(bytes[0]) - 24)}`;
}

// Returns Unix seconds for a UTCTime or a GeneralizedTime.
const secondsOf = (time) => Date.parse(textOf(time)
  .replace(/^\d{12}Z$/, (text) => (text < '50' ? '20' : '19') + text)
  .replace(/^(....)(..)(..)(..)(..)(..)/, '$1-$2-$3T$4:$5:$6')) / 1000;

// Returns a certificate's issuer, subject, alternative names, dates and key type, and whether it is
// a CA. Returns undefined if `bytes` is not DER.
export function readCertificate(bytes) {
  try {
    const parts = elementsOf(inside({ bytes }, 0, 0)).filter(({ tag }) => tag !== TAGS.version);
    const [, , issuer, validity, subject, key] = parts;
    const extensions = parts.filter(({ tag }) => tag === TAGS.extensions).flatMap((each) => elementsOf(inside(each, 0)).map(elementsOf));
    const extension = (id) => extensions.filter(([type]) => dotted(type) === id).flatMap((each) => elementsOf(inside(each.at(-1), 0)));
    const [nbf, exp] = elementsOf(validity).map(secondsOf);
    return {
      issuer: nameText(issuer),
      subject: nameText(subject),
      names: extension(IDS.alternativeNames).map(alternativeText),
      isCa: extension(IDS.basicConstraints).some((each) => each.tag === TAGS.boolean && each.bytes[0] > 0),
      keyType: keyOf(key),
      nbf,
      exp,
    };
  } catch {
    return undefined;
  }
}

// ---- files to import

const HASHES = { '1.2.840.113549.2.7': 'SHA-1', '1.2.840.113549.2.9': 'SHA-256', '1.2.840.113549.2.10': 'SHA-384', '1.2.840.113549.2.11': 'SHA-512' };
const AES_BITS = { '2.16.840.1.101.3.4.1.2': 128, '2.16.840.1.101.3.4.1.42': 256 };

// Decrypts an EncryptedContentInfo with PBES2 (RFC 8018 6.2). Browsers lack the older ciphers.
async function decrypted(info, password) {
  const [, scheme, content] = elementsOf(info);
  if (dotted(inside(scheme, 0)) !== IDS.pbes2) throw new TypeError();
  const [salt, rounds, ...optional] = elementsOf(inside(scheme, 1, 0, 1));
  const [cipher, iv] = elementsOf(inside(scheme, 1, 1));
  const prf = optional.find(({ tag }) => tag === TAGS.sequence);
  const hash = prf ? HASHES[dotted(inside(prf, 0))] : 'SHA-1';
  const secret = await crypto.subtle.importKey('raw', new TextEncoder().encode(password), 'PBKDF2', false, ['deriveKey']);
  const key = await crypto.subtle.deriveKey({ name: 'PBKDF2', hash, salt: salt.bytes, iterations: numberOf(rounds.bytes) },
    secret, { name: 'AES-CBC', length: AES_BITS[dotted(cipher)] }, false, ['decrypt']);
  const plain = await crypto.subtle.decrypt({ name: 'AES-CBC', iv: iv.bytes }, key, content.bytes).catch(() => {
    throw Object.assign(new Error('Password: it does not open this file.'), { isWrongPassword: true });
  });
  return { bytes: new Uint8Array(plain) };
}

// Returns the certificates of a PKCS#12 file (RFC 7292 4).
async function certificatesOfPkcs12(bytes, password) {
  const safes = await Promise.all(elementsOf(inside({ bytes }, 0, 1, 1, 0, 0)).map((safe) =>
    (dotted(inside(safe, 0)) === IDS.data ? inside(safe, 1, 0) : decrypted(inside(safe, 1, 0, 1), password))));
  return safes.flatMap((safe) => elementsOf(inside(safe, 0)))
    .filter((bag) => ![IDS.keyBag, IDS.shroudedKeyBag].includes(dotted(inside(bag, 0))))
    .map((bag) => inside(bag, 1, 0, 1, 0).bytes);
}

const certificatesOfPem = (text) => [...text.matchAll(/-----BEGIN ([^-]+)-----([^-]*)/g)]
  .filter(([, label]) => !/ (KEY|PARAMETERS)$/.test(label)).map(([, , base64]) => fromBase64(base64));

// Returns readCertificate() of the first certificate in a file's chain, or undefined if the browser cannot tell which that is.
export async function readLeaf(bytes, password) {
  try {
    const text = textOf({ bytes });
    const found = text.includes('-----BEGIN ') ? certificatesOfPem(text) : await certificatesOfPkcs12(bytes, password);
    const all = [...new Map(found.map((each) => [String(each), each])).values()].map(readCertificate);
    const leaves = all.filter((each) => !all.some((other) => other !== each && other.issuer === each.subject));
    return leaves.length === 1 ? leaves[0] : undefined;
  } catch (error) {
    if (error.isWrongPassword) throw error;
    return undefined;
  }
}
