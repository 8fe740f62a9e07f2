/* Tests the warnings before a TLS certificate expires, and its rejection afterwards. */
#include "tests/lib/test.h"

#include "common/limits.h"
#include "server/crypto/x509/ca.h"
#include "server/crypto/x509/validity.h"
#include "server/runtime/clock.h"

enum { PATH_LEN = 512 };

struct files {
    char cert[PATH_LEN];
    char ca[PATH_LEN];
    struct kl_certificates c;
};

static void make(struct files *f, unsigned ca_days, int days)
{
    const char *dir = test_dir();
    char err[512] = "";

    CHECK_OK(kl_ca_create(dir, "test", ca_days, err, sizeof err));
    CHECK_OK(kl_ca_issue(dir, "n1", "test", 1, "localhost", days, err, sizeof err));
    (void)snprintf(f->cert, sizeof f->cert, "%s/n1.crt", dir);
    (void)snprintf(f->ca, sizeof f->ca, "%s/ca.crt", dir);
    CHECK_OK(kl_certificates_read(f->cert, f->ca, "localhost:7400", &f->c, err, sizeof err));
}

static enum kl_status check(const struct files *f, uint64_t at_ms, char line[1024])
{
    return kl_certificates_check(&f->c, f->cert, f->ca, at_ms, line, 1024);
}

/* A certificate causes a warning in its last 30 days and an error after it expires, and both name
 * the file and the date. */
TEST(validity, own_end)
{
    struct files f;
    char line[1024];

    make(&f, 3650, 100);
    CHECK_OK(check(&f, f.c.own.until_ms - 31 * KL_DAY_MS, line));
    CHECK_STR(line, "");
    CHECK_OK(check(&f, f.c.own.until_ms - 30 * KL_DAY_MS, line));
    CHECK(strstr(line, f.cert) != NULL && strstr(line, "in 30 days") != NULL);
    CHECK(strstr(line, "--renew") != NULL);
    CHECK_OK(check(&f, f.c.own.until_ms - 1, line));
    CHECK_STATUS(check(&f, f.c.own.until_ms, line), KL_FORBIDDEN);
    CHECK(strstr(line, f.cert) != NULL && strstr(line, "has expired on 20") != NULL);
    CHECK_STATUS(check(&f, f.c.own.from_ms - 1, line), KL_FORBIDDEN);
    CHECK(strstr(line, "not valid before") != NULL);
    CHECK_EQ(kl_certificates_end_ms(&f.c), f.c.own.until_ms);
}

/* A certificate stops being valid when its CA expires, and the message names the CA and the
 * remedy. */
TEST(validity, end_of_the_ca)
{
    struct files f;
    char line[1024];
    char err[512] = "";

    make(&f, 10, 825);
    CHECK_EQ(f.c.own.until_ms, f.c.ca.until_ms);
    CHECK_STATUS(check(&f, f.c.ca.until_ms, line), KL_FORBIDDEN);
    CHECK(strstr(line, "CA file") != NULL && strstr(line, "--make-ca DIR --renew") != NULL);

    /* Renewing the CA's certificate keeps the existing leaf certificate valid. */
    f.ca[strlen(f.ca) - strlen("/ca.crt")] = '\0';
    CHECK_OK(kl_ca_renew(f.ca, 3650, err, sizeof err));
    (void)snprintf(f.ca + strlen(f.ca), 16, "/ca.crt");
    CHECK_OK(kl_certificates_read(f.cert, f.ca, "localhost:7400", &f.c, err, sizeof err));
    CHECK(f.c.ca.until_ms > f.c.own.until_ms + 3600 * KL_DAY_MS);
    CHECK_OK(check(&f, f.c.own.from_ms + KL_DAY_MS, line));
    CHECK(strstr(line, "certificate file") != NULL);
}

