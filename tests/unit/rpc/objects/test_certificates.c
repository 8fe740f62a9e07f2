/*
 * Tests certificates through the dispatcher, including the key and the secret that belong to each.
 */
#include "server/core/level.h"
#include "server/crypto/x509/certificate.h"
#include "tests/unit/rpc/fixtures/fixture.h"

#include <openssl/pem.h>
#include <openssl/x509.h>

#define CERTIFICATES "/kluis.v1.Certificates/"
#define TEXT(s)      ((char *)(uintptr_t)(s))

static struct fix *with_vault(void)
{
    struct fix *f = fix_new(1);

    fix_raise(f, 1, KL_LEVEL_NEWEST);
    make_vault(f, "vault", false);
    return f;
}

static Kluis__V1__CertificatePolicy policy_of(const char *issuer)
{
    Kluis__V1__CertificatePolicy p = KLUIS__V1__CERTIFICATE_POLICY__INIT;

    p.issuer = TEXT(issuer);
    p.key_type = TEXT("EC");
    p.subject = TEXT("CN=example.com, O=\"Example, Inc.\", C=NL");
    return p;
}

static Kluis__V1__CertificateCreateRequest create_request(Kluis__V1__CertificatePolicy *policy)
{
    Kluis__V1__CertificateCreateRequest req = KLUIS__V1__CERTIFICATE_CREATE_REQUEST__INIT;

    req.vault = TEXT("vault");
    req.name = TEXT("Web");
    req.policy = policy;
    return req;
}

/* Calls a method whose request only names the test certificate, its key or its secret. */
static struct answer ask(struct fix *f, const char *method)
{
    Kluis__V1__SecretGetRequest req = KLUIS__V1__SECRET_GET_REQUEST__INIT;

    req.vault = TEXT("vault");
    req.name = TEXT("Web");
    return call(f, method, &req.base);
}

static enum kl_status ask_status(struct fix *f, const char *method)
{
    struct answer a = ask(f, method);
    enum kl_status st = a.st;

    answer_free(&a);
    return st;
}

static X509 *parse(ProtobufCBinaryData der)
{
    const uint8_t *p = der.data;
    X509 *cert = d2i_X509(NULL, &p, (long)der.len);

    CHECK(cert != NULL);
    return cert;
}

/* A certificate, its key and its secret are created with the same version and deleted together. */
TEST(certificates, one_life)
{
    static const char *const kinds[] = {"Certificates", "Keys", "Secrets"};
    struct fix *f = with_vault();
    Kluis__V1__CertificatePolicy policy = policy_of("Self");
    Kluis__V1__CertificateCreateRequest req = create_request(&policy);
    const Kluis__V1__Certificate *c;
    char method[64];
    char version[33];
    struct answer a, b;
    X509 *cert;

    a = call(f, CERTIFICATES "Create", &req.base);
    CHECK_OK(a.st);
    c = ((Kluis__V1__CertificateCreateResponse *)a.response)->certificate;
    CHECK_STR(c->name, "Web");
    CHECK_STR(c->subject, "CN=example.com, O=Example\\, Inc., C=NL");
    CHECK_STR(c->policy->issuer, "Self");
    CHECK_STR(c->policy->actions[0]->action, "AutoRenew");
    CHECK_EQ(c->thumbprint.len, 20);
    (void)snprintf(version, sizeof version, "%s", c->version);
    cert = parse(c->der);
    CHECK_EQ(X509_self_signed(cert, 1), 1);
    X509_free(cert);

    b = ask(f, "/kluis.v1.Keys/Get");
    CHECK_OK(b.st);
    CHECK_STR(((Kluis__V1__KeyGetResponse *)b.response)->key->version, version);
    CHECK_EQ(((Kluis__V1__KeyGetResponse *)b.response)->key->managed, true);
    answer_free(&b);
    b = ask(f, "/kluis.v1.Secrets/Get");
    CHECK_OK(b.st);
    CHECK_STR(((Kluis__V1__SecretGetResponse *)b.response)->secret->version, version);
    CHECK_STR(((Kluis__V1__SecretGetResponse *)b.response)->secret->content_type, KL_PKCS12_TYPE);
    CHECK_EQ(((Kluis__V1__SecretGetResponse *)b.response)->secret->managed, true);
    answer_free(&b);
    answer_free(&a);

    CHECK_STATUS(ask_status(f, "/kluis.v1.Keys/Delete"), KL_NOT_ALLOWED);
    CHECK_STATUS(ask_status(f, "/kluis.v1.Secrets/Delete"), KL_NOT_ALLOWED);
    CHECK_STATUS(ask_status(f, "/kluis.v1.Keys/Backup"), KL_NOT_ALLOWED);
    CHECK_STATUS(ask_status(f, "/kluis.v1.Secrets/Backup"), KL_NOT_ALLOWED);
    CHECK_STATUS(ask_status(f, "/kluis.v1.Keys/Rotate"), KL_NOT_ALLOWED);
    CHECK_OK(ask_status(f, CERTIFICATES "Delete"));
    for (size_t i = 0; i < 3; i++) {
        (void)snprintf(method, sizeof method, "/kluis.v1.%s/Get", kinds[i]);
        CHECK_STATUS(ask_status(f, method), KL_NOT_FOUND);
        (void)snprintf(method, sizeof method, "/kluis.v1.%s/GetDeleted", kinds[i]);
        CHECK_OK(ask_status(f, method));
    }
    CHECK_STATUS(ask_status(f, "/kluis.v1.Keys/Recover"), KL_NOT_ALLOWED);
    CHECK_STATUS(ask_status(f, "/kluis.v1.Secrets/Purge"), KL_NOT_ALLOWED);
    CHECK_OK(ask_status(f, CERTIFICATES "Recover"));
    CHECK_OK(ask_status(f, "/kluis.v1.Secrets/Get"));
    CHECK_OK(ask_status(f, CERTIFICATES "Delete"));
    CHECK_OK(ask_status(f, CERTIFICATES "Purge"));
    for (size_t i = 0; i < 3; i++) {
        (void)snprintf(method, sizeof method, "/kluis.v1.%s/GetDeleted", kinds[i]);
        CHECK_STATUS(ask_status(f, method), KL_NOT_FOUND);
    }
    fix_free(f);
}

