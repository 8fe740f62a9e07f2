#!/usr/bin/python3
"""Tests the Azure SDK for Python against a service with the Azure Key Vault API.

tests/conformance/run sets up the environment. With V=1 the passing checks are printed too.
The last line is "N passed, N failed".
"""
import base64
import datetime as dt
import hashlib
import os
import subprocess
import sys
import time

from azure.core.exceptions import ClientAuthenticationError, HttpResponseError, ResourceExistsError
from azure.core.exceptions import ResourceNotFoundError
from azure.identity import ClientSecretCredential, EnvironmentCredential
from azure.keyvault.certificates import CertificateClient, CertificateContact, CertificatePolicy
from azure.keyvault.keys import JsonWebKey, KeyClient, KeyRotationLifetimeAction, KeyRotationPolicy
from azure.keyvault.keys import KeyRotationPolicyAction
from azure.keyvault.keys.crypto import CryptographyClient, EncryptionAlgorithm, KeyWrapAlgorithm, SignatureAlgorithm
from azure.keyvault.secrets import KeyVaultSecretIdentifier, SecretClient
from azure.mgmt.keyvault import KeyVaultManagementClient
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa

E = os.environ
LOGIN, ARM, SUF = E['KV_LOGIN'], E['KV_ARM'], E['KV_SUFFIX']
SUB, RG, LOC = E['KV_SUB'], E['KV_RG'], E['KV_LOCATION']
CID, CSECRET = E['KV_CLIENT_ID'], E['KV_CLIENT_SECRET']
VA, VB, VP = E['KV_VAULT_A'], E['KV_VAULT_B'], E['KV_VAULT_P']
SCOPE = 'https://' + SUF.lstrip('.') + '/.default'
passed = failed = 0


def url(vault):
    return 'https://' + vault + SUF


def t(name, cond=True, info=''):
    """Counts a check."""
    global passed, failed
    if cond:
        passed += 1
        if E.get('V'):
            print('ok   ', name)
    else:
        failed += 1
        print('FAIL ', name, info)


def run(name, f, check=None):
    """What f() gives must be all that check asks for; gives it back."""
    try:
        r = f()
        t(name, check is None or check(r), repr(r)[:300])
        return r
    except Exception as e:
        t(name, False, '%s: %s' % (type(e).__name__, str(e)[:300]))


def err(name, cls, status, code, f, inner='', text=''):
    """f() must raise cls with this HTTP status, and an answer with these codes and this text."""
    try:
        f()
        t(name, False, 'did not raise')
    except cls as e:
        body = e.response.text() if e.response is not None else ''
        said = str(e) + body
        t(name, e.status_code == status and code in body and inner in body and text in said,
            '%s %s' % (e.status_code, said[:300]))
    except Exception as e:
        t(name, False, 'raised %s: %s' % (type(e).__name__, str(e)[:300]))


# ---- who one is: the tenant of ADFS, with which the SDK asks nobody else about the authority

cred = ClientSecretCredential('adfs', CID, CSECRET, authority=LOGIN)
run('token', lambda: cred.get_token(SCOPE), lambda r: r.token and r.expires_on > time.time())
E.update(AZURE_CLIENT_ID=CID, AZURE_CLIENT_SECRET=CSECRET)  # kluis az-env says the rest
run('token from the environment', lambda: EnvironmentCredential().get_token(SCOPE), lambda r: r.token)
try:
    ClientSecretCredential('adfs', CID, 'wrong', authority=LOGIN).get_token(SCOPE)
    t('wrong secret', False, 'was taken')
except ClientAuthenticationError as e:
    t('wrong secret', 'AADSTS7000215' in str(e), str(e))

# ---- vaults

m = KeyVaultManagementClient(cred, SUB, base_url=ARM, credential_scopes=[ARM + '//.default'])
tid = E['KV_TENANT']


def mk(name, **more):
    """A vault that uses RBAC."""
    properties = {'tenant_id': tid, 'sku': {'family': 'A', 'name': 'standard'}, 'access_policies': [],
                  'enable_rbac_authorization': True, **more}
    return m.vaults.begin_create_or_update(RG, name, {'location': LOC, 'properties': properties}).result()


