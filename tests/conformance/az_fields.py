#!/usr/bin/env python3
"""az_fields.py ROOT: compares the JSON of the kluis command with that of az, for the commands that both have.

Both programs run the same commands, each in a vault of its own. Every field that az prints must be in the output of kluis
with the same value, and `--query` must accept its path. The exceptions are listed below. ROOT is the root directory in which
az is installed; the environment is that of tests/conformance/run. All az commands run in one process, because az takes
seconds to start.
"""
import json
import os
import re
import shlex
import subprocess
import sys

WORKER = """
import io, json, os, sys
from azure.cli.core import get_default_cli
os.chdir(sys.argv[1])
answers, sys.stdout = sys.stdout, sys.stderr
for line in sys.stdin:
    out = io.StringIO()
    try:
        code = get_default_cli().invoke(json.loads(line), out_file=out)
    except SystemExit as end:
        code = end.code
    print(json.dumps([code, out.getvalue()]), file=answers, flush=True)
"""

# Fields that kluis does not print, as (commands, path). client/docs/compatibility.md lists them for users.
ABSENT = [
    ('secret (set|set-attributes|delete|show-deleted|recover|restore)', 'value'),  # only show prints a value
    ('secret .*', r'tags\.file-encoding'),  # a tag that az adds
    ('(secret|key) .*', r'attributes\.(exp|nbf)'),  # Debian 13's az prints the wire names of expires and notBefore
    ('certificate issuer .*', r'organizationDetails\.zip'),  # always 0 in az
    ('vault .*', r'properties\.accessPolicies\[]\.permissions\.storage'),  # these grant nothing
    ('role .*', 'createdBy|updatedBy'),
    ('role definition .*', r'permissions\[]\.condition(Version)?'),  # printed only if there is a condition
    ('role assignment .*', 'principalType|description|updatedOn|delegatedManagedIdentityResourceId'),
]
# Fields whose values differ from run to run or between two vaults. Only their types are compared.
VARYING = re.compile(r'(^|\.)(id|kid|sid|keyId|recoveryId|target|requestId|csr|cer|n|x|y|x509Thumbprint(Hex)?|signature|result|value|'
                     r'created(On|At)?|updated(On)?|lastModifiedAt|expires|notBefore|deletedDate|deletionDate|scheduledPurgeDate|vaultId)$')
# Fields that have another value or type in kluis, as (commands, path). An empty path is the whole output.
OTHER_VALUE = [
    ('(secret|key) .*', r'attributes\.(created|updated)'),  # Debian 13's az prints Unix seconds
    ('key rotation-policy .*', r'lifetimeActions\[]\.action'),  # an object, as in the REST API
    ('certificate (contact .*|issuer admin add)', ''),  # always a list
    ('certificate (create|pending .*)', r'csr|requestId|statusDetails|issuerParameters\.certificate(Type|Transparency)'),
    ('certificate .*', r'policy\.keyProperties\.keySize'),  # null for an EC key
    ('certificate list.*', 'subject'),  # always empty in az
    ('role assignment .*', 'name|roleDefinitionId|principalName'),
    ('vault list', r'properties\.(accessPolicies|networkAcls|sku)|systemData\..*By(Type)?'),  # null in lists
]

V = '--vault-name {vault}'
SOMEBODY = '12121212-0000-4000-8000-000000000001'
DIGEST = 'LPJNul+wow4m6DsqxbninhsWHlwfp0JecwQzYpOLmCQ='


def life(kind):
    return [f'{kind} show {V} -n a', f'{kind} set-attributes {V} -n a --tags t=y', f'{kind} list {V}',
            f'{kind} list-versions {V} -n a', f'{kind} backup {V} -n a --file {{vault}}.{kind}', f'{kind} delete {V} -n a',
            f'{kind} show-deleted {V} -n a', f'{kind} list-deleted {V}', f'{kind} recover {V} -n a', f'{kind} delete {V} -n a',
            f'{kind} purge {V} -n a', f'{kind} restore {V} --file {{vault}}.{kind}', f'{kind} delete {V} -n a',
            f'{kind} purge {V} -n a']