/* A certificate needs its name to be free among keys and secrets too, and then reserves it
 * there. */
TEST(certificates, names_are_taken)
{
    struct fix *f = with_vault();
    Kluis__V1__CertificatePolicy policy = policy_of("Self");
    Kluis__V1__CertificateCreateRequest req = create_request(&policy);
    Kluis__V1__SecretSetRequest set = KLUIS__V1__SECRET_SET_REQUEST__INIT;

    set.vault = TEXT("vault");
    set.name = TEXT("web");
    CHECK_OK(call_status(f, "/kluis.v1.Secrets/Set", &set.base));
    check_call(f, CERTIFICATES "Create", &req.base, KL_ALREADY_EXISTS, "name", "secret");
    policy.issuer = TEXT("Unknown");
    check_call(f, CERTIFICATES "Create", &req.base, KL_ALREADY_EXISTS, "name", NULL);
    policy.issuer = TEXT("Self");
    CHECK_OK(ask_status(f, "/kluis.v1.Secrets/Delete"));
    check_call(f, CERTIFICATES "Create", &req.base, KL_DELETED, "name", "secret");
    CHECK_OK(ask_status(f, "/kluis.v1.Secrets/Purge"));
    CHECK_OK(call_status(f, CERTIFICATES "Create", &req.base));
    check_call(f, "/kluis.v1.Secrets/Set", &set.base, KL_NOT_ALLOWED, "name", NULL);
    fix_free(f);
}

/* ---- certificates signed by an external CA ---- */

/* Returns a certificate for the CSR, signed with the test's key `with`. */
static struct kl_buf sign_csr(ProtobufCBinaryData csr, const struct kl_pkey *with)
{
    const uint8_t *p = csr.data;
    X509_REQ *req = d2i_X509_REQ(NULL, &p, (long)csr.len);
    X509 *cert = X509_new();
    struct kl_buf der = KL_BUF(65536);
    uint8_t *packed = NULL;
    uint8_t *to = NULL;
    size_t n = 0;
    EVP_PKEY *signer;
    int len;

