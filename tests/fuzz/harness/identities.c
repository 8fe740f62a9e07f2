/* Fills the fuzzers' cluster, and defines a tag for each credential (see identities.h). */
#include "tests/fuzz/harness/identities.h"

#include "common/pkce.h"
#include "server/auth/operator.h"
#include "server/core/records/store_keys.h"
#include "server/crypto/keyring/shares.h"
#include "server/identity/cluster_key.h"
#include "tests/fuzz/harness/script.h"
#include "tests/unit/rpc/fixtures/groups.h"

#include <openssl/core_names.h>
#include <openssl/hmac.h>
#include <openssl/x509.h>

#define IDENTITY "/kluis.v1.Identity/"
#define APP      "04b07795-8ddb-461a-bbee-02f9e1bf7b46"
#define REDIRECT "http://localhost:8400/"
#define COOKIE   "ccccccccccccccccccccccccccccccccccccccccccc"
#define PASSWORD "7c1f0e5ab9d24e68"
#define VERIFIER "vvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvv"

enum { SIGNATURES_MAX = 4, EC_HALF_LEN = 32, RSA_LEN = 256, TEXT_MAX = 8192 };

static EVP_PKEY *ec_key, *rsa_key, *cluster_key;
static struct kl_buf key_set = {.max = TEXT_MAX};
static unsigned signatures;
/* The signatures that <sign-cluster> has made for this input, in base64url. */
static struct kl_buf cluster_signatures[SIGNATURES_MAX];

/* ---- signing ---- */

/* Converts an ECDSA signature from DER to the form of a JWT, and returns its length. */
static size_t to_fixed(uint8_t *signature, size_t len)
{
    const uint8_t *at = signature;
    ECDSA_SIG *parts = d2i_ECDSA_SIG(NULL, &at, (long)len);

    MUST(parts != NULL && BN_bn2binpad(ECDSA_SIG_get0_r(parts), signature, EC_HALF_LEN) > 0 &&
         BN_bn2binpad(ECDSA_SIG_get0_s(parts), signature + EC_HALF_LEN, EC_HALF_LEN) > 0);
    ECDSA_SIG_free(parts);
    return 2 * EC_HALF_LEN;
}

static void sign(struct kl_buf *out, size_t start, EVP_PKEY *key, bool pss)
{
    struct kl_buf content = script_take(out, start);
    const uint8_t *bar = content.len == 0 ? NULL : memchr(content.ptr, '|', content.len);
    uint8_t signature[RSA_LEN];
    size_t len = sizeof signature;
    EVP_PKEY_CTX *settings = NULL;
    EVP_MD_CTX *ctx;

    if (bar == NULL || signatures == SIGNATURES_MAX) {
        kl_buf_wipe(&content);
        return;
    }
    script_put_base64(out, kl_bytes_of(content.ptr, (size_t)(bar - content.ptr)));
    script_put(out, kl_bytes_str("."));
    script_put_base64(out, kl_bytes_of(bar + 1, content.len - (size_t)(bar + 1 - content.ptr)));
    kl_buf_wipe(&content);
    ctx = EVP_MD_CTX_new();
    MUST(EVP_DigestSignInit(ctx, &settings, EVP_sha256(), NULL, key) == 1);
    MUST(!pss || (EVP_PKEY_CTX_set_rsa_padding(settings, RSA_PKCS1_PSS_PADDING) == 1 &&
                  EVP_PKEY_CTX_set_rsa_pss_saltlen(settings, RSA_PSS_SALTLEN_DIGEST) == 1));
    MUST(EVP_DigestSign(ctx, signature, &len, out->ptr + start, out->len - start) == 1);
    EVP_MD_CTX_free(ctx);
    len = key == ec_key ? to_fixed(signature, len) : len;
    script_put(out, kl_bytes_str("."));
    script_put_base64(out, kl_bytes_of(signature, len));
    if (key == cluster_key) {
        cluster_signatures[signatures] = KL_BUF(TEXT_MAX);
        script_put_base64(&cluster_signatures[signatures], kl_bytes_of(signature, len));
    }
    signatures++;
}

static void sign_ec(struct kl_buf *out, size_t start, unsigned)
{
    sign(out, start, ec_key, false);
}

static void sign_rsa(struct kl_buf *out, size_t start, unsigned)
{
    sign(out, start, rsa_key, false);
}

static void sign_pss(struct kl_buf *out, size_t start, unsigned)
{
    sign(out, start, rsa_key, true);
}

