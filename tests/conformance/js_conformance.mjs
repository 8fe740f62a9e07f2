/*
 * Tests the Azure SDK for JavaScript against a service with the Azure Key Vault API. KV_MODULES: the
 * folder whose node_modules has the SDK; all other KV_* as tests/conformance/run sets them. With V=1 it also says what
 * passes. Ends with "N passed, N failed".
 */
import { execFileSync } from 'node:child_process';
import { createHash, createPublicKey, generateKeyPairSync, randomBytes, verify, X509Certificate } from 'node:crypto';
import { existsSync, writeFileSync } from 'node:fs';
import { createRequire } from 'node:module';

const sdk = createRequire(process.env.KV_MODULES + '/');
const { ClientSecretCredential, EnvironmentCredential } = sdk('@azure/identity');
const { SecretClient, parseKeyVaultSecretIdentifier } = sdk('@azure/keyvault-secrets');
const { CryptographyClient, KeyClient } = sdk('@azure/keyvault-keys');
const { CertificateClient } = sdk('@azure/keyvault-certificates');
const { KeyVaultManagementClient } = sdk('@azure/arm-keyvault');

const { KV_ARM: arm, KV_SUFFIX: suffix, KV_LOGIN: login, KV_TENANT: tenant, KV_SUB: subscription, KV_RG: group,
    KV_LOCATION: location, KV_CLIENT_ID: id, KV_CLIENT_SECRET: secret } = process.env;
const [A, B, P] = [process.env.KV_VAULT_A, process.env.KV_VAULT_B, process.env.KV_VAULT_P];
const url = (vault) => `https://${vault}${suffix}`;

// ---------------------------------------------------------------- checks

let passed = 0, failed = 0;
function note(name, ok, why) {
    if (ok) {
        passed++;
        if (process.env.V) console.log(`ok    ${name}`);
    } else {
        failed++;
        console.log(`FAIL  ${name}: ${why}`);
    }
}
const show = (value) => String(JSON.stringify(value)).slice(0, 400);

/** What `act` gives must be all that `right` asks for; gives it back. */
async function check(name, act, right = () => true) {
    try {
        const got = await act();
        note(name, right(got), show(got));
        return got;
    } catch (e) {
        note(name, false, `${e.name}: ${e.message}`.slice(0, 400));
        return undefined;
    }
}

/** `act` must be refused with this status (undefined: by the SDK itself), and with words that have all these texts. */
async function refused(name, status, texts, act) {
    try {
        note(name, false, `was not refused: ${show(await act())}`);
    } catch (e) {
        const said = `${e.code} ${e.message} ${e.response?.bodyAsText ?? ''} ${JSON.stringify(e.details ?? '')}`;
        const missing = texts.filter((text) => !said.includes(text));
        note(name, e.statusCode === status && missing.length === 0, `${e.statusCode} ${said}`.slice(0, 500));
    }
}
async function all(pages) {
    const out = [];
    for await (const one of pages) out.push(one);
    return out;
}
const names = async (pages) => (await all(pages)).map((one) => one.name).sort();
const same = (a, b) => Buffer.compare(Buffer.from(a), Buffer.from(b)) === 0;
const fast = { intervalInMs: 200 };
const done = async (begun) => (await begun).pollUntilDone();

// ---------------------------------------------------------------- who one is

const here = { authorityHost: login, disableInstanceDiscovery: true };
const who = new ClientSecretCredential(tenant, id, secret, here);
const scope = `https://${suffix.slice(1)}/.default`;
await check('a token', () => who.getToken(scope),
    (t) => t.token.split('.').length === 3 && t.expiresOnTimestamp > Date.now());
const adfs = new ClientSecretCredential('adfs', id, secret, { authorityHost: login });
await check('a token, tenant adfs', () => adfs.getToken(scope),
    (t) => t.token.split('.').length === 3);