    CHECK(req != NULL && X509_REQ_verify(req, X509_REQ_get0_pubkey(req)) == 1);
    CHECK_OK(kl_pkey_pack(with, &packed, &n));
    p = packed;
    signer = d2i_AutoPrivateKey(NULL, &p, (long)n);
    CHECK(signer != NULL);
    (void)X509_set_version(cert, X509_VERSION_3);
    (void)ASN1_INTEGER_set(X509_get_serialNumber(cert), 7);
    (void)X509_set_subject_name(cert, X509_REQ_get_subject_name(req));
    (void)X509_set_pubkey(cert, X509_REQ_get0_pubkey(req));
    (void)X509_gmtime_adj(X509_getm_notBefore(cert), 0);
    (void)X509_gmtime_adj(X509_getm_notAfter(cert), 86400);
    CHECK(X509_sign(cert, signer, EVP_sha256()) > 0);
    len = i2d_X509(cert, NULL);
    CHECK_OK(kl_buf_grow(&der, (size_t)len, &to));
    (void)i2d_X509(cert, &to);
    EVP_PKEY_free(signer);
    X509_free(cert);
    X509_REQ_free(req);
    OPENSSL_secure_clear_free(packed, n);
    return der;
}

static struct kl_pkey *make_key(void)
{
    Kluis__Store__KeyPart wanted = KLUIS__STORE__KEY_PART__INIT;
    struct kl_pkey *key = NULL;
    struct kl_flaw flaw;

    wanted.type = KL_KEY_EC;
    CHECK_OK(kl_pkey_check(&wanted, &flaw));
    CHECK_OK(kl_pkey_new(&wanted, NULL, NULL, &key));
    return key;
}

TEST(certificates, merged)
{
    struct fix *f = with_vault();
    Kluis__V1__CertificatePolicy policy = policy_of("Unknown");
    Kluis__V1__CertificateCreateRequest req = create_request(&policy);
    Kluis__V1__CertificateMergeRequest merge = KLUIS__V1__CERTIFICATE_MERGE_REQUEST__INIT;
    Kluis__V1__SecretSetRequest set = KLUIS__V1__SECRET_SET_REQUEST__INIT;
    struct kl_pkey *ca = make_key();
    const Kluis__V1__CertificateRequest *r;
    ProtobufCBinaryData files[1];
    struct kl_buf der;
    struct answer a, b;

    a = call(f, CERTIFICATES "Create", &req.base);
    CHECK_OK(a.st);
    r = ((Kluis__V1__CertificateCreateResponse *)a.response)->request;
    CHECK_STR(r->status, "inProgress");
    CHECK_STATUS(ask_status(f, CERTIFICATES "Get"), KL_NOT_FOUND);
    check_call(f, CERTIFICATES "Create", &req.base, KL_ALREADY_EXISTS, "name", NULL);
    set.vault = req.vault; /* The pending request reserves the name. */
    set.name = req.name;
    check_call(f, "/kluis.v1.Secrets/Set", &set.base, KL_ALREADY_EXISTS, "name", "waits");
    merge.vault = req.vault;
    merge.name = req.name;
    merge.files = files;
    merge.n_files = 1;
    files[0] = r->csr; /* A CSR is not a certificate, so the merge must fail. */
    check_call(f, CERTIFICATES "Merge", &merge.base, KL_INVALID_ARGUMENT, "files", NULL);
    der = sign_csr(r->csr, ca);
    files[0] = (ProtobufCBinaryData){der.len, der.ptr};
    b = call(f, CERTIFICATES "Merge", &merge.base);
    CHECK_OK(b.st);
    CHECK(kl_bytes_eq(
        kl_buf_bytes(&der),
        kl_bytes_of(((Kluis__V1__CertificateMergeResponse *)b.response)->certificate->der.data,
                    ((Kluis__V1__CertificateMergeResponse *)b.response)->certificate->der.len)));
    answer_free(&b);
    b = ask(f, CERTIFICATES "GetRequest");
    CHECK_OK(b.st);
    CHECK_STR(((Kluis__V1__CertificateGetRequestResponse *)b.response)->request->status,
              "completed");
    answer_free(&b);
    answer_free(&a);

    /* The next version gets a new signing request, into which the old certificate cannot be
     * merged. */
    a = call(f, CERTIFICATES "Create", &req.base);
    CHECK_OK(a.st);
    check_call(f, CERTIFICATES "Merge", &merge.base, KL_INVALID_ARGUMENT, "files", NULL);
    CHECK_OK(ask_status(f, CERTIFICATES "CancelRequest"));
    check_call(f, CERTIFICATES "Merge", &merge.base, KL_NOT_ALLOWED, "name", NULL);
    CHECK_OK(ask_status(f, CERTIFICATES "DeleteRequest"));
    CHECK_STATUS(ask_status(f, CERTIFICATES "DeleteRequest"), KL_NOT_FOUND);
    answer_free(&a);
    kl_buf_wipe(&der);
    kl_pkey_free(ca);
    fix_free(f);
}

