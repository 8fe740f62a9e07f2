/* Tests the files of other tools that secret import reads, and the export that keeps metadata. */
#include "tests/unit/client/cli_run.h"

#include "client/cli/bulk/items.h"
#include "client/cli/util/util.h"

#define COUNT(array) (sizeof(array) / sizeof(array)[0])
#define SECRET       "apiVersion: v1\nkind: Secret\nmetadata:\n  name: db\n"
#define KV           "{'request_id': 'r', 'lease_duration': 0, 'warnings': null, 'data': "
#define RECORD       "[{'name': 'a', 'value': 'hunter', "

struct import_case {
    const char *format; /* The value of --format, or NULL. */
    const char *file;   /* A single quote stands for a double quote. */
    const char *want;
};

static void describe(struct kl_cli *cli, const struct kl_cli_item *item, FILE *out)
{
    const struct kluis_secret_options *o = &item->options;
    const struct kl_bytes v = item->value;

    (void)fprintf(out, "%s=%s", item->name,
                  kl_cli_utf8(v.ptr, v.len) ? kl_cli_copy_text(cli, (const char *)v.ptr, v.len)
                                            : kl_cli_hex(cli, v.ptr, v.len));
    if (o->content_type != NULL || o->expires_s != 0 || o->disabled) {
        (void)fprintf(out, " (%s %llu %llu%s)", o->content_type == NULL ? "-" : o->content_type,
                      (unsigned long long)o->not_before_s, (unsigned long long)o->expires_s,
                      o->disabled ? " off" : "");
    }
    for (size_t i = 0; i < o->tags_n; i++) {
        (void)fprintf(out, " #%s:%s", o->tags[i].key, o->tags[i].value);
    }
    (void)fputs(";", out);
}

/* Imports the file. The messages and then the secrets must contain the wanted text, and after a
 * refusal they must not contain the value "hunter". */
static void check_import(const struct import_case *c, int want_code, bool utf16)
{
    char *said = NULL;
    size_t said_len = 0;
    const struct kl_cli_world world = {.err = open_memstream(&said, &said_len)};
    struct kl_cli cli = {.world = &world};
    struct kl_cli_items items = {0};
    struct kl_buf text = KL_BUF(SIZE_MAX);
    enum kl_cli_form form;
    int code;

    for (const char *p = c->file; *p != '\0'; p++) {
        kl_cli_add(&text, "\r", utf16 && *p == '\n');
        kl_cli_add(&text, *p == '\'' ? "\"" : p, 1);
    }
    cli.args.text[KL_OPT_VAULT_NAME] = "team";
    cli.args.text[KL_OPT_FORM] = c->format;
    cli.args.given[KL_OPT_FORM] = c->format != NULL;
    code = kl_cli_form_read(
        &cli, "f", utf16 ? kl_cli_to_utf16(&cli, kl_buf_bytes(&text), false) : kl_buf_bytes(&text),
        &items, &form);
    code = code == KL_CLI_OK ? kl_cli_items_name(&cli, &items) : code;
    (void)fputs("<", world.err);
    for (size_t i = 0; code == KL_CLI_OK && i < items.n; i++) {
        describe(&cli, &items.at[i], world.err);
    }
    (void)fputs(">", world.err);
    CHECK_EQ(fclose(world.err), 0);
    code = code == KL_CLI_OK ? cli.shortfall : code;
    if (code != want_code || strstr(said, c->want) == NULL ||
        (code == KL_CLI_BAD_INPUT && strstr(said, "hunter") != NULL)) {
        fail_msg("%.300s: exit %d, and no \"%s\" in: %s", c->file, code, c->want, said);
    }
    free(said);
    kl_buf_wipe(&text);
    kl_cli_items_done(&items);
    kl_cli_free_all(&cli);
}

static void check_accepted(const struct import_case *cases, size_t n)
{
    for (size_t i = 0; i < 2 * n; i++) {
        check_import(&cases[i / 2], KL_CLI_OK, i % 2 != 0);
    }
}