run('vault create', lambda: mk(VA),
    lambda v: v.properties.vault_uri.rstrip('/') == url(VA) and v.properties.soft_delete_retention_in_days == 90)
run('vault create, 7 days', lambda: mk(VB, soft_delete_retention_in_days=7),
    lambda v: v.properties.soft_delete_retention_in_days == 7)
run('vault create, purge protection', lambda: mk(VP, enable_purge_protection=True, soft_delete_retention_in_days=8),
    lambda v: v.properties.enable_purge_protection is True)
run('vault get', lambda: m.vaults.get(RG, VA), lambda v: v.properties.provisioning_state == 'Succeeded')
run('vault list_by_resource_group', lambda: [v.name for v in m.vaults.list_by_resource_group(RG)],
    lambda l: {VA, VB, VP} <= set(l))
run('vault list_by_subscription', lambda: [v.name for v in m.vaults.list_by_subscription()], lambda l: VA in l)
run('vault list (resources)', lambda: [v.name for v in m.vaults.list()], lambda l: VA in l)
run('check name, taken', lambda: m.vaults.check_name_availability({'name': VA, 'type': 'Microsoft.KeyVault/vaults'}),
    lambda r: r.name_available is False and r.reason == 'AlreadyExists')
run('check name, free',
    lambda: m.vaults.check_name_availability({'name': 'kvfree9', 'type': 'Microsoft.KeyVault/vaults'}),
    lambda r: r.name_available is True)
ap = [{'tenant_id': tid, 'object_id': '12121212-0000-4000-8000-000000000001', 'permissions': {'secrets': ['get']}}]
run('access policy add',
    lambda: m.vaults.update_access_policy(RG, VA, 'add', {'properties': {'access_policies': ap}}),
    lambda r: len(r.properties.access_policies) >= 1)
run('access policy remove',
    lambda: m.vaults.update_access_policy(RG, VA, 'remove', {'properties': {'access_policies': ap}}))
run('vault update (PATCH)', lambda: m.vaults.update(RG, VA, {'tags': {'a': 'b'}}), lambda v: v.tags == {'a': 'b'})
err('vault get, none', ResourceNotFoundError, 404, 'ResourceNotFound', lambda: m.vaults.get(RG, 'kvnone'))
run('vault create kvdel', lambda: mk('kvdel'))
run('vault delete', lambda: m.vaults.delete(RG, 'kvdel'))
run('get_deleted', lambda: m.vaults.get_deleted('kvdel', LOC),
    lambda d: d.properties.scheduled_purge_date > d.properties.deletion_date)
run('list_deleted', lambda: [v.name for v in m.vaults.list_deleted()], lambda l: 'kvdel' in l)
err('create over deleted', HttpResponseError, 409, 'Conflict', lambda: mk('kvdel'))
run('recover', lambda: mk('kvdel', create_mode='recover'), lambda v: v.name == 'kvdel')
run('delete again', lambda: m.vaults.delete(RG, 'kvdel'))
run('purge', lambda: m.vaults.begin_purge_deleted('kvdel', LOC).result())
err('get_deleted, purged', ResourceNotFoundError, 404, '', lambda: m.vaults.get_deleted('kvdel', LOC))

# ---- secrets

S, SB, SP = (SecretClient(url(v), cred) for v in (VA, VB, VP))
run('set_secret', lambda: S.set_secret('s1', 'alpha', content_type='text/plain', tags={'t': 'x'}),
    lambda s: s.value == 'alpha' and s.properties.content_type == 'text/plain' and s.properties.tags == {'t': 'x'})
run('recovery level', lambda: S.get_secret('s1').properties.recovery_level, lambda l: l == 'Recoverable+Purgeable')
exp = dt.datetime(2033, 1, 2, 3, 4, 5, tzinfo=dt.timezone.utc)
s2 = run('set_secret v2', lambda: S.set_secret('s1', 'b\u00e9ta \U0001f511', expires_on=exp),
    lambda s: s.properties.expires_on == exp and s.value == 'b\u00e9ta \U0001f511')
run('secret id', lambda: KeyVaultSecretIdentifier(s2.id),
    lambda i: i.vault_url.rstrip('/') == url(VA) and i.name == 's1' and len(i.version) == 32)