/* ---- import, backup ---- */

static size_t run(const char *command, uint8_t *out, size_t size)
{
    FILE *p = popen(command, "r"); /* NOLINT(cert-env33-c): a test's own command */
    size_t n;

    CHECK(p != NULL);
    n = fread(out, 1, size, p);
    CHECK_EQ(pclose(p), 0);
    return n;
}

#define MAKE                                                                                       \
    "set -e; cd $(mktemp -d); trap 'rm -r $PWD' EXIT; exec 2>/dev/null; "                          \
    "openssl req -x509 -newkey rsa:2048 -nodes -keyout k -out c -subj /CN=a -days 30; "

TEST(certificates, imported)
{
    static const struct {
        const char *command, *password, *type;
    } cases[] = {
        {MAKE "cat c k", NULL, KL_PEM_TYPE},
        {MAKE "cat k c | sed 's/$/\\r/'", NULL, KL_PEM_TYPE},
        {MAKE "openssl rsa -traditional -in k -out t; cat t c", NULL, KL_PEM_TYPE},
        {MAKE "openssl pkcs12 -export -inkey k -in c -passout pass:w", "w", KL_PKCS12_TYPE},
        {MAKE "openssl pkcs12 -export -inkey k -in c -passout pass:", "", KL_PKCS12_TYPE},
        {MAKE "openssl pkcs12 -export -legacy -inkey k -in c -passout pass:w", "w", KL_PKCS12_TYPE},
        {MAKE "openssl pkcs12 -export -inkey k -in c -passout pass:", NULL, KL_PKCS12_TYPE},
        {MAKE "openssl pkcs12 -export -keypbe PBE-SHA1-3DES -certpbe PBE-SHA1-3DES -inkey k -in c "
              "-passout pass:w",
         "w", KL_PKCS12_TYPE},
        {MAKE "openssl pkcs12 -export -nomac -inkey k -in c -passout pass:w", "w", KL_PKCS12_TYPE},
        {MAKE "openssl pkcs12 -export -nomac -inkey k -in c -passout pass:", NULL, KL_PKCS12_TYPE},
        {MAKE "openssl pkcs12 -export -nomac -keypbe PBE-SHA1-3DES -certpbe PBE-SHA1-3DES -inkey k "
              "-in c -passout pass:",
         "", KL_PKCS12_TYPE},
        {MAKE "openssl pkcs12 -export -keypbe NONE -certpbe NONE -inkey k -in c -passout pass:w",
         "w", KL_PKCS12_TYPE},
        {MAKE "openssl pkcs12 -export -iter 600000 -name 'my key' -inkey k -in c -passout pass:w",
         "w", KL_PKCS12_TYPE},
    };
    static uint8_t file[16384];
    struct fix *f = with_vault();

    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        Kluis__V1__CertificateImportRequest req = KLUIS__V1__CERTIFICATE_IMPORT_REQUEST__INIT;
        const Kluis__V1__Certificate *c;
        struct answer a;

        req.vault = TEXT("vault");
        req.name = TEXT("Web");
        req.file = (ProtobufCBinaryData){run(cases[i].command, file, sizeof file), file};
        req.has_password = cases[i].password != NULL;
        req.password = TEXT(cases[i].password == NULL ? "" : cases[i].password);
        a = call(f, CERTIFICATES "Import", &req.base);
        if (a.st != KL_OK) {
            print_message("%s: %s\n", cases[i].command, a.reply->message);
        }
        CHECK_OK(a.st);
        c = ((Kluis__V1__CertificateImportResponse *)a.response)->certificate;
        CHECK_STR(c->content_type, cases[i].type);
        CHECK_STR(c->subject, "CN=a");
        CHECK_STR(c->policy->issuer, "Unknown");
        CHECK_STR(c->policy->key_type, "RSA");
        answer_free(&a);
        if (cases[i].password != NULL && cases[i].password[0] != 0) {
            req.password = TEXT("wrong");
            check_call(f, CERTIFICATES "Import", &req.base, KL_INVALID_ARGUMENT, "password", NULL);
        }
    }
    fix_free(f);
}