TEST(import, files_of_earlier_releases_keep_their_meaning)
{
    static const struct import_case cases[] = {
        {"json", "{'name': 'a', 'value': 'b'}", "<name=a;value=b;>"},
        {NULL, "{'apiVersion': 'v1', 'kind': 'Secret'}", "<apiVersion=v1;kind=Secret;>"},
        {NULL, "{'data': 'x', 'request_id': 'r'}", "<data=x;request-id=r;>"},
        {NULL, "# kind: Secret\n---=1\nA='\nkind: Secret'", "<---=1;A=\nkind: Secret;>"},
    };

    check_accepted(cases, COUNT(cases));
}

TEST(import, azure_and_kluis)
{
    static const struct import_case cases[] = {
        {NULL,
         "{'attributes': {'created': '2026-01-01T00:00:00+00:00', 'enabled': true,\n"
         "'expires': '1970-01-02T01:00:00+01:00', 'notBefore': 60, 'recoverableDays': 90},\n"
         "'contentType': 'text/plain', 'id': 'https://v.vault.azure.net/secrets/db/01',\n"
         "'kid': null, 'managed': null, 'name': 'db', 'tags': {'a': 'b'}, 'value': 'x'}",
         "<db=x (text/plain 60 86400) #a:b;>"},
        {NULL, "{'id': 'https://v/secrets/db/01', 'value': '', 'attributes': {'nbf': 1, 'exp': 2}}",
         "<db= (- 1 2);>"},
        {NULL, RECORD "'attributes': {'enabled': false}}, {'name': 'A:B', 'value': 'y'}]",
         "<a=hunter (- 0 0 off);A--B=y;>"},
        {NULL, "{'name': 'a', 'value': '1'}\n{'name': 'b', 'value': '2'}\n", "<a=1;b=2;>"},
        {NULL, "[{'name': 'a', 'value': '/wA=', 'valueEncoding': 'base64'}]", "<a=ff00;>"},
        {NULL, "[{'name': 'a', 'value': '41', 'valueEncoding': 'hex'}]", "<a=A;>"},
        {"azure", "{'name': 'a', 'value': 'b'}", "<a=b;>"},
    };

    check_accepted(cases, COUNT(cases));
}

TEST(import, vault_and_kubernetes)
{
    static const struct import_case cases[] = {
        {NULL, KV "{'user_name': 'u', 'port': 5432}}", "<user-name=u;port=5432;>"},
        {NULL, KV "{'data': {'a': '1'}, 'metadata': {'version': 2}}}", "<a=1;>"},
        {NULL, KV "{'data': 'x', 'metadata': 'y'}}", "<data=x;metadata=y;>"},
        {"vault", "{'data': {'a': '1'}}", "<a=1;>"},
        {NULL, SECRET "data:\n  tls.key: /wA=\n  a: MQ==\n  e:\nstringData:\n  a: 007\n  n: no\n",
         "<tls-key=ff00;e=;a=007;n=no;>"},
        {NULL, "# db\n---\n" SECRET "stringData:\n  a: |\n    1\n    2\n  b: 'null'\n---\n",
         "<a=1\n2\n;b=null;>"},
        {NULL, "apiVersion: v1\nitems:\n- kind: Secret\n  data: {a: MQ==}\nkind: List", "<a=1;>"},
        {NULL, "{'apiVersion': 'v1', 'kind': 'Secret', 'data': {'a': 'MQ=='}}", "<a=1;>"},
        {NULL, "{'apiVersion': 'v1', 'kind': 'SecretList', 'items': [{'data': {'a': ''}}]}",
         "<a=;>"},
        {"kubernetes", "  kind  : Secret\n  data: {a: MQ==}", "<a=1;>"},
    };

    check_accepted(cases, COUNT(cases));
}

