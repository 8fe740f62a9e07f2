/* Converts a certificate's subject between the text in a policy and an X.509 name. */
#include "common/names.h"
#include "server/crypto/x509/impl.h"

#include <openssl/err.h>
#include <string.h>
#include <strings.h>

enum {
    RDNS_MAX = 32,
    TYPE_SIZE = 64,
    VALUE_SIZE = 512,
    COMMON_NAME_MAX = 64, /* RFC 5280, appendix A.1 */
};

/* Attribute types by their names in RFC 4514, Windows and Azure. The first row of a type has the
 * name that Azure writes. Types that are not listed have the names that OpenSSL gives them. */
static const struct attribute {
    const char *name;
    const char *openssl;
} attributes[] = {
    {"CN", "CN"},
    {"O", "O"},
    {"OU", "OU"},
    {"C", "C"},
    {"L", "L"},
    {"S", "ST"},
    {"ST", "ST"},
    {"DC", "DC"},
    {"UID", "UID"},
    {"SN", "SN"},
    {"G", "GN"},
    {"T", "title"},
    {"E", "emailAddress"},
    {"emailAddress", "emailAddress"},
    {"STREET", "street"},
    {"SERIALNUMBER", "serialNumber"},
    {"PostalCode", "postalCode"},
    {"POBox", "postOfficeBox"},
    {"Phone", "telephoneNumber"},
    {"I", "initials"},
    {"Description", "description"},
    {"Email", "emailAddress"},
    {"GN", "GN"},
    {"givenName", "GN"},
    {"surname", "SN"},
    {"title", "title"},
    {"initials", "initials"},
    {"dnQualifier", "dnQualifier"},
    {"pseudonym", "pseudonym"},
    {"generationQualifier", "generationQualifier"},
    {"businessCategory", "businessCategory"},
    {"organizationIdentifier", "organizationIdentifier"},
    {"unstructuredName", "unstructuredName"},
    {"unstructuredAddress", "unstructuredAddress"},
    {"jurisdictionC", "jurisdictionC"},
    {"jurisdictionST", "jurisdictionST"},
    {"jurisdictionL", "jurisdictionL"},
};
enum { ATTRIBUTES = sizeof attributes / sizeof attributes[0] };

static const char *attribute_of(const char *name)
{
    for (size_t i = 0; i < ATTRIBUTES; i++) {
        if (strcasecmp(attributes[i].name, name) == 0) {
            return attributes[i].openssl;
        }
    }
    return strncasecmp(name, "OID.", 4) == 0 ? name + 4 : name;
}

/* ---- from text ---- */

/* Decodes a backslash escape: one character, or a byte as two hex digits (RFC 4514, 3). Leaves *p
 * on the escape's last character. */
static char take_protected(const char **p)
{
    const char *c = *p + 1;
    const int high = kl_hex_digit(c[0]);
    const int low = high < 0 ? -1 : kl_hex_digit(c[1]);

    *p = low < 0 ? c : c + 1;
    return low < 0 ? *c : (char)(high * 16 + low);
}

/*
 * Parses one "NAME=VALUE" component of *text, resolving quotes and backslash escapes. Returns false
 * if there is no valid one. Without last_first, doubled quotes are dropped.
 */
static bool take_rdn(const char **text, bool last_first, char *name, size_t name_size, char *value,
                     size_t value_size)
{
    const char *p = *text + strspn(*text, " ");
    size_t n = strcspn(p, "=,;");
    size_t at = 0;
    size_t end = 0; /* Length of the value without its trailing unescaped spaces. */
    bool quoted = false;

    if (n == 0 || n >= name_size || p[n] != '=') {
        return false;
    }
    memcpy(name, p, n);
    name[n] = '\0';
    while (n != 0 && name[n - 1] == ' ') {
        name[--n] = '\0';
    }
    p += strcspn(p, "=") + 1;
    p += strspn(p, " ");
    for (; *p != '\0' && (quoted || strchr(",;+", *p) == NULL); p++) {
        bool kept = quoted;
        char c = *p;

        if (last_first && quoted && c == '"' && p[1] == '"') {
            p++; /* Two quotes stand for one, as Windows and .NET write it. */
        } else if (c == '"') {
            quoted = !quoted;
            end = at;
            continue;
        }
        if (c == '\\' && p[1] != '\0') {
            c = take_protected(&p);
            kept = true;
        }
        if (at + 1 >= value_size || c == '\0') {
            return false;
        }
        value[at++] = c;
        end = kept || c != ' ' ? at : end;
    }
    value[end] = '\0';
    *text = p;
    return end != 0 && !quoted && *p != '+';
}