run('get_secret', lambda: S.get_secret('s1'),
    lambda s: s.value == s2.value and s.properties.version == s2.properties.version)
run('recoverable_days', lambda: S.get_secret('s1').properties.recoverable_days, lambda d: d == 90)
run('versions', lambda: list(S.list_properties_of_secret_versions('s1')), lambda l: len(l) == 2)
run('update properties', lambda: S.update_secret_properties('s1', enabled=False), lambda p: p.enabled is False)
err('get disabled', HttpResponseError, 403, 'Forbidden', lambda: S.get_secret('s1'), 'SecretDisabled')
S.update_secret_properties('s1', enabled=True)
err('get none', ResourceNotFoundError, 404, 'SecretNotFound', lambda: S.get_secret('nope'))
err('bad name', HttpResponseError, 400, 'BadParameter', lambda: S.set_secret('bad_name', 'x'))
N = 30
for i in range(N):
    if i == N // 2:
        open(E['KV_HALF'], 'w').close()  # a node may be killed now
    S.set_secret('page%d' % i, str(i))
# Keep writing until the node is dead. The SDK retries a PUT after a connection reset, but not the POSTs below.
deadline = time.monotonic() + 60
while E['KV_KILLED'] and not os.path.exists(E['KV_KILLED']):
    assert time.monotonic() < deadline, 'the leader was not killed'
    S.set_secret('page0', '0')
run('list (paged)', lambda: list(S.list_properties_of_secrets()),
    lambda l: len(l) == N + 1 and all(not p.version for p in l))
run('list by_page max 10', lambda: [len(list(p)) for p in S.list_properties_of_secrets(max_page_size=10).by_page()],
    lambda l: l[0] == 10 and sum(l) == N + 1)
bk = run('backup', lambda: S.backup_secret('s1'), lambda b: isinstance(b, bytes) and len(b) > 32)
run('restore elsewhere', lambda: SB.restore_secret_backup(bk), lambda p: p.name == 's1')
run('restored value', lambda: SB.get_secret('s1').value, lambda v: v == s2.value)
run('restored recovery level', lambda: SB.get_secret('s1').properties,
    lambda p: p.recovery_level == 'CustomizedRecoverable+Purgeable' and p.recoverable_days == 7)
err('restore, name in use', ResourceExistsError, 409, 'Conflict', lambda: S.restore_secret_backup(bk))
err('restore, garbage', HttpResponseError, 400, 'Malformed backup blob',
    lambda: SB.restore_secret_backup(b'garbage'))
err('restore, key blob route', HttpResponseError, 400, 'BadParameter',
    lambda: KeyClient(url(VB), cred).restore_key_backup(bk))
d = run('begin_delete_secret', lambda: S.begin_delete_secret('s1').result(),
    lambda d: d.recovery_id.endswith('/deletedsecrets/s1') and (d.scheduled_purge_date - d.deleted_date).days == 90)
err('get deleted name', ResourceNotFoundError, 404, 'SecretNotFound', lambda: S.get_secret('s1'))
err('set deleted name', ResourceExistsError, 409, 'Conflict', lambda: S.set_secret('s1', 'x'),
    'ObjectIsDeletedButRecoverable')
run('get_deleted_secret', lambda: S.get_deleted_secret('s1'), lambda d: d.name == 's1')
run('list_deleted_secrets', lambda: [x.name for x in S.list_deleted_secrets()], lambda l: l == ['s1'])
run('begin_recover', lambda: S.begin_recover_deleted_secret('s1').result(), lambda p: p.name == 's1')
run('recovered', lambda: S.get_secret('s1').value, lambda v: v == s2.value)
S.begin_delete_secret('s1').wait()
run('purge', lambda: S.purge_deleted_secret('s1'))
err('get purged', ResourceNotFoundError, 404, 'SecretNotFound', lambda: S.get_deleted_secret('s1'),
    text='Deleted Secret not found')
run('restore after purge', lambda: S.restore_secret_backup(bk))
SP.set_secret('p1', 'x')
SP.begin_delete_secret('p1').wait()
err('purge, protected', HttpResponseError, 403, 'Forbidden', lambda: SP.purge_deleted_secret('p1'),
    text='purge protection')
run('recover, protected', lambda: SP.begin_recover_deleted_secret('p1').result())