TEST(import, dotnet)
{
    static const struct import_case cases[] = {
        {NULL, "{'A': {'B.c': 'x', 'L': [1.10, {'M': true}], 'E': {}}, '$schema': 's'}",
         "<A--B-c=x;A--L--0=1.10;A--L--1--M=true;>"},
        {NULL, "// why\n{'A': { /* 'B': 1, */ 'U': 'http://h/*,}\\'//', // 2\n}, }",
         "<A--U=http://h/*,}\"//;>"},
        {NULL, "{'A:B': -1e999, 'A:C': null}", "A--C is left out: it is null\n<A--B=-1e999;>"},
        {NULL, "A:B = x\nA__C=y", "<A--B=x;A--C=y;>"},
        {"dotnet", "{'data': {'a': 1}} // end", "<data--a=1;>"},
    };

    check_accepted(cases, COUNT(cases));
}

TEST(import, flat_yaml_keeps_the_text)
{
    static const struct import_case cases[] = {
        {NULL, "a: 1.10\nb: no\nc: ~\nd: 010\ne: null\nf:\ng: 1e3 # why\nh: 2040-01-01",
         "<a=1.10;b=no;c=~;d=010;e=null;f=;g=1e3;h=2040-01-01;>"},
        {NULL, "# why\n---\nA_B : 'x #1\\t'\nno: a#b=${c}\n---\n---\nc: |\n  1\n  #2\n",
         "<A-B=x #1\t;no=a#b=${c};c=1\n#2\n;>"},
        {NULL, "kind: fruit\nname: x", "<kind=fruit;name=x;>"},
        {"yaml", "{kind: Secret, a: 1.10}", "<kind=Secret;a=1.10;>"},
    };
    static const struct import_case refused[] = {
        {NULL, "a: 1\nb:\n  c: hunter", "f:3: expected NAME: value, without lists or nesting"},
        {NULL, "a: [hunter]", "f:1: expected NAME: value"},
        {NULL, "a: 1\n---\nb:hunter", "f:3: expected NAME: value, with a blank"},
        {NULL, "a: \xc3\xa9\xe2\x82\xac\nb: hunter #1", "f:2: the # may be part of the value"},
        {"yaml", "\xef\xbb\xbf\xef\xbb\xbfx: hunter #1", "f:1: the # may be part of the value"},
        {NULL, "a: #hunter\nb: 1", "f:1: the # may be part of the value"},
        {NULL, "a: &hunter 2", "f:1: a value begins with &"},
        {NULL, "a: !!int 1", "f:1: a value begins with !"},
        {NULL, "a: hunter\na: 2", "f:2: this name appears twice"},
        {NULL, "a: hunter\n---\n\nA: 2", "f:4: A would be the same secret as a at f:1"},
        {NULL, "a: hunter\nsops: {mac: x}", "f is encrypted by sops"},
    };

    check_accepted(cases, COUNT(cases));
    for (size_t i = 0; i < COUNT(refused); i++) {
        check_import(&refused[i], KL_CLI_BAD_INPUT, false);
    }
}

TEST(import, properties_as_java_reads_them)
{
    static const struct import_case cases[] = {
        {"properties", "# why \\\n! why\n a.b = abc #1 \nc:d=e\nf=", "<a-b=abc #1 ;c=d=e;f=;>"},
        {"properties", "a=1,\\\n   #2\\\\\nb=\\ \\t\\:\\${x}$y\\", "<a=1,#2\\;b= \t:${x}$y;>"},
        {"properties", "a=\\u00E9\\ud83d\\udd11\nb=\\'x'", "<a=\xc3\xa9\xf0\x9f\x94\x91;b=\"x\";>"},
        {"env", "a.b=abc #1", "<a-b=abc;>"},
    };
    static const struct import_case refused[] = {
        {"properties", "a=1\\\n2\nhunter", "f:3: expected KEY=VALUE or KEY:VALUE"},
        {"properties", "export a=hunter", "give --format env"},
        {"properties", "a='hunter'", "f:1: a: Java keeps the quotes"},
        {"properties", "a=C:\\hunter", "would drop a backslash"},
        {"properties",
         "a=hunterHUNTER0123456789+/hunterHUNTER0123456789+/hunterHUNTER0123\nhunterHUNTER0w==",
         "f:1: a: the base64 value seems to continue"},
        {"properties", "a=${hunter}", "not expanded"},
        {"properties", "a=hunter\\u00", "four hex digits"},
        {"properties", "a=hunter\\ud83d", "four hex digits"},
        {"properties", "a=hunter\na=2", "would be the same secret"},
    };

    check_accepted(cases, COUNT(cases));
    for (size_t i = 0; i < COUNT(refused); i++) {
        check_import(&refused[i], KL_CLI_BAD_INPUT, false);
    }
}

