/*
 * Produces the content of the agent's files from secrets. A certificate's key and chain both come
 * from one read of its secret, so they always match.
 */
#include "client/cli/agent/agent.h"
#include "client/cli/bulk/bulk.h"
#include "client/cli/util/util.h"

#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/pkcs12.h>
#include <string.h>
#include <time.h>

/* ---------------------------------------------------------------- certificates */

struct parts {
    EVP_PKEY *key;          /* NULL if the key is not exportable */
    STACK_OF(X509) * chain; /* the certificate, followed by its issuers */
};

static void read_pem(struct kl_bytes text, struct parts *parts)
{
    char no_password[] = ""; /* This stops OpenSSL from prompting at the terminal. */
    BIO *in = kl_cli_must(BIO_new_mem_buf(text.ptr, (int)text.len));
    X509 *x;

    parts->key = PEM_read_bio_PrivateKey(in, NULL, NULL, no_password);
    (void)BIO_reset(in);
    while ((x = PEM_read_bio_X509(in, NULL, NULL, no_password)) != NULL) {
        (void)kl_cli_must(sk_X509_push(parts->chain, x) > 0 ? x : NULL);
    }
    BIO_free(in);
}

static void read_pkcs12(struct kl_bytes der, struct parts *parts)
{
    const unsigned char *at = der.ptr;
    PKCS12 *file = d2i_PKCS12(NULL, &at, (long)der.len);
    STACK_OF(X509) *others = NULL;
    X509 *x = NULL;

    /* Without a key, PKCS12_parse() returns the certificate itself among the others. */
    if (file != NULL && PKCS12_parse(file, "", &parts->key, &x, &others) == 1) {
        for (x = x == NULL ? sk_X509_shift(others) : x; x != NULL; x = sk_X509_shift(others)) {
            (void)kl_cli_must(sk_X509_push(parts->chain, x) > 0 ? x : NULL);
        }
    }
    sk_X509_pop_free(others, X509_free);
    PKCS12_free(file);
}

static struct kl_bytes pem_of(struct kl_cli *cli, const struct parts *parts,
                              enum kl_agent_source source)
{
    BIO *out = kl_cli_must(BIO_new(BIO_s_secmem()));
    bool ok = source == KL_AGENT_CHAIN ||
              PEM_write_bio_PrivateKey(out, parts->key, NULL, NULL, 0, NULL, NULL) == 1;
    const char *copy;
    char *text = NULL;
    size_t n;

    for (int i = 0; source != KL_AGENT_KEY && i < sk_X509_num(parts->chain); i++) {
        ok = ok && PEM_write_bio_X509(out, sk_X509_value(parts->chain, i)) == 1;
    }
    n = (size_t)BIO_get_mem_data(out, &text);
    copy = kl_cli_keep_text(cli, kl_cli_must(ok ? text : NULL), n);
    BIO_free(out);
    return kl_bytes_of(copy, n);
}

/* Sets the file's content from a certificate's secret. Returns an error message, or NULL. */
static const char *render_certificate(struct kl_cli *cli, struct kl_agent_file *file,
                                      struct kl_bytes value)
{
    struct parts parts = {.chain = kl_cli_must(sk_X509_new_null())};
    const char *wrong = NULL;
    struct kl_bytes der;

    if (kl_cli_from_base64(cli, value, &der)) {
        read_pkcs12(der, &parts);
    } else {
        read_pem(value, &parts);
    }
    if (sk_X509_num(parts.chain) == 0) {
        wrong = "the secret holds no certificate in PEM or PKCS#12 format; check the name, and "
                "that the certificate has been issued";
    } else if (file->source != KL_AGENT_CHAIN && parts.key == NULL) {
        wrong = "the certificate's key is not exportable; create a version whose policy has "
                "\"exportable\": true, or write only the \"chain\"";
    } else if (parts.key != NULL &&
               X509_check_private_key(sk_X509_value(parts.chain, 0), parts.key) != 1) {
        wrong = "the key does not belong to the first certificate in the secret; store the "
                "certificate before its issuers";
    } else {
        file->content = pem_of(cli, &parts, file->source);
    }
    EVP_PKEY_free(parts.key);
    sk_X509_pop_free(parts.chain, X509_free);
    ERR_clear_error();
    return wrong;
}

/* ---------------------------------------------------------------- files */

static int render_template(struct kl_cli *cli, struct kl_agent_file *file)
{
    struct kl_buf out = KL_BUF(SIZE_MAX);
    const int code = kl_cli_template_walk(cli, file->template_path, file->text, &file->items, &out);

    file->content = kl_bytes_of(
        kl_cli_keep_text(cli, out.len == 0 ? "" : (const char *)out.ptr, out.len), out.len);
    kl_buf_wipe(&out);
    return code;
}

static int render_file(struct kl_cli *cli, struct kl_agent_file *file)
{
    const struct kl_cli_item *item = file->items.at;
    const char *wrong = NULL;

    if (file->source == KL_AGENT_TEMPLATE) {
        return render_template(cli, file);
    }
    if (file->source == KL_AGENT_IDENTITY) {
        file->content = kl_bytes_str(file->text);
    } else if (file->source == KL_AGENT_SECRET) {
        file->content = kl_bytes_of(
            kl_cli_keep_text(cli, (const char *)item->value.ptr, item->value.len), item->value.len);
        wrong = file->member == NULL ? NULL : kl_cli_member_take(cli, file->member, &file->content);
    } else {
        wrong = render_certificate(cli, file, item->value);
    }
    return wrong == NULL ? KL_CLI_OK
                         : kl_cli_complain(cli, KL_CLI_BAD_INPUT, "%s: %s: %s", file->path,
                                           item->name, wrong);
}

/* Notes how current the secrets are that have just been read for the group. */
static void note_age(struct kl_cli *cli, struct kl_agent_group *group)
{
    struct timespec now;
    uint64_t now_ms;
    uint64_t age_ms = 0;

    (void)clock_gettime(CLOCK_REALTIME, &now);
    now_ms = (uint64_t)now.tv_sec * 1000 + (uint64_t)now.tv_nsec / 1000000;
    if (kluis_emergency_seen(cli->client, &age_ms)) {
        group->emergency_ms = age_ms < now_ms ? now_ms - age_ms : 1;
    } else {
        group->emergency_ms = 0;
        group->current_ms = now_ms;
    }
}

int kl_agent_render(struct kl_cli *cli, struct kl_agent_group *group)
{
    json_t *seen = kl_cli_must(json_object());
    struct kl_cli_items all = {0};
    int code = KL_CLI_OK;

    for (const struct kl_agent_file *file = group->files; file != NULL; file = file->next) {
        for (size_t i = 0; i < file->items.n && code == KL_CLI_OK; i++) {
            if (kl_cli_secret_index(cli, seen, &file->items.at[i]) == all.n) {
                code = kl_cli_items_add(cli, &all, &file->items.at[i]);
            }
        }
    }
    kluis_emergency_forget(cli->client);
    code = code == KL_CLI_OK ? kl_cli_items_read(cli, &all) : code;
    if (code == KL_CLI_OK) {
        note_age(cli, group);
    }
    for (struct kl_agent_file *file = group->files; file != NULL && code == KL_CLI_OK;
         file = file->next) {
        for (size_t i = 0; i < file->items.n; i++) {
            struct kl_cli_item *item = &file->items.at[i];

            item->value = all.at[kl_cli_secret_index(cli, seen, item)].value;
        }
        code = render_file(cli, file);
    }
    kl_cli_items_done(&all);
    json_decref(seen);
    return code;
}