/* An import validates the file, including its lengths, password and empty parts. */
TEST(certificates, files_that_are_not_right)
{
#define EC_MAKE(more)                                                                              \
    "set -e; cd $(mktemp -d); trap 'rm -r $PWD' EXIT; exec 2>/dev/null; "                          \
    "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout k -out c "       \
    "-subj /CN=a -days 30 " more "; "
    static const struct {
        const char *command;
        enum kl_status st;
    } cases[] = {
        {EC_MAKE("") "cat c k", KL_OK}, /* The certificate may come before the key. */
        {EC_MAKE("") "openssl ecparam -name prime256v1; cat c k", KL_OK},
        {EC_MAKE("") "cat k c c", KL_OK},
        {EC_MAKE("-addext subjectAltName=DER:30:03:87:01:41") "cat k c", KL_OK},
        /* This DNS name is not valid UTF-8. */
        {EC_MAKE("-addext subjectAltName=DER:30:04:82:02:ff:61") "cat k c", KL_OK},
        {EC_MAKE("") "cat k", KL_INVALID_ARGUMENT},
        {EC_MAKE("") "openssl pkcs12 -export -inkey k -in c -passout pass: | base64",
         KL_INVALID_ARGUMENT},
        {"set -e; cd $(mktemp -d); trap 'rm -r $PWD' EXIT; exec 2>/dev/null; openssl req -x509 "
         "-newkey ed25519 -nodes -keyout k -out c -subj /CN=a -days 30; openssl pkcs12 -export "
         "-inkey "
         "k -in c -passout pass:",
         KL_INVALID_ARGUMENT},
        {EC_MAKE("") "cat k c; sed 's/^MII/MIX/' c; cat c", KL_INVALID_ARGUMENT},
        {EC_MAKE("") "cat k; sed '1a Proc-Type: 4,ENCRYPTED\\nDEK-Info: AES-128-CBC,"
                     "00112233445566778899AABBCCDDEEFF\\n' c",
         KL_INVALID_ARGUMENT},
        {EC_MAKE("") "cat k; echo -----BEGIN PKCS7-----; echo MAsGCSqGSIb3DQEHAg==; echo "
                     "-----END PKCS7-----",
         KL_INVALID_ARGUMENT},
    };
    static const uint8_t empty_pkcs7[] = {0x30, 11,   6,    9,    0x2a, 0x86, 0x48,
                                          0x86, 0xf7, 0x0d, 0x01, 0x07, 0x02};
    static uint8_t file[16384];
    struct kl_x509_chain chain = {.n = 0};
    struct kl_flaw flaw;
    struct fix *f = with_vault();

    CHECK_STATUS(kl_chain_read(kl_bytes_of(empty_pkcs7, sizeof empty_pkcs7), &chain, &flaw),
                 KL_INVALID_ARGUMENT);
    CHECK_STATUS(kl_chain_read(kl_bytes_of(NULL, 0), &chain, &flaw), KL_INVALID_ARGUMENT);
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        Kluis__V1__CertificateImportRequest req = KLUIS__V1__CERTIFICATE_IMPORT_REQUEST__INIT;
        struct answer a;

        req.vault = TEXT("vault");
        req.name = TEXT("Web");
        req.file = (ProtobufCBinaryData){run(cases[i].command, file, sizeof file), file};
        a = call(f, CERTIFICATES "Import", &req.base);
        if (a.st != cases[i].st) {
            print_message("%s: %s\n", cases[i].command, a.reply->message);
        }
        CHECK_STATUS(a.st, cases[i].st);
        if (a.st == KL_OK) {
            CHECK_EQ(((Kluis__V1__CertificateImportResponse *)a.response)
                         ->certificate->policy->n_dns_names,
                     0);
        }
        answer_free(&a);
    }
    fix_free(f);
}

/* Values that an import's policy omits come from the certificate, and are never copied in truncated
 * form. */