static void sign_cluster(struct kl_buf *out, size_t start, unsigned)
{
    sign(out, start, cluster_key, false);
}

/* Computes what a browser would read from the page: the HMAC of "PATH?QUERY" under the cookie. */
static void form_token(struct kl_buf *out, size_t start, unsigned)
{
    static const char method[] = "POST ";
    const size_t first = start > TEXT_MAX ? start - TEXT_MAX : 0;
    char target[TEXT_MAX + 2] = "";
    uint8_t digest[EVP_MAX_MD_SIZE];
    unsigned digest_len = 0;
    size_t len;

    out->len = start;
    for (size_t at = start; at >= first + strlen(method); at--) {
        if (memcmp(out->ptr + at - strlen(method), method, strlen(method)) == 0) {
            memcpy(target, out->ptr + at, start - at);
            break;
        }
    }
    len = strcspn(target, " ");
    if (memchr(target, '?', len) == NULL) {
        target[len++] = '?';
    }
    MUST(HMAC(EVP_sha256(), COOKIE, strlen(COOKIE), (const uint8_t *)target, len, digest,
              &digest_len) != NULL);
    script_put_base64(out, kl_bytes_of(digest, digest_len));
}

void identities_begin(void)
{
    for (size_t i = 0; i < SIGNATURES_MAX; i++) {
        kl_buf_wipe(&cluster_signatures[i]);
    }
    signatures = 0;
}

bool identities_has_token(struct kl_bytes bytes)
{
    static const char *const tags[] = {"rpc-token",    "vault-token",    "management-token",
                                       "static-token", "operator-token", "backup-token"};

    for (size_t i = 0; i < sizeof tags / sizeof tags[0]; i++) {
        if (script_contains(bytes, kl_bytes_str(script_text_of(tags[i])))) {
            return true;
        }
    }
    for (size_t i = 0; i < SIGNATURES_MAX; i++) {
        if (script_contains(bytes, kl_buf_bytes(&cluster_signatures[i]))) {
            return true;
        }
    }
    return false;
}

bool identities_has_credential(struct kl_bytes expanded)
{
    static const char *const tags[] = {
        "client-secret", "password", "refresh-token", "code",    "approved-device-code",
        "sign-on-code",  "id-token", "used-id-token", "sign-ec", "sign-rsa",
        "sign-pss"};

    for (size_t i = 0; i < sizeof tags / sizeof tags[0]; i++) {
        if (script_used(tags[i])) {
            return true;
        }
    }
    /* libFuzzer copies short operands of comparisons into its inputs. */
    return script_contains(expanded, kl_bytes_str(PASSWORD)) ||
           script_contains(expanded, kl_bytes_str(script_text_of("client-secret")));
}

/* ---- keys ---- */

static void put_number(const char *before, const EVP_PKEY *key, const char *name, int len)
{
    uint8_t bytes[RSA_LEN];
    BIGNUM *number = NULL;

    MUST(EVP_PKEY_get_bn_param(key, name, &number) == 1 && BN_bn2binpad(number, bytes, len) > 0);
    script_put(&key_set, kl_bytes_str(before));
    script_put_base64(&key_set, kl_bytes_of(bytes, (size_t)len));
    BN_free(number);
}

static void make_keys(void)
{
    static const char end[] = "\",\"e\":\"AQAB\"}]}";

    ec_key = EVP_EC_gen("P-256");
    rsa_key = EVP_RSA_gen(8 * RSA_LEN);
    put_number("{\"keys\":[{\"kid\":\"ec\",\"kty\":\"EC\",\"crv\":\"P-256\",\"x\":\"", ec_key,
               OSSL_PKEY_PARAM_EC_PUB_X, EC_HALF_LEN);
    put_number("\",\"y\":\"", ec_key, OSSL_PKEY_PARAM_EC_PUB_Y, EC_HALF_LEN);
    put_number("\"},{\"kid\":\"rsa\",\"kty\":\"RSA\",\"n\":\"", rsa_key, OSSL_PKEY_PARAM_RSA_N,
               RSA_LEN);
    script_put(&key_set, kl_bytes_of(end, sizeof end));
    script_block("sign-ec", sign_ec);
    script_block("sign-rsa", sign_rsa);
    script_block("sign-pss", sign_pss);
    script_block("sign-cluster", sign_cluster);
    script_block("form-token", form_token);
}