TEST(import, a_guessed_format_is_named)
{
    static const struct import_case cases[] = {
        {NULL, "{'Name': 'db', 'Key': 'x', 'Tags': {'a': 'b'}}", "read as .NET settings"},
        {NULL, "{'secrets': [{'name': 'db', 'value': 'x'}]}", "--format dotnet omits this message"},
        {NULL, "{'A:B': 'x'}", "f: the format is guessed"},
        {NULL, KV "{'a': '1'}}", "--format vault omits this message\n<a=1;>"},
        {NULL, SECRET "data: {a: MQ==}", "--format kubernetes omits this message\n<a=1;>"},
        {NULL, RECORD "'tags': {}}]", "--format azure omits this message\n<a=hunter;>"},
        {"json", "{'Name': 'db', 'SecretString': 'x'}", "<Name=db;SecretString=x;>"},
        {"dotnet", "{'ARN': 'a', 'SecretString': 'x', 'L': [1]}", "<ARN=a;SecretString=x;L--0=1;>"},
    };

    check_accepted(cases, COUNT(cases));
}

/* A part that has no value for its own program loses nothing. Any other gives the exit code 10. */
TEST(import, an_ignored_member_is_named)
{
    static const struct import_case harmless[] = {
        {NULL, SECRET "data: {a: MQ==}\nstringData: {a: x}",
         "member 1 of data is ignored, because stringData has its name too\n<a=x;>"},
        {NULL, "{'A': {'B': 1, 'C': []}}", "f: A--C is left out: it is empty\n<A--B=1;>"},
    };
    static const struct import_case partial[] = {
        {NULL, RECORD "'managed': true}]", "a certificate; use kluis certificate import\n<>"},
        {NULL, "kind: ConfigMap\ndata: {a: b}\n---\n" SECRET "data: {c: MQ==}",
         "ConfigMap without a name is left out: it is not a Kubernetes Secret; remove it from the "
         "input\n<c=1;>"},
        {NULL, KV "{'data': {'a': '1'}, 'metadata': {'custom_metadata': {'o': 'x'}}}}",
         "set-attributes, or remove it from the input\n<a=1;>"},
    };

    check_accepted(harmless, COUNT(harmless));
    for (size_t i = 0; i < COUNT(partial); i++) {
        check_import(&partial[i], KL_CLI_PARTIAL, false);
    }
}

TEST(import, a_part_that_would_be_misread_is_refused)
{
    static const struct import_case cases[] = {
        {NULL, SECRET "data: {a: MQ==}\nstringdata: {b: hunter}",
         "f, Secret db: the member stringdata cannot be imported"},
        {NULL, SECRET "stringData:\nb: hunter", "the member b cannot"},
        {NULL, "kind: List\nItems:\n- kind: Secret", "f, List: the member Items cannot"},
        {NULL, "kind: List\nitems: {kind: Secret}", "f, List: the member items cannot"},
        {NULL, KV "{'data': {'a': '1'}, 'metadata': {}, 'b': 'hunter'}}", "member b cannot"},
        {"vault", "{'data': {'a': '1'}, 'b': 'hunter'}", "f: the member b cannot"},
        {NULL, RECORD "'enabled': false}]", "f, secret 1: the member enabled cannot"},
        {NULL, RECORD "'attributes': {'exp': 0}}]", "must be later"},
        {NULL, "{'Name': 'db', 'Value': 'hunter'}", "for two, give --format json"},
        {NULL, "{'Name': 'db', 'Value': 'hunter', 'Tags': {'a': 'b'}}", "give --format dotnet"},
        {NULL, "name: db\nvalue: hunter", "for two, give --format yaml"},
        {NULL, "{'Name': 'db', 'SecretString': 'hunter'}", "one secret of AWS Secrets Manager"},
    };

    for (size_t i = 0; i < COUNT(cases); i++) {
        check_import(&cases[i], KL_CLI_BAD_INPUT, false);
    }
}