await check('a token from the environment', () => {
    Object.assign(process.env, { AZURE_CLIENT_ID: id, AZURE_CLIENT_SECRET: secret }); // kluis az-env says the rest
    return new EnvironmentCredential().getToken(scope);
}, (t) => t.token.split('.').length === 3);
try {
    await new ClientSecretCredential(tenant, id, 'wrong', here).getToken(scope);
    note('a wrong secret', false, 'was taken');
} catch (e) {
    note('a wrong secret', e.message.includes('7000215'), e.message);
}

// ---------------------------------------------------------------- vaults

const manager = { endpoint: arm, credentials: { scopes: [`${arm}/.default`] } };
const { vaults } = new KeyVaultManagementClient(who, subscription, manager);
const create = (name, more = {}) => vaults.createOrUpdate(group, name, {
    location,
    properties: {
        tenantId: tenant, sku: { family: 'A', name: 'standard' }, accessPolicies: [], enableRbacAuthorization: true, ...more,
    },
});
await check('vault: create', () => create(A),
    (v) => v.name === A && v.properties.vaultUri.replace(/\/$/, '') === url(A) && v.properties.softDeleteRetentionInDays === 90);
await check('vault: 7 days', () => create(B, { softDeleteRetentionInDays: 7 }),
    (v) => v.properties.softDeleteRetentionInDays === 7);
await check('vault: purge protection', () => create(P, { enablePurgeProtection: true, softDeleteRetentionInDays: 8 }),
    (v) => v.properties.enablePurgeProtection === true);
await check('vault: get', () => vaults.get(group, A),
    (v) => v.location === location && v.properties.provisioningState === 'Succeeded');
await check('vault: of the group', () => names(vaults.listByResourceGroup(group)),
    (l) => same(l.join(), [A, B, P].sort().join()));
await check('vault: of the subscription', () => names(vaults.listBySubscription()), (l) => l.includes(A));
await check('vault: name in use', () => vaults.checkNameAvailability({ name: A, type: 'Microsoft.KeyVault/vaults' }),
    (r) => r.nameAvailable === false && r.reason === 'AlreadyExists');
await check('vault: name that is free', () => vaults.checkNameAvailability({ name: 'kvfree', type: 'Microsoft.KeyVault/vaults' }),
    (r) => r.nameAvailable === true);
await check('vault: tags', () => vaults.update(group, A, { tags: { a: 'b' } }), (v) => v.tags.a === 'b');
const somebody = { tenantId: tenant, objectId: '12121212-0000-4000-8000-000000000001', permissions: { secrets: ['get'] } };
const policies = { properties: { accessPolicies: [somebody] } };
await check('vault: add an access policy', () => vaults.updateAccessPolicy(group, A, 'add', policies),
    (r) => r.properties.accessPolicies.length === 1);
await check('vault: remove an access policy', () => vaults.updateAccessPolicy(group, A, 'remove', policies));
await refused('vault: none', 404, ['ResourceNotFound'], () => vaults.get(group, 'kvnone'));
await check('vault: another one', () => create('kvdel'));
await check('vault: delete', () => vaults.delete(group, 'kvdel'));
await check('vault: get deleted', () => vaults.getDeleted('kvdel', location),
    (d) => d.properties.scheduledPurgeDate > d.properties.deletionDate);
await check('vault: list deleted', () => names(vaults.listDeleted()), (l) => l.includes('kvdel'));
await refused('vault: the name of a deleted one', 409, ['deleted state'], () => create('kvdel'));
await check('vault: recover', () => create('kvdel', { createMode: 'recover' }), (v) => v.name === 'kvdel');
await check('vault: delete again', () => vaults.delete(group, 'kvdel'));
await check('vault: purge', () => vaults.purgeDeleted('kvdel', location, { updateIntervalInMs: 200 }));
await refused('vault: purged', 404, [], () => vaults.getDeleted('kvdel', location));

// ---------------------------------------------------------------- secrets