const char *identities_key_set(void)
{
    return (const char *)key_set.ptr;
}

static enum kl_status open_cluster_key(void *store, struct kl_keyring *ring)
{
    struct kl_kv_view over = {fake_store_kv(store), NULL};
    const struct kl_view view = kl_kv_view(&over);
    struct kl_buf der = KL_BUF(TEXT_MAX);
    Kluis__Item__ClusterKey *key = NULL;
    char name[KL_OBJECT_NAME_MAX + 1];
    struct kl_cluster_ids ids;
    const uint8_t *at;

    CHECK_OK(kl_signing_key(&view, IDENTITIES_TIME_MS, &key, name));
    CHECK_OK(kl_cluster_key_open(ring, key, &der));
    CHECK_OK(kl_cluster_ids(&view, &ids));
    at = der.ptr;
    cluster_key = d2i_AutoPrivateKey(NULL, &at, (long)der.len);
    script_text("kid", name + strlen("sign/"));
    script_text("tenant", ids.tenant);
    kl_buf_wipe(&der);
    kl_pb_wipe_free(&key->base, &kl_pb_allocator);
    return cluster_key == NULL ? KL_CRYPTO : KL_OK;
}

/* ---- the seal, and the tokens that need no login ---- */

void identities_seal_key(bool backups, uint8_t out[32])
{
    memset(out, backups ? 'b' : 'o', 32);
}

static void define_seal_token(const char *tag, bool backups)
{
    const uint8_t random[16] = {0};
    char token[KL_OPERATOR_TOKEN_LEN + 1];
    uint8_t key[32];

    identities_seal_key(backups, key);
    CHECK_OK(kl_operator_token(key, backups ? KL_BACKUP_TOKEN_MS : KL_OPERATOR_LIFE_MS,
                               IDENTITIES_TIME_MS, random, token));
    script_text(tag, token);
}

/* Stores a keyring whose seal has three shares. */
static void store_keyring(struct fix *f)
{
    enum { THRESHOLD = 2, SHARES = 3 };
    Kluis__Store__KeyringRecord record = *f->keyring;
    Kluis__Store__KeyringRecord__Seal seal = KLUIS__STORE__KEYRING_RECORD__SEAL__INIT;
    Kluis__Log__KeyringPut put = KLUIS__LOG__KEYRING_PUT__INIT;
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    struct kl_share shares[SHARES];
    uint8_t digests[SHARES][KL_SHARE_DIGEST_LEN];
    ProtobufCBinaryData list[SHARES];
    char text[KL_SHARE_TEXT_MAX];

    CHECK_OK(kl_shares_draw(&kl_real_entropy, THRESHOLD, SHARES, shares));
    for (size_t i = 0; i < SHARES; i++) {
        CHECK_OK(kl_share_digest(&shares[i], digests[i]));
        list[i] = (ProtobufCBinaryData){KL_SHARE_DIGEST_LEN, digests[i]};
    }
    seal.provider = KL_SEAL_SHARES;
    seal.id = (ProtobufCBinaryData){sizeof shares[0].set, shares[0].set};
    seal.threshold = THRESHOLD;
    seal.share_digests = list;
    seal.n_share_digests = SHARES;
    record.seal = &seal;
    put.keyring = &record;
    command.op_case = KLUIS__LOG__COMMAND__OP_KEYRING_PUT;
    command.keyring_put = &put;
    CHECK_OK(fake_store_apply(f->stores[0], &command));
    CHECK_OK(kl_share_text(&shares[0], text));
    script_text("share", text);
    shares[0].value[0] ^= 1;
    CHECK_OK(kl_share_text(&shares[0], text));
    script_text("altered-share", text);
    shares[0].set[0] ^= 1;
    CHECK_OK(kl_share_text(&shares[0], text));
    script_text("foreign-share", text);
}

/* Replaces the fixture's administrator, so that no input can start long work or change the nodes. */
static void limit_static_token(struct fix *f)
{
    static const char token[] = "5f2c8e71d0b94a36a8e3c7b1f6d40925";
    struct kl_principal principal = {.name = "static",
                                     .permission_mask =
                                         KL_PERMISSION_BIT(KL_PERMISSION_SECRET_GET) |
                                         KL_PERMISSION_BIT(KL_PERMISSION_SECRET_SET) |
                                         KL_PERMISSION_BIT(KL_PERMISSION_SECRET_RESTORE)};

    kl_auth_token_hash(kl_bytes_str(token), principal.token_sha256);
    for (size_t i = 0; i < FIX_NODES; i++) {
        struct kl_auth *auth = NULL;

        CHECK_OK(kl_auth_new(&principal, 1, &auth));
        kl_dispatch_set_auth(f->nodes[i].dispatch, auth);
    }
    script_text("static-token", token);
}