static enum kl_status bad_subject(struct kl_flaw *flaw)
{
    return kl_flaw(flaw, KL_INVALID_ARGUMENT, "subject",
                   "the subject must be an X.500 name such as CN=example.com, O=Example, C=NL");
}

/* Parses a subject. last_first is the policy's subject_last_first. Policies that were stored below
 * feature level 12 lack it, and their components are encoded from left to right. Returns NULL when
 * out of memory, or with *flaw set if the subject is invalid. */
static X509_NAME *name_of(const char *subject, bool last_first, struct kl_flaw *flaw)
{
    X509_NAME *out = X509_NAME_new();
    const char *p = subject;
    size_t rdns = 0;

    while (out != NULL && p[strspn(p, " ")] != '\0') {
        char name[TYPE_SIZE];
        char value[VALUE_SIZE];

        if (!take_rdn(&p, last_first, name, sizeof name, value, sizeof value) ||
            ++rdns > RDNS_MAX ||
            X509_NAME_add_entry_by_txt(out, attribute_of(name), MBSTRING_UTF8,
                                       (const unsigned char *)value, -1, last_first ? 0 : -1,
                                       0) != 1) {
            (void)bad_subject(flaw);
            X509_NAME_free(out);
            return NULL;
        }
        p += *p != '\0';
    }
    return out;
}

enum kl_status kl_subject_check(const Kluis__Store__CertificatePolicy *policy, struct kl_flaw *flaw)
{
    X509_NAME *name;

    if (policy->subject[strspn(policy->subject, " ")] == '\0' && kl_names_first(policy) == NULL) {
        return bad_subject(flaw);
    }
    flaw->field[0] = '\0';
    name = name_of(policy->subject, policy->subject_last_first, flaw);
    ERR_clear_error();
    if (name == NULL) {
        return flaw->field[0] != '\0' ? KL_INVALID_ARGUMENT : KL_NO_MEMORY;
    }
    X509_NAME_free(name);
    return KL_OK;
}

bool kl_certificate_subject_is_printable(const char *subject)
{
    char name[TYPE_SIZE];
    char value[VALUE_SIZE];

    while (take_rdn(&subject, true, name, sizeof name, value, sizeof value)) {
        for (const char *c = value; *c != '\0'; c++) {
            if ((unsigned char)*c < ' ' || *c == 0x7f) {
                return false;
            }
        }
        subject += *subject != '\0';
    }
    return true;
}

static enum kl_status same_name(const char *a, const char *b, bool last_first, bool *same)
{
    struct kl_flaw flaw = {.field = ""};
    X509_NAME *first = name_of(a, last_first, &flaw);
    X509_NAME *second = first == NULL ? NULL : name_of(b, last_first, &flaw);
    const enum kl_status st = second != NULL || flaw.field[0] != '\0' ? KL_OK : KL_NO_MEMORY;

    *same = strcmp(a, b) == 0 || (second != NULL && X509_NAME_cmp(first, second) == 0);
    X509_NAME_free(first);
    X509_NAME_free(second);
    ERR_clear_error();
    return st;
}

enum kl_status kl_certificate_subject_same(const char *a, const char *b, bool *same)
{
    const enum kl_status st = same_name(a, b, false, same);