const [secrets, others, kept] = [A, B, P].map((vault) => new SecretClient(url(vault), who));
const expires = new Date('2033-01-02T03:04:05Z');
const text = 'b\u00e9ta \u{1F511}';
await check('secret: set', () => secrets.setSecret('s1', 'alpha', { contentType: 'text/plain', tags: { t: 'x' } }),
    (s) => s.value === 'alpha' && s.properties.contentType === 'text/plain' && s.properties.tags.t === 'x');
const first = (await secrets.getSecret('s1')).properties.version;
await check('secret: set again', () => secrets.setSecret('s1', text, { expiresOn: expires }),
    (s) => s.value === text && s.properties.expiresOn.getTime() === expires.getTime() && s.properties.version !== first);
await check('secret: get', () => secrets.getSecret('s1'),
    (s) => s.value === text && s.properties.recoverableDays === 90);
await check('secret: its id', async () => parseKeyVaultSecretIdentifier((await secrets.getSecret('s1')).properties.id),
    (i) => i.vaultUrl === url(A) && i.name === 's1' && /^[0-9a-f]{32}$/.test(i.version));
await check('secret: an older version', () => secrets.getSecret('s1', { version: first }), (s) => s.value === 'alpha');
await check('secret: versions', () => all(secrets.listPropertiesOfSecretVersions('s1')), (l) => l.length === 2);
await check('secret: disable', () => secrets.updateSecretProperties('s1', first, { enabled: false }),
    (p) => p.enabled === false);
await refused('secret: get a disabled one', 403, ['SecretDisabled'], () => secrets.getSecret('s1', { version: first }));
await refused('secret: none', 404, ['SecretNotFound', 'was not found in this key vault'],
    () => secrets.getSecret('none'));
await refused('secret: no version', 404, ['SecretNotFound'],
    () => secrets.getSecret('s1', { version: '0'.repeat(32) }));
await refused('secret: a name that cannot be', 400, ['BadParameter'], () => secrets.setSecret('bad_name', 'x'));
await refused('secret: a value that is too long', 413, ['value'], () => secrets.setSecret('long', 'x'.repeat(25601)));
writeFileSync(process.env.KV_HALF, ''); // a node may be killed now
await Promise.all(Array.from({ length: 30 }, (_, i) => secrets.setSecret(`page${i}`, String(i))));
// Keep writing until the node is dead, because a restore that is retried after the kill may find its own result.
const killDeadline = Date.now() + 60000;
while (process.env.KV_KILLED && !existsSync(process.env.KV_KILLED)) {
    if (Date.now() > killDeadline) throw new Error('the leader was not killed');
    await secrets.setSecret('page0', '0');
}
await check('secret: list', () => names(secrets.listPropertiesOfSecrets()),
    (l) => l.length === 31 && l.includes('page29'));
await check('secret: pages of 10', async () => {
    const sizes = [];
    for await (const page of secrets.listPropertiesOfSecrets().byPage({ maxPageSize: 10 })) sizes.push(page.length);
    return sizes;
}, (l) => l[0] === 10 && l.reduce((a, b) => a + b) === 31);
const copy = await check('secret: backup', () => secrets.backupSecret('s1'), (b) => b.length > 32);
await check('secret: restore elsewhere', () => others.restoreSecretBackup(copy), (p) => p.name === 's1');
await check('secret: restored value', () => others.getSecret('s1'),
    (s) => s.value === text && s.properties.recoverableDays === 7);
await refused('secret: restore onto a name in use', 409, ['Conflict'], () => secrets.restoreSecretBackup(copy));
await refused('secret: restore what is no backup', 400, ['Malformed backup blob'],
    () => others.restoreSecretBackup(Buffer.from('garbage')));
await check('secret: delete', () => done(secrets.beginDeleteSecret('s1', fast)),
    (d) => d.recoveryId === `${url(A)}/deletedsecrets/s1` && d.scheduledPurgeDate - d.deletedOn === 90 * 86400e3);