TEST(certificates, imported_with_a_policy)
{
    static const char *const commands[] = {
        EC_MAKE("-addext subjectAltName=DNS:a.example,DNS:b.example") "cat k c",
        "set -e; cd $(mktemp -d); trap 'rm -r $PWD' EXIT; exec 2>/dev/null; "
        "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout k -out c "
        "-utf8 "
        "-days 30 -subj \"/CN=a$(for i in $(seq 30); do printf '/OU=%s' "
        "\"$(printf '\\303\\251%.0s' $(seq 20))\"; done)\"; cat k c",
    };
    static uint8_t file[16384];
    struct fix *f = with_vault();
    Kluis__V1__CertificatePolicy policy = KLUIS__V1__CERTIFICATE_POLICY__INIT;

    policy.subject = TEXT("CN=another");
    for (size_t i = 0; i < sizeof commands / sizeof commands[0]; i++) {
        Kluis__V1__CertificateImportRequest req = KLUIS__V1__CERTIFICATE_IMPORT_REQUEST__INIT;
        const Kluis__V1__Certificate *c;
        struct answer a;

        req.vault = TEXT("vault");
        req.name = TEXT("Web");
        req.file = (ProtobufCBinaryData){run(commands[i], file, sizeof file), file};
        req.policy = i == 0 ? &policy : NULL;
        a = call(f, CERTIFICATES "Import", &req.base);
        CHECK_OK(a.st);
        c = ((Kluis__V1__CertificateImportResponse *)a.response)->certificate;
        if (i == 0) {
            CHECK_STR(c->policy->subject, "CN=another");
            CHECK_EQ(c->policy->n_dns_names, 2);
            CHECK_STR(c->policy->dns_names[1], "b.example");
        } else {
            /* An overlong subject is cut at a character boundary and is not copied into the
             * policy. */
            CHECK(strlen(c->subject) > 1000);
            CHECK_OK(kl_text_check(c->subject, 1024));
            CHECK_STR(c->policy->subject, "");
        }
        answer_free(&a);
    }
    fix_free(f);
}

/* A pending signing request can be listed, and no other object can take its name. */
TEST(certificates, requests_that_wait)
{
    struct fix *f = with_vault();
    Kluis__V1__CertificatePolicy self = policy_of("Self");
    Kluis__V1__CertificatePolicy unknown = policy_of("Unknown");
    Kluis__V1__CertificateCreateRequest req = create_request(&self);
    Kluis__V1__CertificateListRequestsRequest list =
        KLUIS__V1__CERTIFICATE_LIST_REQUESTS_REQUEST__INIT;
    Kluis__V1__SecretSetRequest set = KLUIS__V1__SECRET_SET_REQUEST__INIT;
    Kluis__V1__SecretRestoreRequest restore = KLUIS__V1__SECRET_RESTORE_REQUEST__INIT;
    const Kluis__V1__CertificateListRequestsResponse *page;
    struct answer a, blob;

    /* Restoring a secret from a backup must not take the name either. */
    set.vault = restore.vault = list.vault = TEXT("vault");
    set.name = req.name;
    CHECK_OK(call_status(f, "/kluis.v1.Secrets/Set", &set.base));
    blob = ask(f, "/kluis.v1.Secrets/Backup");
    CHECK_OK(blob.st);
    restore.blob = ((Kluis__V1__SecretBackupResponse *)blob.response)->blob;
    CHECK_OK(ask_status(f, "/kluis.v1.Secrets/Delete"));
    check_call(f, CERTIFICATES "Create", &req.base, KL_DELETED, "name", "secret");
    CHECK_OK(ask_status(f, "/kluis.v1.Secrets/Purge"));

    req.policy = &unknown;
    CHECK_OK(call_status(f, CERTIFICATES "Create", &req.base));
    req.name = TEXT("another");
    CHECK_OK(call_status(f, CERTIFICATES "Create", &req.base));
    check_call(f, "/kluis.v1.Secrets/Restore", &restore.base, KL_ALREADY_EXISTS, "blob", "waits");
    list.page_size = 1;
    a = call(f, CERTIFICATES "ListRequests", &list.base);
    CHECK_OK(a.st);
    page = (const Kluis__V1__CertificateListRequestsResponse *)a.response;
    CHECK_EQ(page->n_requests, 1);
    CHECK_STR(page->requests[0]->name, "another");
    CHECK_STR(page->requests[0]->status, "inProgress");
    CHECK(page->requests[0]->csr.len != 0 && page->requests[0]->created_ms != 0);
    list.page_token = page->next_page_token;
    blob.st = call_status(f, CERTIFICATES "ListRequests", &list.base);
    CHECK_OK(blob.st);
    answer_free(&a);
    list.page_token = TEXT("");
    list.page_size = 0;

    /* A signing request for a new version ends together with its certificate. */
    CHECK_OK(ask_status(f, CERTIFICATES "DeleteRequest"));
    req.name = TEXT("Web");
    req.policy = &self;
    CHECK_OK(call_status(f, CERTIFICATES "Create", &req.base));
    req.policy = &unknown;
    CHECK_OK(call_status(f, CERTIFICATES "Create", &req.base));
    CHECK_OK(ask_status(f, CERTIFICATES "Delete"));
    CHECK_OK(ask_status(f, CERTIFICATES "Purge"));
    a = call(f, CERTIFICATES "ListRequests", &list.base);
    CHECK_OK(a.st);
    CHECK_EQ(((const Kluis__V1__CertificateListRequestsResponse *)a.response)->n_requests, 1);
    answer_free(&a);
    CHECK_OK(call_status(f, "/kluis.v1.Secrets/Restore", &restore.base));
    answer_free(&blob);
    fix_free(f);
}