/* ---- what the cluster stores ---- */

/* Makes a call that must succeed. The response is valid until the next call. */
static const void *ask(struct fix *f, const char *method, const ProtobufCMessage *request)
{
    static struct answer last;

    if (last.reply != NULL) {
        answer_free(&last);
    }
    last = call(f, method, request);
    if (last.st != KL_OK) {
        (void)fprintf(stderr, "%s: %s\n", method, last.reply->message);
    }
    MUST(last.st == KL_OK);
    return last.response;
}

/* Runs the lifetime action of the authority, which signs its first revocation list. */
static void sign_revocation_list(struct fix *f)
{
    Kluis__V1__ActRequest request = KLUIS__V1__ACT_REQUEST__INIT;
    const struct ask act = {
        .method = "/kluis.v1.Internal/Act", .request = &request.base, .from_node = 1};
    struct kl_kv_view over = {fake_store_kv(f->stores[1]), NULL};
    const struct kl_view view = kl_kv_view(&over);
    Kluis__Store__VaultRecord *vault = NULL;
    Kluis__Store__ObjectRecord *ca = NULL;
    struct answer answer;

    CHECK_OK(kl_core_vault(&view, NULL, "vault", KL_WANT_LIVE, &vault));
    CHECK_OK(kl_core_object(&view, NULL, kl_pb_view(vault->vault_id), KL_KIND_CERTIFICATE, "ca",
                            KL_WANT_LIVE, &ca));
    request.vault = TEXT("vault");
    request.name = TEXT("ca");
    request.group = 1;
    request.kind = KL_KIND_CERTIFICATE;
    request.vault_id = vault->vault_id;
    request.object_id = ca->object_id;
    request.due_ms = ca->due_ms;
    answer = fix_ask(f, &act);
    CHECK_OK(answer.st);
    answer_free(&answer);
    kl_pb_wipe_free(&ca->base, &kl_pb_allocator);
    kl_pb_wipe_free(&vault->base, &kl_pb_allocator);
}

static void create_vault(struct fix *f)
{
    Kluis__V1__CertificateCreateRequest request = KLUIS__V1__CERTIFICATE_CREATE_REQUEST__INIT;
    Kluis__V1__CertificatePolicy policy = KLUIS__V1__CERTIFICATE_POLICY__INIT;

    group_vault(f, true, 0);
    policy.issuer = TEXT("Self");
    policy.key_type = TEXT("EC");
    policy.subject = TEXT("CN=ca");
    policy.ca = policy.authority = policy.not_exportable = true;
    request.vault = TEXT("vault");
    request.name = TEXT("ca");
    request.policy = &policy;
    (void)ask(f, "/kluis.v1.Certificates/Create", &request.base);
    sign_revocation_list(f);
    request.name = TEXT("new-ca");
    (void)ask(f, "/kluis.v1.Certificates/Create", &request.base);
}

static void trust(struct fix *f, const char *name, const char *audience, const char *secret)
{
    Kluis__V1__TrustSetRequest request = KLUIS__V1__TRUST_SET_REQUEST__INIT;
    Kluis__V1__TrustedIssuer issuer = KLUIS__V1__TRUSTED_ISSUER__INIT;
    char url[64];

    (void)snprintf(url, sizeof url, "https://%s.test", name);
    issuer.name = TEXT(name);
    issuer.issuer = url;
    issuer.audience = TEXT(audience);
    issuer.groups_claim = TEXT("groups");
    if (secret == NULL) {
        issuer.jwks = TEXT(identities_key_set());
    } else {
        issuer.client_id = TEXT("kluis");
        issuer.client_secret = TEXT(secret);
    }
    request.issuer = &issuer;
    (void)ask(f, "/kluis.v1.Trust/Set", &request.base);
}