await refused('secret: get a deleted one', 404, ['SecretNotFound'], () => secrets.getSecret('s1'));
await refused('secret: the name of a deleted one', 409, ['ObjectIsDeletedButRecoverable'],
    () => secrets.setSecret('s1', 'x'));
await check('secret: get what is deleted', () => secrets.getDeletedSecret('s1'), (d) => d.name === 's1');
await check('secret: list deleted', () => names(secrets.listDeletedSecrets()), (l) => l.join() === 's1');
await check('secret: recover', () => done(secrets.beginRecoverDeletedSecret('s1', fast)),
    (p) => p.name === 's1');
await check('secret: recovered', () => secrets.getSecret('s1'), (s) => s.value === text);
await done(secrets.beginDeleteSecret('s1', fast));
await check('secret: purge', () => secrets.purgeDeletedSecret('s1'));
await refused('secret: purged', 404, ['Deleted Secret not found'], () => secrets.getDeletedSecret('s1'));
await check('secret: restore what was purged', () => secrets.restoreSecretBackup(copy), (p) => p.name === 's1');
await kept.setSecret('p1', 'x');
await done(kept.beginDeleteSecret('p1', fast));
await refused('secret: purge in a protected vault', 403, ['purge protection'], () => kept.purgeDeletedSecret('p1'));

// ---------------------------------------------------------------- keys

const [keys, otherKeys] = [A, B].map((vault) => new KeyClient(url(vault), who));
const rsa = await check('key: create RSA', () => keys.createRsaKey('k1', { keySize: 2048 }),
    (k) => k.keyType === 'RSA' && k.key.n.length === 256 && k.keyOperations.includes('wrapKey'));
const ec = await check('key: create EC', () => keys.createEcKey('kec', { curve: 'P-384' }),
    (k) => k.key.crv === 'P-384' && k.key.x.length === 48);
await check('key: get', () => keys.getKey('k1'), (k) => k.id === rsa.id);
await check('key: list', () => names(keys.listPropertiesOfKeys()), (l) => l.join() === 'k1,kec');
await check('key: tags', () => keys.updateKeyProperties('k1', rsa.properties.version, { tags: { a: 'b' } }),
    (k) => k.properties.tags.a === 'b');
const plain = Buffer.from('plain text');
const using = (id) => new CryptographyClient(id, who);
const use = using(rsa.id);
for (const algorithm of ['RSA-OAEP', 'RSA-OAEP-256']) {
    const sealed = await check(`key: encrypt ${algorithm}`, () => use.encrypt({ algorithm, plaintext: plain }),
        (r) => r.result.length === 256);
    await check(`key: decrypt ${algorithm}`, () => use.decrypt({ algorithm, ciphertext: sealed.result }),
        (r) => same(r.result, plain));
}
const inner = randomBytes(32);
const wrapped = await check('key: wrap', () => use.wrapKey('RSA-OAEP', inner), (r) => r.result.length === 256);
await check('key: unwrap', () => use.unwrapKey('RSA-OAEP', wrapped.result), (r) => same(r.result, inner));
const digest = createHash('sha256').update(plain).digest();
for (const algorithm of ['RS256', 'PS256']) {
    const signature = await check(`key: sign ${algorithm}`, () => use.sign(algorithm, digest),
        (r) => r.result.length === 256);
    await check(`key: verify ${algorithm}`, () => use.verify(algorithm, digest, signature.result),
        (r) => r.result === true);
}
await check('key: a signature that is another\'s', () => use.verify('RS256', digest, randomBytes(256)),
    (r) => r.result === false);