# ---- keys

K, KB = KeyClient(url(VA), cred), KeyClient(url(VB), cred)
k = run('create_rsa_key', lambda: K.create_rsa_key('k1', size=2048),
    lambda k: k.key_type == 'RSA' and len(k.key.n) == 256 and 'wrapKey' in k.key_operations)
ke = run('create_ec_key', lambda: K.create_ec_key('kec', curve='P-384'), lambda k: k.key.crv == 'P-384')
run('get_key', lambda: K.get_key('k1'), lambda g: g.id == k.id)
run('list keys', lambda: [x.name for x in K.list_properties_of_keys()], lambda l: 'k1' in l)
run('update key', lambda: K.update_key_properties('k1', tags={'a': 'b'}), lambda k: k.properties.tags == {'a': 'b'})


def remote(kid):
    """Whatever is done with the key, the vault does it: the SDK thinks that it may not have the public part."""
    client = CryptographyClient(kid, cred)
    client._keys_get_forbidden = True
    return client


c = remote(k.id)
ce = remote(ke.id)
pt = b'plain text'
dg = hashlib.sha256(pt).digest()
dg3 = hashlib.sha384(pt).digest()
for a in (EncryptionAlgorithm.rsa_oaep, EncryptionAlgorithm.rsa_oaep_256, EncryptionAlgorithm.rsa1_5):
    ct = run('encrypt ' + a, lambda: c.encrypt(a, pt), lambda r: r.ciphertext != pt)
    run('decrypt ' + a, lambda: c.decrypt(a, ct.ciphertext).plaintext, lambda p: p == pt)
w = run('wrap', lambda: c.wrap_key(KeyWrapAlgorithm.rsa_oaep, b'k' * 32))
run('unwrap', lambda: c.unwrap_key(KeyWrapAlgorithm.rsa_oaep, w.encrypted_key).key, lambda r: r == b'k' * 32)
for a in (SignatureAlgorithm.rs256, SignatureAlgorithm.ps256):
    sg = run('sign ' + a, lambda: c.sign(a, dg))
    run('verify ' + a, lambda: c.verify(a, dg, sg.signature).is_valid)
sg = run('sign ES384', lambda: ce.sign(SignatureAlgorithm.es384, dg3), lambda r: len(r.signature) == 96)
run('verify ES384', lambda: ce.verify(SignatureAlgorithm.es384, dg3, sg.signature).is_valid)
run('verify locally',
    lambda: CryptographyClient(K.get_key('kec'), cred).verify(SignatureAlgorithm.es384, dg3, sg.signature).is_valid)
run('rotate', lambda: K.rotate_key('k1'), lambda r: r.properties.version != k.properties.version)
run('key versions', lambda: list(K.list_properties_of_key_versions('k1')), lambda l: len(l) == 2)
run('rotation policy get', lambda: K.get_key_rotation_policy('k1'))
in_time = [KeyRotationLifetimeAction(KeyRotationPolicyAction.rotate, time_after_create='P90D')]
run('rotation policy update',
    lambda: K.update_key_rotation_policy('k1', KeyRotationPolicy(), lifetime_actions=in_time, expires_in='P2Y'),
    lambda p: p.expires_in == 'P2Y')
run('random bytes', lambda: K.get_random_bytes(16), lambda b: len(b) == 16)
kb = run('key backup', lambda: K.backup_key('k1'), lambda b: isinstance(b, bytes))
run('key restore elsewhere', lambda: KB.restore_key_backup(kb), lambda r: r.key.n != k.key.n)
oaep = EncryptionAlgorithm.rsa_oaep
cb = remote(url(VB) + '/keys/k1/' + k.properties.version)
run('restored key decrypts', lambda: cb.decrypt(oaep, c.encrypt(oaep, pt).ciphertext).plaintext,
    lambda p: p == pt)
err('key restore, in use', ResourceExistsError, 409, 'Conflict', lambda: K.restore_key_backup(kb))
run('key delete', lambda: K.begin_delete_key('k1').result(), lambda d: d.recovery_id.endswith('/deletedkeys/k1'))
run('deleted keys', lambda: [x.name for x in K.list_deleted_keys()], lambda l: l == ['k1'])
err('create deleted name', ResourceExistsError, 409, 'Conflict', lambda: K.create_rsa_key('k1'),
    'ObjectIsDeletedButRecoverable')
