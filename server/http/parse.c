/* Parses and validates the request line and headers of an HTTP/1.1 request. */
#include "server/http/http.h"

#include "common/names.h"
#include "common/span.h"

#include <string.h>
#include <strings.h>

enum { HOST_MAX_LEN = 255, PORT_MAX_LEN = 5 };

static const char bad_line[] =
    "each line must end with CR LF and contain no other CR, LF or zero byte";

/* ---- characters (RFC 9110, 5.6.2; RFC 3986) ---- */

static bool is_alnum(char c)
{
    return (c >= '0' && c <= '9') || (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z');
}

static size_t token_len(const char *text)
{
    size_t n = 0;

    while (is_alnum(text[n]) || (text[n] != '\0' && strchr("!#$%&'*+-.^_`|~", text[n]) != NULL)) {
        n++;
    }
    return n;
}

static bool is_token(const char *text)
{
    const size_t n = token_len(text);

    return n != 0 && text[n] == '\0';
}

static bool is_visible(const char *text)
{
    while (*text > ' ' && *text <= '~') {
        text++;
    }
    return *text == '\0';
}

static bool is_printable(uint8_t c)
{
    return c >= ' ' && c <= '~';
}

/* Returns true if `text` has no control characters other than tabs, as a header value requires. */
static bool is_text(const char *text)
{
    text += kl_span(kl_bytes_str(text), is_printable);
    while ((unsigned char)*text >= ' ' || *text == '\t') {
        if (*text == 0x7f) {
            return false;
        }
        text++;
    }
    return *text == '\0';
}

bool kl_http_decode(char *text, bool plus)
{
    char *to = text;

    for (; *text != '\0'; text++) {
        if (*text == '%') {
            const int high = kl_hex_digit(text[1]);
            const int low = high < 0 ? -1 : kl_hex_digit(text[2]);

            if (low < 0 || high * 16 + low == 0) {
                return false;
            }
            *to++ = (char)(high * 16 + low);
            text += 2;
        } else {
            *to++ = plus && *text == '+' ? ' ' : *text;
        }
    }
    *to = '\0';
    return true;
}

/* ---- chunk extensions (RFC 9112, 7.1.1) ---- */

static const char *skip_blanks(const char *text)
{
    return text + strspn(text, " \t");
}

/* Returns the length of the token or quoted string at `text`, or 0 if there is none. */
static size_t value_len(const char *text)
{
    size_t n = 1;

    if (text[0] != '"') {
        return token_len(text);
    }
    while (text[n] != '"' && text[n] != '\0') {
        n += text[n] == '\\' && text[n + 1] != '\0' ? 2 : 1;
    }
    return text[n] == '"' ? n + 1 : 0;
}

bool kl_http_extensions_valid(const char *text)
{
    if (!is_text(text)) {
        return false;
    }
    while (*text != '\0') {
        size_t n;

        text = skip_blanks(text);
        if (*text != ';') {
            return false;
        }
        text = skip_blanks(text + 1);
        n = token_len(text);
        if (n != 0 && *skip_blanks(text + n) == '=') {
            text = skip_blanks(skip_blanks(text + n) + 1);
            n = value_len(text);
        }
        if (n == 0) {
            return false;
        }
        text += n;
    }
    return true;
}

/* ---- lines ---- */

size_t kl_http_head_end(struct kl_bytes in)
{
    const uint8_t *p = in.ptr;
    const uint8_t *end = p + in.len;

    while (p != NULL && (p = memchr(p, '\n', (size_t)(end - p))) != NULL) {
        p++;
        if (end - p >= 2 && p[0] == '\r' && p[1] == '\n') {
            return (size_t)(p + 2 - in.ptr);
        }
        /* A bare line feed also ends the head here; take_line() rejects it later. */
        if (end - p >= 1 && p[0] == '\n') {
            return (size_t)(p + 1 - in.ptr);
        }
    }
    return 0;
}

/* Cuts the next line off *text and returns it. Returns NULL unless the line ends in CR LF and
 * contains no other CR or zero byte. */
static char *take_line(char **text, const char *end)
{
    char *line = *text;
    char *lf = memchr(line, '\n', (size_t)(end - line));

    if (lf == NULL || lf == line || lf[-1] != '\r' ||
        memchr(line, '\r', (size_t)(lf - 1 - line)) != NULL ||
        memchr(line, '\0', (size_t)(lf - line)) != NULL) {
        return NULL;
    }
    lf[-1] = '\0';
    *text = lf + 1;
    return line;
}

/* ---- the request line ---- */

static char lower(char c)
{
    return c >= 'A' && c <= 'Z' ? (char)(c + 32) : c;
}

static bool is_host(const char *text, size_t n)
{
    const bool address = n > 2 && text[0] == '[' && text[n - 1] == ']';
    const char *marks = address ? ":." : ".-_";

    for (size_t i = address; i < n - address; i++) {
        if (!is_alnum(text[i]) && strchr(marks, text[i]) == NULL) {
            return false;
        }
    }
    return n != 0 && n <= HOST_MAX_LEN;
}

/* Parses "host" or "host:port". The host consists of letters, digits, dots, dashes and underscores,
 * or is an IPv6 address in brackets. */
static bool read_host(char *text, struct kl_http_head *out)
{
    char *colon = strrchr(text, ':');
    uint64_t port;

    if (colon != NULL && strchr(colon, ']') == NULL) {
        *colon = '\0';
        out->port = colon + 1;
        if (strlen(out->port) > PORT_MAX_LEN ||
            kl_number_parse(out->port, 1, UINT16_MAX, &port) != KL_OK) {
            return false;
        }
    }
    if (!is_host(text, strlen(text))) {
        return false;
    }
    out->host = text;
    for (; *text != '\0'; text++) {
        *text = lower(*text);
    }
    return true;
}

/* Returns the path of a request target, or NULL if it is malformed. Also accepts the form
 * "https://host/path" that proxies send (RFC 9112, 3.2.2), and takes the host from it. */
static char *skip_origin(char *target, struct kl_http_head *out)
{
    char *slash;

    if (strncasecmp(target, "https://", 8) != 0) {
        return target;
    }
    slash = strchr(target + 8, '/');
    if (slash == NULL) {
        return NULL;
    }
    /* Move the host over the scheme to make room for its terminating zero. */
    memmove(target, target + 8, (size_t)(slash - target) - 8);
    target[slash - target - 8] = '\0';
    return read_host(target, out) ? slash : NULL;
}

/* Returns true if `text` has the form of an HTTP version, such as "HTTP/2.0". */
static bool is_version(const char *text)
{
    return strncmp(text, "HTTP/", 5) == 0 && kl_hex_digit(text[5]) >= 0 &&
           kl_hex_digit(text[5]) <= 9 && text[6] == '.' && kl_hex_digit(text[7]) >= 0 &&
           kl_hex_digit(text[7]) <= 9 && text[8] == '\0';
}

static unsigned read_request_line(char *line, struct kl_http_head *out, const char **why)
{
    char *target = strchr(line, ' ');
    char *version = target == NULL ? NULL : strchr(target + 1, ' ');
    char *query;

    if (version == NULL) {
        *why = "the request line must have the form METHOD TARGET HTTP/1.1";
        return 400;
    }
    *target++ = *version++ = '\0';
    if (!is_version(version) || !is_token(line) || !is_visible(target)) {
        *why = "the request line must have the form METHOD TARGET HTTP/1.1";
        return 400;
    }
    out->http_1_0 = strcmp(version, "HTTP/1.0") == 0;
    if (!out->http_1_0 && strcmp(version, "HTTP/1.1") != 0) {
        *why = "only HTTP/1.1 and HTTP/1.0 are supported";
        return 505;
    }
    target = skip_origin(target, out);
    if (target == NULL || target[0] != '/' || strchr(target, '#') != NULL) {
        *why = "the request target must begin with a slash and have no fragment";
        return 400;
    }
    if (strlen(target) > KL_HTTP_TARGET_MAX) {
        *why = "the request target is longer than 8192 bytes";
        return 414;
    }
    query = strchr(target, '?');
    out->query = "";
    if (query != NULL) {
        *query = '\0';
        out->query = query + 1;
    }
    out->method = line;
    out->path = target;
    return 0;
}

/* ---- headers ---- */

static unsigned read_header(char *line, struct kl_http_head *out, const char **why)
{
    char *value = strchr(line, ':');
    size_t n;

    if (value == NULL) {
        *why = "a header must have the form NAME: VALUE";
        return 400;
    }
    *value++ = '\0';
    value += strspn(value, " \t");
    n = strlen(value);
    while (n != 0 && (value[n - 1] == ' ' || value[n - 1] == '\t')) {
        value[--n] = '\0';
    }
    /* This also rejects folded lines and spaces before the colon. */
    if (!is_token(line) || !is_text(value)) {
        *why = "a header has a character that is not allowed";
        return 400;
    }
    if (out->headers_n == KL_HTTP_HEADERS_MAX) {
        *why = "the request has more than 64 headers";
        return 431;
    }
    out->headers[out->headers_n++] = (struct kl_http_header){line, value};
    return 0;
}

static bool is_named(const struct kl_http_header *header, const char *name)
{
    /* The first letter, in either case, rules out most headers without a call. */
    return (header->name[0] | 0x20) == (name[0] | 0x20) && strcasecmp(header->name, name) == 0;
}

const char *kl_http_header(const struct kl_http_head *head, const char *name)
{
    for (size_t i = 0; i < head->headers_n; i++) {
        if (is_named(&head->headers[i], name)) {
            return head->headers[i].value;
        }
    }
    return NULL;
}

size_t kl_http_headers(const struct kl_http_head *head, const char *name, const char **values)
{
    size_t n = 0;

    for (size_t i = 0; i < head->headers_n; i++) {
        if (is_named(&head->headers[i], name)) {
            values[n++] = head->headers[i].value;
        }
    }
    return n;
}

static size_t count(const struct kl_http_head *head, const char *name)
{
    const char *values[KL_HTTP_HEADERS_MAX];

    return kl_http_headers(head, name, values);
}

/* ---- body length and connection handling ---- */

static unsigned read_length(struct kl_http_head *out, const char **why)
{
    const char *length = kl_http_header(out, "Content-Length");
    const char *coding = kl_http_header(out, "Transfer-Encoding");

    *why = "the request may have either one numeric Content-Length or Transfer-Encoding: chunked, "
           "but not both";
    if (count(out, "Content-Length") + count(out, "Transfer-Encoding") > 1) {
        return 400;
    }
    /* RFC 9112, 6.1 treats Transfer-Encoding in HTTP/1.0 as faulty framing. */
    if (coding != NULL && out->http_1_0) {
        *why = "HTTP/1.0 has no Transfer-Encoding: send Content-Length";
        return 400;
    }
    if (coding != NULL) {
        out->chunked = out->has_body = true;
        return strcasecmp(coding, "chunked") == 0 ? 0 : 501;
    }
    if (length != NULL && kl_number_parse(length, 0, UINT64_MAX / 2, &out->length) != KL_OK) {
        return 400;
    }
    out->has_body = out->length != 0;
    return 0;
}

/* Returns true if a Connection header contains "close". */
static bool wants_close(const struct kl_http_head *head)
{
    for (size_t i = 0; i < head->headers_n; i++) {
        if (is_named(&head->headers[i], "Connection") &&
            strcasestr(head->headers[i].value, "close") != NULL) {
            return true;
        }
    }
    return false;
}

static unsigned read_meaning(struct kl_http_head *out, const char **why)
{
    const char *expect = kl_http_header(out, "Expect");
    const char *host = kl_http_header(out, "Host");

    if (count(out, "Host") != 1) {
        *why = "the request must have exactly one Host header";
        return 400;
    }
    /* The cast is safe: `host` points into the caller's writable text. */
    if (out->host == NULL && !read_host((char *)(uintptr_t)host, out)) {
        *why = "the Host header must be a host name or an address, with an optional port";
        return 400;
    }
    /* A proxy in front of this server might check a different one of the headers. */
    if (count(out, "Authorization") > 1) {
        *why = "the request must have at most one Authorization header";
        return 400;
    }
    out->closes = out->http_1_0 || wants_close(out);
    /* RFC 9110, 10.1.1: Expect is ignored in HTTP/1.0. */
    out->expects = expect != NULL && !out->http_1_0;
    if (expect != NULL && strcasecmp(expect, "100-continue") != 0) {
        *why = "the Expect header supports only 100-continue";
        return 417;
    }
    return read_length(out, why);
}

unsigned kl_http_line_read(char *text, size_t len, struct kl_http_head *out, const char **why)
{
    const char *end = text + len;
    char *line = take_line(&text, end);

    *out = (struct kl_http_head){.port = "", .closes = true};
    *why = bad_line;
    return line == NULL ? 400 : read_request_line(line, out, why);
}

unsigned kl_http_head_read(char *text, size_t len, struct kl_http_head *out, const char **why)
{
    const char *end = text + len;
    char *line = take_line(&text, end);
    unsigned status = 400;

    *out = (struct kl_http_head){.port = ""};
    *why = bad_line;
    if (line != NULL) {
        status = read_request_line(line, out, why);
    }
    while (status == 0) {
        line = take_line(&text, end);
        if (line == NULL) {
            *why = bad_line;
            return 400;
        }
        if (line[0] == '\0' && text == end) {
            return read_meaning(out, why);
        }
        status = read_header(line, out, why);
    }
    return status;
}