await check('key: ES384, as openssl sees it', async () => {
    const { result } = await using(ec.id).sign('ES384', createHash('sha384').update(plain).digest());
    const [x, y] = [ec.key.x, ec.key.y].map((part) => Buffer.from(part).toString('base64url'));
    const key = createPublicKey({ key: { kty: 'EC', crv: 'P-384', x, y }, format: 'jwk' });
    return verify('sha384', plain, { key, dsaEncoding: 'ieee-p1363' }, result);
}, (ok) => ok);
await refused('key: encrypt with a curve', undefined, ['not supported'],
    () => using(ec.id).encrypt({ algorithm: 'RSA-OAEP', plaintext: plain }));
await check('key: rotate', () => keys.rotateKey('k1'), (k) => k.properties.version !== rsa.properties.version);
await check('key: versions', () => all(keys.listPropertiesOfKeyVersions('k1')), (l) => l.length === 2);
const inTime = { expiresIn: 'P2Y', lifetimeActions: [{ action: 'Rotate', timeAfterCreate: 'P90D' }] };
await check('key: set when it rotates', () => keys.updateKeyRotationPolicy('k1', inTime),
    (p) => p.expiresIn === 'P2Y');
await check('key: when it rotates', () => keys.getKeyRotationPolicy('k1'),
    (p) => p.lifetimeActions.some((a) => a.timeAfterCreate === 'P90D'));
await check('key: random bytes', () => keys.getRandomBytes(16), (b) => b.length === 16);
const pair = generateKeyPairSync('rsa', { modulusLength: 2048 }).privateKey.export({ format: 'jwk' });
const parts = Object.fromEntries(['n', 'e', 'd', 'p', 'q', 'dp', 'dq', 'qi'].map((p) => [p, Buffer.from(pair[p], 'base64url')]));
await check('key: import', () => keys.importKey('kimp', { kty: 'RSA', keyOps: ['sign', 'verify'], ...parts }),
    (k) => same(k.key.n, parts.n) && !k.key.d);
await refused('key: use for what it is not', undefined, ['not supported'],
    async () => new CryptographyClient((await keys.getKey('kimp')).id, who).decrypt({ algorithm: 'RSA-OAEP', ciphertext: randomBytes(256) }));
const keyCopy = await check('key: backup', () => keys.backupKey('k1'), (b) => b.length > 32);
await check('key: restore elsewhere', () => otherKeys.restoreKeyBackup(keyCopy), (k) => k.name === 'k1');
await check('key: what is restored decrypts', async () => {
    const { result } = await use.encrypt({ algorithm: 'RSA-OAEP', plaintext: plain });
    return using(`${url(B)}/keys/k1/${rsa.properties.version}`).decrypt({ algorithm: 'RSA-OAEP', ciphertext: result });
}, (r) => same(r.result, plain));
await refused('key: restore onto a name in use', 409, ['Conflict'], () => keys.restoreKeyBackup(keyCopy));
await check('key: delete', () => done(keys.beginDeleteKey('k1', fast)),
    (d) => d.properties.recoveryId === `${url(A)}/deletedkeys/k1`);
await refused('key: the name of a deleted one', 409, ['ObjectIsDeletedButRecoverable'], () => keys.createRsaKey('k1'));
await check('key: list deleted', () => names(keys.listDeletedKeys()), (l) => l.join() === 'k1');
await check('key: recover', () => done(keys.beginRecoverDeletedKey('k1', fast)),
    (k) => k.name === 'k1');
await done(keys.beginDeleteKey('k1', fast));
await check('key: purge', () => keys.purgeDeletedKey('k1'));
await refused('key: purged', 404, ['KeyNotFound'], () => keys.getKey('k1'));

// ---------------------------------------------------------------- certificates

const [certificates, otherCertificates] = [A, B].map((vault) => new CertificateClient(url(vault), who));
const policy = { issuerName: 'Self', subject: 'CN=www.example.com', validityInMonths: 12, contentType: 'application/x-pkcs12' };
const made = await check('certificate: create', () => done(certificates.beginCreateCertificate('c1', policy, fast)),
    (c) => new X509Certificate(Buffer.from(c.cer)).subject === 'CN=www.example.com' && c.policy.issuerName === 'Self');