/* A certificate that another CA signed causes a warning, not an error. */
TEST(validity, another_ca)
{
    struct files f;
    struct files other;
    char line[1024];
    char err[512] = "";

    make(&f, 3650, 100);
    make(&other, 3650, 100);
    CHECK_OK(kl_certificates_read(f.cert, other.ca, "localhost:7400", &f.c, err, sizeof err));
    CHECK_OK(check(&f, f.c.own.from_ms + KL_DAY_MS, line));
    CHECK(strstr(line, "has signed") != NULL);
    CHECK_STATUS(kl_certificates_read("/nowhere", f.ca, "localhost:7400", &f.c, err, sizeof err),
                 KL_IO);
    (void)snprintf(f.cert + strlen(f.cert) - 3, 4, "key");
    CHECK_STATUS(kl_certificates_read(f.cert, f.ca, "localhost:7400", &f.c, err, sizeof err),
                 KL_CRYPTO);
}

static void append(const char *to, const char *from)
{
    char pem[4096];
    FILE *in = fopen(from, "re");
    FILE *out = fopen(to, "ae");
    size_t n;

    CHECK(in != NULL && out != NULL);
    n = fread(pem, 1, sizeof pem, in);
    CHECK_EQ(fwrite(pem, 1, n, out), n);
    CHECK(fclose(in) == 0 && fclose(out) == 0);
}

/* TLS trusts every certificate of the CA file, so the checks must read all of them too. */
TEST(validity, ca_at_the_end_of_a_long_file)
{
    struct kl_certificates c;
    struct files f;
    struct files other;
    char bundle[PATH_LEN];
    char err[512] = "";

    make(&f, 200, 100);
    make(&other, 3650, 100);
    (void)snprintf(bundle, sizeof bundle, "%s/bundle.crt", test_dir());
    for (int i = 0; i < 200; i++) {
        append(bundle, other.ca);
    }
    CHECK(kl_certificate_has_former_ca(f.cert, bundle, "test"));
    append(bundle, f.ca);
    CHECK(!kl_certificate_has_former_ca(f.cert, bundle, "test"));
    CHECK_OK(kl_certificates_read(f.cert, bundle, "localhost:7400", &c, err, sizeof err));
    CHECK_EQ(c.ca.until_ms, f.c.ca.until_ms);
}

/* A new certificate is refused, with the reason, unless every client and peer that accepts the old
 * one would accept it. */
TEST(validity, compare)
{
    static const struct {
        const char *address;
        bool named;
    } rows[] = {{"localhost:7400", true}, {"192.0.2.7:7400", true}, {"[::1]:7400", true},
                {"[::2]:7400", false},    {"127.0.0.1:1", false},   {"local:7400", false}};
    struct kl_certificates c;
    struct files f;
    struct files other;
    char line[1024];
    char err[512] = "";

    make(&f, 3650, 100);
    make(&other, 3650, 100);
    (void)snprintf(line, sizeof line, "%.*s", (int)(strlen(f.ca) - strlen("/ca.crt")), f.ca);
    CHECK_OK(kl_ca_issue(line, "n1", "test", 1, "localhost,192.0.2.7,::1", 100, err, sizeof err));
    for (size_t i = 0; i < sizeof rows / sizeof rows[0]; i++) {
        CHECK_OK(kl_certificates_read(f.cert, f.ca, rows[i].address, &c, err, sizeof err));
        CHECK_EQ(c.named, rows[i].named);
        CHECK_OK(
            kl_certificates_check(&c, f.cert, f.ca, c.own.from_ms + KL_DAY_MS, line, sizeof line));
        CHECK_EQ(strstr(line, "does not name the host") != NULL, !rows[i].named);
        CHECK_STATUS(kl_certificates_compare(&f.c, &c, f.cert, f.ca, line, sizeof line),
                     rows[i].named ? KL_OK : KL_FORBIDDEN);
        CHECK_OK(kl_certificates_compare(&c, &f.c, f.cert, f.ca, line, sizeof line));
    }
    CHECK_OK(kl_certificates_read(f.cert, other.ca, "localhost:1", &c, err, sizeof err));
    CHECK_STATUS(kl_certificates_compare(&f.c, &c, f.cert, f.ca, line, sizeof line), KL_FORBIDDEN);
    CHECK(strstr(line, "has signed") != NULL);
}