/* Sets a principal's federated credentials, each given as issuer, claim and value. */
static void federate(struct fix *f, const struct person *p, const char *const links[][3], size_t n)
{
    Kluis__V1__PrincipalUpdateRequest request = KLUIS__V1__PRINCIPAL_UPDATE_REQUEST__INIT;
    Kluis__V1__Federated federated[4];
    Kluis__V1__Federated *list[4];

    for (size_t i = 0; i < n; i++) {
        federated[i] = (Kluis__V1__Federated)KLUIS__V1__FEDERATED__INIT;
        federated[i].issuer = TEXT(links[i][0]);
        federated[i].claim = TEXT(links[i][1]);
        federated[i].value = TEXT(links[i][2]);
        list[i] = &federated[i];
    }
    request.id = TEXT(p->id);
    request.set_federated = true;
    request.federated = list;
    request.n_federated = n;
    (void)ask(f, "/kluis.v1.Principals/Update", &request.base);
}

static struct person create_user(struct fix *f, const char *name)
{
    Kluis__V1__PrincipalCreateRequest request = KLUIS__V1__PRINCIPAL_CREATE_REQUEST__INIT;
    const Kluis__V1__PrincipalCreateResponse *r;
    struct person user = {.id = ""};

    request.kind = TEXT("user");
    request.name = TEXT(name);
    request.password = TEXT(PASSWORD);
    r = ask(f, "/kluis.v1.Principals/Create", &request.base);
    (void)snprintf(user.id, sizeof user.id, "%s", r->principal->id);
    return user;
}

static void disable(struct fix *f, const struct person *p)
{
    Kluis__V1__PrincipalUpdateRequest request = KLUIS__V1__PRINCIPAL_UPDATE_REQUEST__INIT;

    request.id = TEXT(p->id);
    request.set_disabled = request.disabled = true;
    (void)ask(f, "/kluis.v1.Principals/Update", &request.base);
}

static void add_certificate(struct fix *f, const struct person *p, EVP_PKEY *key)
{
    Kluis__V1__PrincipalAddCredentialRequest request =
        KLUIS__V1__PRINCIPAL_ADD_CREDENTIAL_REQUEST__INIT;
    const time_t now_s = (time_t)(IDENTITIES_TIME_MS / 1000);
    X509 *certificate = X509_new();

    MUST(X509_set_pubkey(certificate, key) == 1 &&
         ASN1_TIME_adj(X509_getm_notBefore(certificate), now_s, -1, 0) != NULL &&
         ASN1_TIME_adj(X509_getm_notAfter(certificate), now_s, 30, 0) != NULL &&
         X509_sign(certificate, key, EVP_sha256()) > 0);
    request.id = TEXT(p->id);
    request.certificate.len = (size_t)i2d_X509(certificate, &request.certificate.data);
    (void)ask(f, "/kluis.v1.Principals/AddCredential", &request.base);
    OPENSSL_free(request.certificate.data);
    X509_free(certificate);
}

static void define_access_token(struct fix *f, const char *tag, const struct person *p,
                                const char *audience)
{
    Kluis__V1__TokenRequest request = KLUIS__V1__TOKEN_REQUEST__INIT;
    const Kluis__V1__TokenResponse *r;

    request.client_id = TEXT(p->app_id);
    request.secret = TEXT(p->secret);
    request.audience = TEXT(audience);
    r = ask(f, IDENTITY "Token", &request.base);
    script_text(tag, r->access_token);
}

static void create_services(struct fix *f)
{
    static const char *const links[][3] = {{"ci", "", "job"},
                                           {"ci", "repository", "kluis"},
                                           {"corp", "", "robot"},
                                           {"corp", "email", "robot@corp.test"}};
    const struct person first_login = people_service(f, "app");
    const struct person app = people_with_new_secret(f, first_login);
    const struct person retired = people_service(f, "retired");
    const struct person team = group_new(f, "team", "");
    const struct person builders = group_new(f, "builders", "ci");
    char assignment[40];

    define_access_token(f, "revoked-token", &first_login, "");
    CHECK_OK(people_revoke(f, &first_login));
    define_access_token(f, "disabled-token", &retired, "");
    disable(f, &retired);
    (void)group_new(f, "staff", "corp");
    CHECK_OK(group_member(f, true, team.id, app.id));
    people_assign(f, &team, "Reader", "/", assignment);
    people_assign(f, &app, "Key Vault Secrets User", "/", assignment);
    federate(f, &app, links, 4);
    add_certificate(f, &app, ec_key);
    add_certificate(f, &app, rsa_key);
    define_access_token(f, "rpc-token", &app, "");
    define_access_token(f, "vault-token", &app, "https://vault.kluis.test");
    define_access_token(f, "management-token", &app, "https://management.kluis.test");
    script_text("client-id", app.app_id);
    script_text("client-secret", app.secret);
    script_text("app-object-id", app.id);
    script_text("credential-id", app.credential_id);
    script_text("group-id", builders.id);
}