    return st == KL_OK && *same ? same_name(a, b, true, same) : st;
}

X509_NAME *kl_subject_of(const Kluis__Store__CertificatePolicy *policy,
                         const struct kl_renewal *renewal)
{
    struct kl_flaw flaw;
    X509_NAME *name = name_of(policy->subject, policy->subject_last_first, &flaw);

    if (name != NULL && X509_NAME_entry_count(name) == 0 && renewal != NULL && renewal->all) {
        const uint8_t *p = renewal->der.ptr;
        X509 *cert = d2i_X509(NULL, &p, (long)renewal->der.len);

        X509_NAME_free(name);
        name = cert == NULL ? NULL : X509_NAME_dup(X509_get_subject_name(cert));
        X509_free(cert);
    }
    return name;
}

bool kl_subject_fill_empty(X509_NAME *name, const Kluis__Store__CertificatePolicy *policy)
{
    const char *text = kl_names_first(policy);

    return X509_NAME_entry_count(name) != 0 || text == NULL ||
           X509_NAME_add_entry_by_NID(name, NID_commonName, MBSTRING_UTF8,
                                      (const unsigned char *)text,
                                      (int)strnlen(text, COMMON_NAME_MAX), -1, 0) == 1;
}

/* ---- to text ---- */

#define VALUE_FLAGS (ASN1_STRFLGS_ESC_2253 | ASN1_STRFLGS_ESC_CTRL | ASN1_STRFLGS_UTF8_CONVERT)

static bool print_type(BIO *to, const ASN1_OBJECT *type)
{
    const int nid = OBJ_obj2nid(type);
    const char *name = nid == NID_undef ? NULL : OBJ_nid2sn(nid);
    char dotted[TYPE_SIZE];

    if (name == NULL) {
        return OBJ_obj2txt(dotted, sizeof dotted, type, 1) > 0 &&
               BIO_printf(to, "OID.%s=", dotted) > 0;
    }
    for (size_t i = 0; i < ATTRIBUTES; i++) {
        if (strcmp(attributes[i].openssl, name) == 0) {
            return BIO_printf(to, "%s=", attributes[i].name) > 0;
        }
    }
    return BIO_printf(to, "%s=", name) > 0;
}

static bool print_as_azure(BIO *to, const X509_NAME *name)
{
    bool ok = true;

    for (int i = X509_NAME_entry_count(name) - 1; ok && i >= 0; i--) {
        const X509_NAME_ENTRY *entry = X509_NAME_get_entry(name, i);

        ok = print_type(to, X509_NAME_ENTRY_get_object(entry)) &&
             ASN1_STRING_print_ex(to, X509_NAME_ENTRY_get_data(entry), VALUE_FLAGS) >= 0;
        if (ok && i != 0) {
            const bool same_rdn =
                X509_NAME_ENTRY_set(entry) == X509_NAME_ENTRY_set(X509_NAME_get_entry(name, i - 1));

            ok = BIO_puts(to, same_rdn ? " + " : ", ") > 0;
        }
    }
    return ok;
}

bool kl_subject_print(const X509_NAME *name, enum kl_subject_style style, char *out, size_t size)
{
    const unsigned long flags =
        VALUE_FLAGS | XN_FLAG_SEP_CPLUS_SPC | XN_FLAG_FN_SN | XN_FLAG_DN_REV;
    BIO *to = BIO_new(BIO_s_mem());
    bool cut = false;
    int n = 0;

    if (to != NULL && (style == KL_SUBJECT_AZURE ? print_as_azure(to, name)
                                                 : X509_NAME_print_ex(to, name, 0, flags) >= 0)) {
        n = BIO_read(to, out, (int)size - 1);
        cut = BIO_pending(to) > 0;
    }
    while (cut && n > 0 && ((unsigned char)out[n - 1] & 0xc0) == 0x80) {
        n--;
    }
    n -= cut && n > 0;
    out[n > 0 ? n : 0] = '\0';
    BIO_free(to);
    return cut;
}