await check('certificate: get', () => certificates.getCertificate('c1'),
    (c) => c.keyId.includes('/keys/c1/') && c.secretId.includes('/secrets/c1/'));
await check('certificate: its thumbprint', async () => (await certificates.getCertificate('c1')).properties.x509Thumbprint,
    (p) => same(p, createHash('sha1').update(made.cer).digest()));
await check('certificate: a version', () => certificates.getCertificateVersion('c1', made.properties.version),
    (c) => same(c.cer, made.cer));
await check('certificate: its policy', () => certificates.getCertificatePolicy('c1'), (p) => p.validityInMonths === 12);
await check('certificate: another policy', async () => {
    await certificates.updateCertificatePolicy('c1', { ...policy, validityInMonths: 6 }); // gives back nothing
    return certificates.getCertificatePolicy('c1');
}, (p) => p.validityInMonths === 6);
await check('certificate: list', () => names(certificates.listPropertiesOfCertificates()), (l) => l.join() === 'c1');
await check('certificate: tags', () => certificates.updateCertificateProperties('c1', made.properties.version, { tags: { a: 'b' } }),
    (c) => c.properties.tags.a === 'b');
await check('certificate: its secret is PKCS#12', () => secrets.getSecret('c1'),
    (s) => Buffer.from(s.value, 'base64')[0] === 0x30);
await check('certificate: its key', () => keys.getKey('c1'), (k) => k.properties.managed === true);
const file = Buffer.from((await secrets.getSecret('c1')).value, 'base64');
await check('certificate: import', () => certificates.importCertificate('cimp', file),
    (c) => same(c.cer, made.cer));
await check('certificate: its secret as PEM', () => secrets.getSecret('c1', { outContentType: 'application/x-pem-file' }),
    (s) => s.value.includes('PRIVATE KEY') && same(new X509Certificate(s.value).raw, made.cer));
await check('certificate: import in the given order',
    () => certificates.importCertificate('corder', file, { preserveCertificateOrder: true }),
    (c) => same(c.cer, made.cer));
const subjectAlternativeNames = { ipAddresses: ['192.0.2.7'], uniformResourceIdentifiers: ['spiffe://example.com/web'] };
const issueNamed = () => done(certificates.beginCreateCertificate('cnames', { ...policy, subjectAlternativeNames }, fast));
const named = await check('certificate: IP and URI names', issueNamed, (c) => {
    const { subjectAltName } = new X509Certificate(Buffer.from(c.cer));
    return subjectAltName.includes('IP Address:192.0.2.7') && subjectAltName.includes('URI:spiffe://example.com/web');
});
await check('certificate: the previous version of its secret', () => issueNamed().then(() => secrets.getSecret('cnames')),
    (s) => s.properties.previousVersion === named.properties.version);
const operation = (poller) => JSON.parse(poller.toString()).state.certificateOperation;
const elsewhere = { issuerName: 'Unknown', subject: 'CN=p' };
await check('certificate: for another CA', () => certificates.beginCreateCertificate('cp', elsewhere, fast),
    (p) => !p.isDone());
const request = await check('certificate: its request', () => certificates.getCertificateOperation('cp', fast),
    (p) => operation(p).status === 'inProgress' && operation(p).issuerName === 'Unknown');
await check('certificate: cancel the request', async () => {
    await request.cancelOperation();
    return request;
}, (p) => operation(p).cancellationRequested === true);
await check('certificate: forget the request', () => certificates.deleteCertificateOperation('cp'));
await refused('certificate: no request', 404, ['CertificateNotFound'],
    () => certificates.getCertificateOperation('cp'));
await check('issuer: create', () => certificates.createIssuer('i1', 'Test', { accountId: 'a', password: 'p' }),
    (i) => i.provider === 'Test');
await check('issuer: get', () => certificates.getIssuer('i1'),
    (i) => i.id.endsWith('/issuers/i1') && i.accountId === 'a');