/* Subjects are accepted in the notations that other programs use. */
TEST(certificates, subjects)
{
    static const char *const cases[][2] = {
        {"CN=Soci\\C3\\A9t\\C3\\A9", "CN=Soci\xc3\xa9t\xc3\xa9"},
        {"cn=a\\2Cb, o=X", "CN=a\\,b, O=X"},
        {"OID.2.5.4.5=17, CN=a", "serialNumber=17, CN=a"},
        {"STREET=Long Lane, SERIALNUMBER=3", "street=Long Lane, serialNumber=3"},
        {"CN=a\\00b", NULL},
        {"nonsense=a", NULL},
    };
    struct fix *f = with_vault();

    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        Kluis__V1__CertificatePolicy policy = policy_of("Self");
        Kluis__V1__CertificateCreateRequest req = create_request(&policy);
        struct answer a;

        policy.subject = TEXT(cases[i][0]);
        a = call(f, CERTIFICATES "Create", &req.base);
        CHECK_STATUS(a.st, cases[i][1] == NULL ? KL_INVALID_ARGUMENT : KL_OK);
        if (a.st == KL_OK) {
            CHECK_STR(((Kluis__V1__CertificateCreateResponse *)a.response)->certificate->subject,
                      cases[i][1]);
        }
        answer_free(&a);
    }
    fix_free(f);
}

/* A restore brings back the certificate, key and secret, and they still match. */
TEST(certificates, backup_and_restore)
{
    struct fix *f = with_vault();
    Kluis__V1__CertificatePolicy policy = policy_of("Self");
    Kluis__V1__CertificateCreateRequest req = create_request(&policy);
    Kluis__V1__CertificateRestoreRequest restore = KLUIS__V1__CERTIFICATE_RESTORE_REQUEST__INIT;
    Kluis__V1__SecretGetRequest get = KLUIS__V1__SECRET_GET_REQUEST__INIT;
    struct answer a, before, after;

    policy.content_type = TEXT(KL_PEM_TYPE);
    CHECK_OK(call_status(f, CERTIFICATES "Create", &req.base));
    CHECK_OK(call_status(f, CERTIFICATES "Create", &req.base));
    before = ask(f, "/kluis.v1.Secrets/Get");
    CHECK_OK(before.st);
    a = ask(f, CERTIFICATES "Backup");
    CHECK_OK(a.st);
    make_vault(f, "other", false);
    restore.vault = get.vault = TEXT("other");
    get.name = req.name;
    restore.blob = ((Kluis__V1__CertificateBackupResponse *)a.response)->blob;
    CHECK_OK(call_status(f, CERTIFICATES "Restore", &restore.base));
    check_call(f, CERTIFICATES "Restore", &restore.base, KL_ALREADY_EXISTS, "blob", NULL);
    after = call(f, "/kluis.v1.Secrets/Get", &get.base);
    CHECK_OK(after.st);
    CHECK(kl_bytes_eq(
        kl_bytes_of(((Kluis__V1__SecretGetResponse *)before.response)->secret->value.data,
                    ((Kluis__V1__SecretGetResponse *)before.response)->secret->value.len),
        kl_bytes_of(((Kluis__V1__SecretGetResponse *)after.response)->secret->value.data,
                    ((Kluis__V1__SecretGetResponse *)after.response)->secret->value.len)));
    answer_free(&after);
    answer_free(&before);
    answer_free(&a);
    fix_free(f);
}

/* ---- contacts, issuers ---- */