TEST(import, refusals)
{
    static const struct import_case cases[] = {
        {NULL, "{'data': {'a': 'hunter'}}", "could have several formats; give --format"},
        {NULL, KV "{'a': 'hunter'}, 'apiVersion': 'v1', 'kind': 'Secret'}", "several formats"},
        {NULL, "{'ARN': 'a', 'Name': 'db', 'SecretString': 'hunter', 'VersionStages': ['A']}",
         "f describes one secret of AWS Secrets Manager"},
        {"json", "{'A': {'B': 'hunter'}}", "member 1: A must be a string"},
        {"env", SECRET, "f:1: expected KEY=VALUE"},
        {NULL, "[{'name': 'a', 'attributes': {}}]", "secret 1: it has no \"value\""},
        {NULL, "[{'id': 'https://v/keys/k', 'value': 'hunter'}]", "needs a \"name\""},
        {NULL, RECORD "'valueEncoding': 'hex'}]", "not in the encoding"},
        {NULL, RECORD "'valueEncoding': 'rot13'}]", "must be utf-8, base64 or hex"},
        {NULL, RECORD "'tags': {'a': 'x\\u0000'}}]", "a tag must have"},
        {NULL, RECORD "'contentType': 1}]", "\"contentType\" must be"},
        {NULL, RECORD "'attributes': {'expires': 'soon'}}]", "\"expires\" must be a date"},
        {NULL, RECORD "'attributes': {'exp': 1, 'nbf': 2}}]", "must be later"},
        {NULL, RECORD "'attributes': {'enabled': 'false'}}]", "true or false"},
        {NULL, RECORD "'tags': null}, {'name': 'A', 'value': ''}]", "would be the same secret"},
        {NULL, "{'A': 'hunter'} {'B': 2}", "text follows the end"},
        {NULL, KV "{'data': null, 'metadata': {'destroyed': true}}}", "deleted or destroyed"},
        {NULL, SECRET "data:\n  a: hunter!",
         "Secret db, member 1 of data: the value is not base64"},
        {NULL, SECRET "stringData:\n  a: [hunter]", "must be a string"},
        {NULL, SECRET "stringData:\n  a: hunter\n  a: 2", "f:7: this name appears twice"},
        {NULL, SECRET "stringData:\n  a: !hunter", "f:6: a value begins with !"},
        {NULL, SECRET "stringData:\n  a: &hunter", "begins with &"},
        {NULL, SECRET "stringData:\n  a: *hunter", "aliases are not supported"},
        {NULL, SECRET "stringData:\n  a: {{ .Values.hunter }}", "render it first"},
        {NULL, SECRET "stringData:\n\ta: hunter", "f:6: this is not YAML"},
        {NULL, SECRET "stringData:\n  a: hunter\x01", "f:6: this is not YAML: control"},
        {NULL, SECRET "data: {a: hunter}\nsops: {mac: x}", "f is encrypted by sops"},
        {NULL, "{'A': {'B': 1}, 'a:b': 'hunter'}", "would be the same secret"},
        {NULL, "{ // why\n'A': {'B':\nhunter}}", "f:3:6: this is not JSON"},
        {NULL, "{'A': {'B': 'hunter'}} /* open", "f:1:"},
        {NULL, "A:=hunter", "expected KEY=VALUE"},
    };
    char deep[400] = "kind: ";

    for (size_t i = 0; i < COUNT(cases); i++) {
        check_import(&cases[i], KL_CLI_BAD_INPUT, false);
    }
    memset(deep + 6, '[', 300);
    check_import(&(struct import_case){NULL, deep, "nested more than 64"}, KL_CLI_BAD_INPUT, false);
    memcpy(deep, "{'A': ", 6);
    memset(deep + 156, ']', 150);
    deep[306] = '}';
    check_import(&(struct import_case){NULL, deep, "at most 127"}, KL_CLI_BAD_INPUT, false);
}