await check('issuer: list', () => all(certificates.listPropertiesOfIssuers()),
    (l) => l.length === 1 && l[0].id.endsWith('/issuers/i1'));
await check('issuer: delete', () => certificates.deleteIssuer('i1'));
await refused('issuer: none', 404, ['CertificateIssuerNotFound'], () => certificates.getIssuer('i1'));
await check('contacts: set', () => certificates.setContacts([{ email: 'a@example.com', name: 'a', phone: '1' }]));
await check('contacts: get', () => certificates.getContacts(), (l) => l.length === 1 && l[0].email === 'a@example.com');
await check('contacts: delete', () => certificates.deleteContacts());
await refused('contacts: none', 404, ['ContactsNotFound'], () => certificates.getContacts());
const certificateCopy = await check('certificate: backup', () => certificates.backupCertificate('c1'),
    (b) => b.length > 32);
await check('certificate: restore elsewhere', () => otherCertificates.restoreCertificateBackup(certificateCopy),
    (c) => same(c.cer, made.cer));
await refused('certificate: restore onto a name in use', 409, ['Conflict'],
    () => certificates.restoreCertificateBackup(certificateCopy));
await check('certificate: delete', () => done(certificates.beginDeleteCertificate('c1', fast)),
    (d) => d.recoveryId === `${url(A)}/deletedcertificates/c1`);
await refused('certificate: its secret is gone, too', 404, ['SecretNotFound'], () => secrets.getSecret('c1'));
await check('certificate: list deleted', () => names(certificates.listDeletedCertificates()),
    (l) => /^c1,cp-request-[0-9a-f]{8}$/.test(l.join()));
await check('certificate: recover',
    () => done(certificates.beginRecoverDeletedCertificate('c1', fast)),
    (c) => c.name === 'c1');
await check('certificate: its secret is back', () => secrets.getSecret('c1'), (s) => s.name === 'c1');
await done(certificates.beginDeleteCertificate('c1', fast));
await check('certificate: purge', () => certificates.purgeDeletedCertificate('c1'));
await check('certificate: restore what was purged', () => certificates.restoreCertificateBackup(certificateCopy),
    (c) => c.name === 'c1');

// ---------------------------------------------------------------- an internal certificate authority

// The SDK cannot express a CA, or the settings of its issuer.
const kluis = (...words) => execFileSync('kluis', ['certificate', ...words, '--vault-name', A]);
kluis('create', '-n', 'root', '--policy', JSON.stringify({ keyProperties: { keyType: 'EC', exportable: false },
    x509CertificateProperties: { subject: 'CN=Example CA', basicConstraints: { ca: true } } }));
kluis('issuer', 'create', '--issuer-name', 'internal', '--provider-name', 'Kluis', '--ca', 'root',
    '--dns-names', '*.example.com', '--max-lifetime', 'P90D');
const root = new X509Certificate(Buffer.from((await certificates.getCertificate('root')).cer));
const signedByRoot = (c) => new X509Certificate(Buffer.from(c.cer)).verify(root.publicKey);
const issue = (wanted) => done(certificates.beginCreateCertificate('www', wanted, fast));
await check('issuer: update, provider Kluis', () => certificates.updateIssuer('internal', { organizationId: 'shop' }),
    (i) => i.provider === 'Kluis');
await check('certificate: provider Kluis', () => issue({ ...policy, issuerName: 'internal' }),
    (c) => signedByRoot(c) && c.policy.lifetimeActions[0].action === 'AutoRenew');
await check('certificate: renew by the policy that was read',
    async () => issue(await certificates.getCertificatePolicy('www')), signedByRoot);
await refused('certificate: a name outside the list', 400, ['DNS names of the issuer'],
    () => issue({ issuerName: 'internal', subject: 'CN=www.example.org' }));

console.log(`${passed} passed, ${failed} failed`);
process.exit(failed === 0 ? 0 : 1);