static void define_refresh_token(struct fix *f, const char *tag, const char *user)
{
    Kluis__V1__TokenRequest request = KLUIS__V1__TOKEN_REQUEST__INIT;
    const Kluis__V1__TokenResponse *r;

    request.client_id = TEXT(user);
    request.password = TEXT(PASSWORD);
    request.app = TEXT(APP);
    r = ask(f, IDENTITY "UserToken", &request.base);
    script_text(tag, r->refresh_token);
}

static void change_password(struct fix *f, const struct person *p)
{
    Kluis__V1__PrincipalUpdateRequest request = KLUIS__V1__PRINCIPAL_UPDATE_REQUEST__INIT;

    request.id = TEXT(p->id);
    request.password = TEXT(PASSWORD " changed");
    (void)ask(f, "/kluis.v1.Principals/Update", &request.base);
}

static void create_users(struct fix *f)
{
    static const char *const of_ann[][3] = {{"corp", "email", "ann@corp.test"},
                                            {"ci", "email", "ann@corp.test"}};
    static const char *const of_bob[][3] = {
        {"corp", "", "bob"}, {"ci", "", "bob"}, {"corp", "email", "bob@corp.test"}};
    static const char *const of_dan[][3] = {
        {"corp", "", "dan"}, {"ci", "", "dan"}, {"corp", "upn", "dan@corp.test"}};
    static const char *const of_eve[][3] = {{"corp", "upn", "eve@corp.test"}};
    const struct person ann = create_user(f, "ann");
    const struct person bob = create_user(f, "bob");
    const struct person dan = create_user(f, "dan");
    const struct person eve = create_user(f, "eve");

    federate(f, &ann, of_ann, 2);
    federate(f, &bob, of_bob, 3);
    federate(f, &dan, of_dan, 3);
    federate(f, &eve, of_eve, 1);
    define_refresh_token(f, "refresh-token", "ann");
    define_refresh_token(f, "disabled-refresh-token", "bob");
    define_refresh_token(f, "outdated-refresh-token", "dan");
    disable(f, &bob);
    change_password(f, &dan);
    (void)create_user(f, "taken@corp");
}

/* ---- logins in progress ---- */

static void issue_tickets(struct fix *f)
{
    Kluis__V1__AuthorizeRequest authorize = KLUIS__V1__AUTHORIZE_REQUEST__INIT;
    Kluis__V1__DeviceCodeRequest device = KLUIS__V1__DEVICE_CODE_REQUEST__INIT;
    const Kluis__V1__AuthorizeResponse *authorized;
    const Kluis__V1__DeviceCodeResponse *codes;

    authorize.name = TEXT("ann");
    authorize.password = TEXT(PASSWORD);
    authorize.app = device.app = TEXT(APP);
    authorize.redirect = TEXT(REDIRECT);
    authorize.challenge = TEXT(script_text_of("challenge"));
    authorize.nonce = TEXT("nonce");
    authorized = ask(f, IDENTITY "Authorize", &authorize.base);
    script_text("code", authorized->code);

    codes = ask(f, IDENTITY "DeviceCode", &device.base);
    script_text("device-code", codes->device_code);
    script_text("user-code", codes->user_code);

    device.audience = TEXT("https://vault.kluis.test");
    codes = ask(f, IDENTITY "DeviceCode", &device.base);
    script_text("approved-device-code", codes->device_code);
    script_text("approved-user-code", codes->user_code);
    authorize.user_code = TEXT(script_text_of("approved-user-code"));
    (void)ask(f, IDENTITY "Authorize", &authorize.base);
}

static void define_parameter(const char *tag, const char *url, const char *prefix)
{
    const char *at = strstr(url, prefix);
    char value[TEXT_MAX];

    MUST(at != NULL);
    at += strlen(prefix);
    (void)snprintf(value, sizeof value, "%.*s", (int)strcspn(at, "&"), at);
    script_text(tag, value);
}