TEST(certificates, contacts_and_issuers)
{
    struct fix *f = with_vault();
    Kluis__V1__ContactsSetRequest contacts = KLUIS__V1__CONTACTS_SET_REQUEST__INIT;
    Kluis__V1__ContactsDeleteRequest gone = KLUIS__V1__CONTACTS_DELETE_REQUEST__INIT;
    Kluis__V1__Contact one = KLUIS__V1__CONTACT__INIT;
    Kluis__V1__Contact *list[1] = {&one};
    Kluis__V1__IssuerSetRequest issuer = KLUIS__V1__ISSUER_SET_REQUEST__INIT;
    Kluis__V1__IssuerListRequest all = KLUIS__V1__ISSUER_LIST_REQUEST__INIT;
    Kluis__V1__CertificatePolicy policy = policy_of("Web");
    Kluis__V1__CertificateCreateRequest req = create_request(&policy);
    struct answer a;

    contacts.vault = issuer.vault = all.vault = TEXT("vault");
    check_call(f, "/kluis.v1.Contacts/Get", &contacts.base, KL_NOT_FOUND, "vault", NULL);
    contacts.contacts = list;
    contacts.n_contacts = 1;
    one.email = TEXT("nobody");
    check_call(f, "/kluis.v1.Contacts/Set", &contacts.base, KL_INVALID_ARGUMENT, "contacts.email",
               NULL);
    one.email = TEXT("a@example.com");
    CHECK_OK(call_status(f, "/kluis.v1.Contacts/Set", &contacts.base));
    contacts.add = true; /* `add` appends or updates a contact. */
    one.phone = TEXT("17");
    CHECK_OK(call_status(f, "/kluis.v1.Contacts/Set", &contacts.base));
    one.email = TEXT("b@example.com");
    one.phone = TEXT("");
    a = call(f, "/kluis.v1.Contacts/Set", &contacts.base);
    CHECK_OK(a.st);
    CHECK_EQ(((Kluis__V1__ContactsSetResponse *)a.response)->n_contacts, 2);
    CHECK_STR(((Kluis__V1__ContactsSetResponse *)a.response)->contacts[0]->phone, "17");
    answer_free(&a);
    gone.vault = contacts.vault;
    gone.email = TEXT("c@example.com");
    check_call(f, "/kluis.v1.Contacts/Delete", &gone.base, KL_NOT_FOUND, "email", NULL);
    gone.email = TEXT("B@example.com");
    CHECK_OK(call_status(f, "/kluis.v1.Contacts/Delete", &gone.base));
    gone.email = TEXT("");
    a = call(f, "/kluis.v1.Contacts/Delete", &gone.base);
    CHECK_OK(a.st);
    CHECK_STR(((Kluis__V1__ContactsDeleteResponse *)a.response)->contacts[0]->email,
              "a@example.com");
    answer_free(&a);

    check_call(f, CERTIFICATES "Create", &req.base, KL_INVALID_ARGUMENT, "policy.issuer", NULL);
    issuer.name = TEXT("Web");
    issuer.provider = TEXT("Example CA");
    issuer.password = TEXT("w0rd");
    a = call(f, "/kluis.v1.Issuers/Set", &issuer.base);
    CHECK_OK(a.st);
    CHECK_EQ(((Kluis__V1__IssuerSetResponse *)a.response)->issuer->has_password, true);
    answer_free(&a);
    issuer.update = true;
    issuer.provider = issuer.password = TEXT("");
    issuer.account_id = TEXT("me");
    CHECK_OK(call_status(f, "/kluis.v1.Issuers/Set", &issuer.base));
    a = ask(f, "/kluis.v1.Issuers/Get");
    CHECK_OK(a.st);
    CHECK_STR(((Kluis__V1__IssuerGetResponse *)a.response)->issuer->provider, "Example CA");
    CHECK_STR(((Kluis__V1__IssuerGetResponse *)a.response)->issuer->account_id, "me");
    CHECK_EQ(((Kluis__V1__IssuerGetResponse *)a.response)->issuer->has_password, true);
    answer_free(&a);
    CHECK_OK(call_status(f, CERTIFICATES "Create", &req.base)); /* The issuer exists now. */
    a = call(f, "/kluis.v1.Issuers/List", &all.base);
    CHECK_OK(a.st);
    CHECK_EQ(((Kluis__V1__IssuerListResponse *)a.response)->n_issuers, 1);
    answer_free(&a);
    CHECK_OK(ask_status(f, "/kluis.v1.Issuers/Delete"));
    CHECK_STATUS(ask_status(f, "/kluis.v1.Issuers/Delete"), KL_NOT_FOUND);
    fix_free(f);
}