run('key recover', lambda: K.begin_recover_deleted_key('k1').result())
K.begin_delete_key('k1').wait()
run('key purge', lambda: K.purge_deleted_key('k1'))
err('key gone', ResourceNotFoundError, 404, 'KeyNotFound', lambda: K.get_key('k1'))
run('key restore after purge', lambda: K.restore_key_backup(kb))
pn = rsa.generate_private_key(65537, 2048).private_numbers()


def ib(i):
    return i.to_bytes((i.bit_length() + 7) // 8, 'big')


jwk = JsonWebKey(kty='RSA', key_ops=['sign', 'verify'], n=ib(pn.public_numbers.n), e=ib(65537), d=ib(pn.d), p=ib(pn.p),
                 q=ib(pn.q), dp=ib(pn.dmp1), dq=ib(pn.dmq1), qi=ib(pn.iqmp))
run('import key', lambda: K.import_key('kimp', jwk), lambda k: k.key.n == ib(pn.public_numbers.n))

# ---- certificates

C, CB = CertificateClient(url(VA), cred), CertificateClient(url(VB), cred)
ct = run('begin_create_certificate',
    lambda: C.begin_create_certificate('c1', CertificatePolicy.get_default()).result(),
    lambda r: r.name == 'c1' and r.cer and r.policy.issuer_name == 'Self')
run('get_certificate', lambda: C.get_certificate('c1'), lambda g: g.id == ct.id and g.key_id and g.secret_id)
run('thumbprint', lambda: C.get_certificate('c1').properties.x509_thumbprint,
    lambda p: p == hashlib.sha1(bytes(ct.cer)).digest())
run('get_certificate_version', lambda: C.get_certificate_version('c1', ct.properties.version))
run('policy', lambda: C.get_certificate_policy('c1'), lambda p: p.content_type == 'application/x-pkcs12')
run('operation', lambda: C.get_certificate_operation('c1'), lambda o: o.status == 'completed')
run('list', lambda: [x.name for x in C.list_properties_of_certificates()], lambda l: 'c1' in l)
run('backing secret is a PKCS#12', lambda: base64.b64decode(S.get_secret('c1').value)[:1], lambda b: b == b'0')
run('backing key', lambda: K.get_key('c1'), lambda k: k.properties.managed is True)
run('update', lambda: C.update_certificate_properties('c1', tags={'a': 'b'}),
    lambda r: r.properties.tags == {'a': 'b'})
run('create, Unknown issuer, cancel',
    lambda: C.begin_create_certificate('cp', CertificatePolicy('Unknown', subject='CN=p')))
run('cancel', lambda: C.cancel_certificate_operation('cp'))
run('delete operation', lambda: C.delete_certificate_operation('cp'))
err('operation gone', ResourceNotFoundError, 404, 'PendingCertificateNotFound',
    lambda: C.get_certificate_operation('cp'))


def merge():
    """Has a CA of our own sign a request; gives the certificate, and what came of it."""
    C.begin_create_certificate('cm', CertificatePolicy('Unknown', subject='CN=merged'))
    csr = x509.load_der_x509_csr(bytes(C.get_certificate_operation('cm').csr))
    ca = rsa.generate_private_key(65537, 2048)
    now = dt.datetime.utcnow()
    builder = x509.CertificateBuilder().subject_name(csr.subject).public_key(csr.public_key()).serial_number(7)
    builder = builder.issuer_name(x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, 'test CA')]))
    signed = builder.not_valid_before(now).not_valid_after(now + dt.timedelta(days=30)).sign(ca, hashes.SHA256())
    der = signed.public_bytes(serialization.Encoding.DER)
    return der, C.merge_certificate('cm', [der])


run('merge a CA-signed certificate', merge, lambda r: bytes(r[1].cer) == r[0])
err('merge a foreign certificate', ResourceNotFoundError, 404, 'PendingCertificateNotFound',
    lambda: C.merge_certificate('cm', [b'x']))
run('update policy',
    lambda: C.update_certificate_policy('c1', CertificatePolicy('Self', subject='CN=changed', validity_in_months=6)),
    lambda p: p.validity_in_months == 6)