# {result} and {signature} are those fields of the program's previous output.
COMMANDS = [
    'vault create -n {vault} -g fields --enable-rbac-authorization true --retention-days 8 --tags t=x',
    'vault show -n {vault}',
    'vault update -n {vault} --retention-days 8',
    f'secret set {V} -n a --value v --content-type text/plain --tags t=x', *life('secret'),
    f'key create {V} -n a --kty RSA --size 2048 --tags t=x',
    f'key encrypt {V} -n a --algorithm RSA-OAEP-256 --value aGk= --data-type base64',
    f'key decrypt {V} -n a --algorithm RSA-OAEP-256 --value={{result}} --data-type base64',
    f'key sign {V} -n a --algorithm RS256 --digest {DIGEST}',
    f'key verify {V} -n a --algorithm RS256 --digest {DIGEST} --signature={{signature}}',
    f'key rotation-policy update {V} -n a --value rotation.json',
    f'key rotation-policy show {V} -n a',
    f'key rotate {V} -n a', *life('key'),
    f'key import {V} -n b --pem-file fields.key --kty EC --curve P-256',
    f'certificate create {V} -n a --policy @self.json --tags t=x',
    f'secret show {V} -n a', f'key show {V} -n a', f'certificate pending show {V} -n a', *life('certificate'),
    f'certificate import {V} -n c --file fields.pem',
    f'certificate create {V} -n d --policy @unknown.json',
    f'certificate pending show {V} -n d',
    f'certificate pending delete {V} -n d',
    f'certificate contact add {V} --email a@example.com --name A --phone 1',
    f'certificate contact list {V}',
    f'certificate issuer create {V} --issuer-name i --provider-name Test --account-id me --organization-id o',
    f'certificate issuer admin add {V} --issuer-name i --email a@example.com --first-name A --last-name B --phone 1',
    f'certificate issuer admin list {V} --issuer-name i',
    f'certificate issuer show {V} --issuer-name i',
    f'certificate issuer update {V} --issuer-name i --provider-name Test --account-id you',
    f'certificate issuer list {V}',
    f'certificate issuer delete {V} --issuer-name i',
    'vault list -g fields',
    'role definition list --name Reader',
    'role assignment create --assignee {client} --role Reader --scope {scope}',
    'role assignment list --scope {scope}',
    'vault delete -n {vault}',
    'vault show-deleted -n {vault}',
    'vault list-deleted',
    'vault recover -n {vault}',
    'vault create -n {vault}p -g fields --enable-rbac-authorization false --no-self-perms',
    f'vault set-policy -n {{vault}}p --object-id {SOMEBODY} --secret-permissions get',
]


def write_files():
    policy = {'issuerParameters': {'name': 'Self', 'certificateType': 'plain'},
              'keyProperties': {'keyType': 'EC', 'curve': 'P-256', 'exportable': True, 'reuseKey': False},
              'secretProperties': {'contentType': 'application/x-pem-file'},
              'lifetimeActions': [{'action': {'actionType': 'EmailContacts'}, 'trigger': {'daysBeforeExpiry': 9}}],
              'x509CertificateProperties': {'subject': 'CN=a', 'validityInMonths': 3, 'keyUsage': ['digitalSignature'],
                                            'subjectAlternativeNames': {'dnsNames': ['a.example']}}}
    rotation = {'lifetimeActions': [{'trigger': {'timeAfterCreate': 'P90D'}, 'action': {'type': 'Rotate'}}],
                'attributes': {'expiryTime': 'P2Y'}}
    unknown = dict(policy, issuerParameters={'name': 'Unknown', 'certificateType': 'plain'})
    for name, document in [('self', policy), ('unknown', unknown), ('rotation', rotation), ('cloud', json.loads(ENV['KV_CLOUD']))]:
        with open(name + '.json', 'w', encoding='utf-8') as file:
            json.dump(document, file)
    subprocess.run('openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 30 -subj /CN=c -keyout fields.key '
                   '-out fields.crt && cat fields.key fields.crt >fields.pem', shell=True, check=True, capture_output=True)


def az(words):
    print(json.dumps(words + ['-o', 'json']), file=worker.stdin, flush=True)
    code, out = json.loads(worker.stdout.readline())
    if code:
        sys.exit(f'FAIL  az {words[:3]}: exit status {code}')
    return json.loads(out or 'null')


def kluis(words):
    done = subprocess.run(['kluis', *words, '-o', 'json'], stdout=subprocess.PIPE, check=False)
    if done.returncode:
        sys.exit(f'FAIL  kluis {words[:3]}: exit status {done.returncode}')
    return json.loads(done.stdout or 'null')