static void begin_sign_on(struct fix *f, const char *provider, const char *user_code,
                          const char *state_tag, const char *nonce_tag)
{
    Kluis__V1__SignOnBeginRequest request = KLUIS__V1__SIGN_ON_BEGIN_REQUEST__INIT;
    const Kluis__V1__SignOnBeginResponse *r;
    char callback[64];

    (void)snprintf(callback, sizeof callback, "https://login.kluis.test/sso/%s", provider);
    request.provider = TEXT(provider);
    request.browser = TEXT(COOKIE);
    request.callback = callback;
    request.user_code = TEXT(user_code);
    request.app = TEXT(APP);
    /* The RPC accepts any address, and the login page must then withhold the code. */
    request.redirect = TEXT(strcmp(provider, "public") == 0 ? "https://elsewhere.test/" : REDIRECT);
    request.challenge = TEXT(script_text_of("challenge"));
    request.state = TEXT("state");
    request.form_post = strcmp(provider, "strict") == 0;
    r = ask(f, IDENTITY "SignOnBegin", &request.base);
    define_parameter(state_tag, r->url, "&state=");
    define_parameter(nonce_tag, r->url, "&nonce=");
}

/* Redeems a code of corp for the account that has eve's "upn". `nonce` is a tag in its brackets. */
static void redeem_code(struct fix *f, const char *state_tag, const char *nonce,
                        const char *token_tag, const char *receipt_tag)
{
    Kluis__V1__SignOnRedeemRequest request = KLUIS__V1__SIGN_ON_REDEEM_REQUEST__INIT;
    const Kluis__V1__SignOnRedeemResponse *r;
    char script[512];

    (void)snprintf(
        script, sizeof script,
        "<sign-ec>{\"alg\":\"ES256\",\"kid\":\"ec\"}|{\"iss\":\"https://corp.test\","
        "\"aud\":\"kluis\",\"sub\":\"linked\",\"upn\":\"eve@corp.test\",\"nonce\":\"%s\","
        "\"iat\":1900000000,\"exp\":1900000600,\"groups\":[\"staff\"]}</><hex>00</>",
        nonce);
    request.provider = TEXT("corp");
    request.browser = TEXT(COOKIE);
    request.state = TEXT(script_text_of(state_tag));
    request.code = TEXT(script_expand(kl_bytes_str(script)).ptr);
    r = ask(f, IDENTITY "SignOnRedeem", &request.base);
    script_text(token_tag, r->id_token);
    script_text(receipt_tag, r->receipt);
}

static void complete_sign_on(struct fix *f)
{
    Kluis__V1__SignOnEndRequest request = KLUIS__V1__SIGN_ON_END_REQUEST__INIT;
    const Kluis__V1__SignOnEndResponse *r;

    begin_sign_on(f, "corp", "", "used-state", "used-nonce");
    redeem_code(f, "used-state", "<used-nonce>", "used-id-token", "used-receipt");
    request.browser = TEXT(COOKIE);
    request.state = TEXT(script_text_of("used-state"));
    request.id_token = TEXT(script_text_of("used-id-token"));
    request.receipt = TEXT(script_text_of("used-receipt"));
    r = ask(f, IDENTITY "SignOnEnd", &request.base);
    script_text("sign-on-code", r->code);
}

void identities_create(struct fix *f)
{
    char challenge[KL_CHALLENGE_LEN + 1];

    CHECK_OK(kl_pkce_challenge(VERIFIER, challenge));
    script_text("app", APP);
    script_text("cookie", COOKIE);
    script_text("password", PASSWORD);
    script_text("verifier", VERIFIER);
    script_text("challenge", challenge);
    define_seal_token("operator-token", false);
    define_seal_token("backup-token", true);
    make_keys();
    store_keyring(f);
    create_vault(f);
    trust(f, "ci", "api://kluis", NULL);
    trust(f, "corp", "api://kluis", "secret of corp");
    trust(f, "strict", "", "secret of strict");
    trust(f, "public", "", "");
    create_services(f);
    create_users(f);
    CHECK_OK(kl_dispatch_with_keyring(f->nodes[0].dispatch, open_cluster_key, f->stores[0]));
    issue_tickets(f);
    begin_sign_on(f, "corp", "", "corp-state", "corp-nonce");
    begin_sign_on(f, "strict", "", "strict-state", "strict-nonce");
    begin_sign_on(f, "public", "", "public-state", "public-nonce");
    begin_sign_on(f, "corp", script_text_of("user-code"), "device-state", "device-nonce");
    redeem_code(f, "corp-state", "<corp-nonce>", "id-token", "receipt");
    complete_sign_on(f);
    limit_static_token(f);
}