run('issuer create', lambda: C.create_issuer('i1', 'Test', account_id='acc', password='pw'),
    lambda i: i.provider == 'Test')
run('issuer get', lambda: C.get_issuer('i1'), lambda i: i.name == 'i1')
run('issuer update', lambda: C.update_issuer('i1', enabled=False))
run('issuer list', lambda: [i.name for i in C.list_properties_of_issuers()], lambda l: l == ['i1'])
run('issuer delete', lambda: C.delete_issuer('i1'))
err('issuer none', ResourceNotFoundError, 404, 'CertificateIssuerNotFound', lambda: C.get_issuer('i1'))
run('contacts set', lambda: C.set_contacts([CertificateContact(email='a@example.com')]))
run('contacts get', lambda: C.get_contacts(), lambda l: l[0].email == 'a@example.com')
run('contacts delete', lambda: C.delete_contacts())
err('contacts none', ResourceNotFoundError, 404, 'ContactsNotFound', lambda: C.get_contacts())
pfx = base64.b64decode(S.get_secret('c1').value)
run('import PFX', lambda: C.import_certificate('cimp', pfx), lambda r: bytes(r.cer) == bytes(ct.cer))
cb = run('cert backup', lambda: C.backup_certificate('c1'), lambda b: isinstance(b, bytes))
run('cert restore elsewhere', lambda: CB.restore_certificate_backup(cb), lambda r: bytes(r.cer) == bytes(ct.cer))
err('cert restore, in use', ResourceExistsError, 409, 'Conflict', lambda: C.restore_certificate_backup(cb))
run('cert delete', lambda: C.begin_delete_certificate('c1').result(),
    lambda d: d.recovery_id.endswith('/deletedcertificates/c1'))
err('backing secret gone', ResourceNotFoundError, 404, 'SecretNotFound', lambda: S.get_secret('c1'))
run('cert deleted list', lambda: [x.name[:10] for x in C.list_deleted_certificates()], lambda l: l == ['c1', 'cp-request'])
run('cert recover', lambda: C.begin_recover_deleted_certificate('c1').result())
C.begin_delete_certificate('c1').wait()
run('cert purge', lambda: C.purge_deleted_certificate('c1'))
run('cert restore after purge', lambda: C.restore_certificate_backup(cb))

# ---- an internal certificate authority. The SDK cannot express a CA, or the settings of its issuer.

subprocess.run(['kluis', 'certificate', 'create', '--vault-name', VA, '-n', 'root', '-o', 'none', '--policy',
    '{"keyProperties": {"keyType": "EC", "exportable": false},'
    ' "x509CertificateProperties": {"subject": "CN=Example CA", "basicConstraints": {"ca": true}}}'], check=True)
subprocess.run(['kluis', 'certificate', 'issuer', 'create', '--vault-name', VA, '--issuer-name', 'internal', '-o', 'none',
    '--provider-name', 'Kluis', '--ca', 'root', '--dns-names', '*.example.com', '--max-lifetime', 'P90D'], check=True)


def issue(name):
    return C.begin_create_certificate('www', CertificatePolicy('internal', subject='CN=' + name)).result()


def signed_by_root(certificate):
    root, leaf = (x509.load_der_x509_certificate(bytes(c.cer)) for c in (C.get_certificate('root'), certificate))
    root.public_key().verify(leaf.signature, leaf.tbs_certificate_bytes, ec.ECDSA(hashes.SHA256()))
    return leaf.issuer == root.subject


run('issuer update, provider Kluis', lambda: C.update_issuer('internal', organization_id='shop'),
    lambda i: i.provider == 'Kluis')
run('create, provider Kluis', lambda: issue('www.example.com'),
    lambda c: signed_by_root(c) and c.policy.lifetime_actions[0].action == 'AutoRenew')
run('renew by the policy that was read',
    lambda: C.begin_create_certificate('www', C.get_certificate_policy('www')).result(), signed_by_root)
err('create, name outside the list', HttpResponseError, 400, 'BadParameter', lambda: issue('www.example.org'),
    text='DNS names of the issuer')

print('%d passed, %d failed' % (passed, failed))
sys.exit(1 if failed else 0)