def differences(theirs, ours, path=''):
    """Yields (path, problem, is_absent) for each field of az that kluis lacks or that has another value."""
    if isinstance(theirs, dict) and isinstance(ours, dict):
        for name, value in theirs.items():
            inner = f'{path}.{name}'.lstrip('.')
            if name in ours:
                yield from differences(value, ours[name], inner)
            else:
                yield inner, f'is missing; az has {json.dumps(value)[:100]}', True
    elif isinstance(theirs, list) and isinstance(ours, list) and theirs and ours and isinstance(theirs[0], dict):
        yield from differences(theirs[0], ours[0], path + '[]')
    elif theirs is not None and (type(theirs) is not type(ours) or (theirs != ours and not VARYING.search(path))):
        yield path, f'is {json.dumps(ours)[:100]}; az has {json.dumps(theirs)[:100]}', False


def refused_queries(words, output):
    """Yields the fields of the output that --query refuses. kluis checks a path before it reads the CA file, which is missing."""
    listed = isinstance(output, list)
    for name in (output[0] if listed and output else output) or []:
        path = '[].' + name if listed else name
        done = subprocess.run(['kluis', *words, '--query', path, '--ca-file', 'missing'], capture_output=True, check=False)
        if b'--query' in done.stderr:
            yield path


def compare(command, last):
    outputs = {}
    for program, vault in [(az, 'fieldsaz'), (kluis, 'fieldskl')]:
        scope = f'/subscriptions/{ENV["KV_SUB"]}/resourceGroups/fields/providers/Microsoft.KeyVault/vaults/{vault}'
        previous = last[program] if isinstance(last.get(program), dict) else {}
        words = shlex.split(command.format(vault=vault, scope=scope, client=ENV['KV_CLIENT_ID'], result=previous.get('result'),
                                           signature=previous.get('signature')))
        if program is az and words[0] != 'role':
            words = ['keyvault'] + words[words[0] == 'vault':]
        last[program] = program(words)
        outputs[program] = json.loads(json.dumps(last[program]).replace('fieldsaz', 'VAULT').replace('fieldskl', 'VAULT'))
    name = command.split(' -')[0]
    if name.endswith('list-versions'):  # az lists them by their random ids; their tags tell them apart
        for versions in outputs.values():
            versions.sort(key=lambda version: version['tags']['t'])
    problems = [f'{path} {problem}' for path, problem, absent in differences(outputs[az], outputs[kluis])
                if not any(re.fullmatch(c, name) and re.fullmatch(p, path.removeprefix('[].'))
                           for c, p in (ABSENT if absent else OTHER_VALUE))]
    problems += [f'--query refuses {path}' for path in refused_queries(words, outputs[kluis])]
    for problem in problems:
        print(f'FAIL  {name}: {problem}')
    return len(problems)


# Both programs act as the same principal.
ENV = os.environ
del ENV['KLUIS_TOKEN_FILE']
ENV.update(KLUIS_CLIENT_ID=ENV['KV_CLIENT_ID'], KLUIS_CLIENT_SECRET=ENV['KV_CLIENT_SECRET'])
os.chdir(ENV['KV_WORK'])
with open('../hosts', 'a', encoding='utf-8') as hosts:  # run has mounted this file on /etc/hosts
    print(*(f'127.0.0.{n} fieldsaz{ENV["KV_SUFFIX"]}' for n in (1, 2, 3)), sep='\n', file=hosts)
os.mkdir('fields')
os.chdir('fields')
write_files()
with subprocess.Popen(['chroot', sys.argv[1], '/usr/bin/python3', '-c', WORKER, os.getcwd()], text=True,
                      stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                      env=dict(ENV, AZURE_CONFIG_DIR=os.path.abspath('azure'), AZURE_CORE_ONLY_SHOW_ERRORS='true')) as worker:
    az(['cloud', 'register', '-n', 'Kluis', '--cloud-config', '@cloud.json'])
    az(['cloud', 'set', '-n', 'Kluis'])
    az(['login', '--service-principal', '-u', ENV['KV_CLIENT_ID'], '-p=' + ENV['KV_CLIENT_SECRET'], '--tenant', ENV['KV_TENANT']])
    az(['group', 'create', '-n', 'fields', '-l', ENV['KV_LOCATION']])
    state = {}
    failed = sum(compare(command, state) != 0 for command in COMMANDS)
print(f'{len(COMMANDS) - failed} passed, {failed} failed')
sys.exit(failed != 0)
