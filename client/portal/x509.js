// Reads names from an X.509 certificate (RFC 5280 4.1), because the API lacks the issuer's.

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
const VERSION_TAG = 0xa0;

// Splits DER into its consecutive elements, each with its tag and the bytes of its content.
function elementsOf({ bytes }) {
  const elements = [];
  for (let at = 0; at < bytes.length;) {
    const [tag, first] = bytes.subarray(at);
    const start = at + 2 + (first < 0x80 ? 0 : first - 0x80);
    const long = bytes.subarray(at + 2, start).reduce((n, byte) => n * 256 + byte, 0);
    at = start + (first < 0x80 ? first : long);
    elements.push({ tag, bytes: bytes.subarray(start, at) });
  }
  return elements;
}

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

// Returns the issuer and the subject in the form of RFC 4514, like the API's subjects. They are missing if `bytes` is not DER.
export function namesOf(bytes) {
  const textOf = (name) => elementsOf(name).map((part) => elementsOf(part).map(attributeText).reverse().join(' + ')).reverse().join(', ');
  try {
    const [certificate] = elementsOf({ bytes });
    const [signed] = elementsOf(certificate);
    const [, , issuer, , subject] = elementsOf(signed).filter(({ tag }) => tag !== VERSION_TAG);
    return { issuer: textOf(issuer), subject: textOf(subject) };
  } catch {
    return {};
  }
}
