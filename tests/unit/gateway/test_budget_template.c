/*
 * Tests that small templates cannot use much memory or work, and that errors do not reveal secure
 * parameters.
 */
#include "server/template/template.h"
#include "tests/lib/test.h"
#include "tests/unit/gateway/meter.h"

#include <string.h>

/* The budget of the values, and the buffers of one function call. */
static const struct budget budget = {KL_DEPLOY_MEMORY_MAX + (8 << 20), 4000000};

/* Appends JSON in which ' stands for ", ` for ', and <N:text> for N copies of the text. */
static void expand(const char *text, struct kl_buf *out)
{
    for (; *text != '\0'; text++) {
        char *part = NULL;
        const unsigned long n = *text == '<' ? strtoul(text + 1, &part, 10) : 0;

        for (unsigned long i = 0; i < n; i++) {
            CHECK_OK(kl_buf_put(out, part + 1, strcspn(part + 1, ">")));
        }
        if (n == 0) {
            CHECK_OK(kl_buf_put(out, text, 1));
        } else {
            text = strchr(text, '>');
        }
    }
    for (size_t i = 0; i < out->len; i++) {
        out->ptr[i] = out->ptr[i] == '\'' ? '"' : out->ptr[i] == '`' ? '\'' : out->ptr[i];
    }
}

static json_t *parse(const char *text)
{
    struct kl_buf whole = KL_BUF(1 << 20);
    json_error_t error;
    json_t *value;

    expand(text, &whole);
    value = json_loadb((const char *)whole.ptr, whole.len, 0, &error);
    kl_buf_wipe(&whole);
    if (value == NULL) {
        fail_msg("%s in %s", error.text, text);
    }
    return value;
}

/* Validates a template with these members. Returns "PATH: ERROR" in static memory, or "". */
static const char *error_of(const char *members)
{
    static char error[1400];
    json_t *template = parse("{'$schema': 'x', 'contentVersion': '1', 'resources': [],"
                             " 'parameters': {'p': {'type': 'securestring'}}}");
    json_t *parameters = parse("{'p': {'value': 'k73190'}}");
    struct kl_deploy d = {.s.objects = parse("{'resourceGroup': {'id': '/g', 'name': 'g'},"
                                             " 'subscription': {'subscriptionId': 's'}}")};

    CHECK_EQ(json_object_update_new(template, parse(members)), 0);
    meter_start(budget);
    error[0] = '\0';
    if (!kl_deploy_start(&d, template, parameters)) {
        (void)snprintf(error, sizeof error, "%s: %s", d.s.path, d.s.error);
    }
    kl_deploy_end(&d);
    json_decref(d.s.objects);
    json_decref(parameters);
    json_decref(template);
    meter_check(members);
    return error;
}

#define OUTPUT(value) "'outputs': {'o': {'type': 'array', 'value': [" value "]}}"
#define LOOP(input)   "{'copy': [{'name': 'a', 'count': 10000, 'input': " input "}]}"
#define RESOURCES(members)                                                                         \
    "'resources': [{'type': 'Microsoft.KeyVault/vaults', 'apiVersion': '1', " members "}]"

static void check_refused(const char *const *templates, const char *reason)
{
    for (; *templates != NULL; templates++) {
        const char *error = error_of(*templates);

        if (strstr(error, reason) == NULL) {
            fail_msg("%s: expected \"%s\", got \"%s\"", *templates, reason, error);
        }
    }
}

TEST(template, memory_is_bounded)
{
    static const char *const templates[] = {
        "{" OUTPUT(LOOP("{'<200000:k>': 1}")) "}",
        "{" OUTPUT(LOOP("{'copy': [{'name': '<200000:k>', 'count': 0, 'input': 1}]}")) "}",
        "{" OUTPUT(LOOP(LOOP("{}"))) "}",
        "{" OUTPUT(LOOP("'[[<200000:k>]'")) "}",
        "{" OUTPUT(LOOP("'[json(`[<1000:{},>{}]`)]'")) "}",
        "{" OUTPUT(
            "'[json(concat(`[`, replace(padLeft(``, 340), ` `, `<1000:{},>`), `{}]`))]'") "}",
        "{" OUTPUT("'[split(padLeft(``, 1000000), ` `)]'") "}",
        "{" OUTPUT("{'copy': [{'name': 'a', 'count': 100, 'input': '<200000:k>'}]}") "}",
        NULL,
    };

    check_refused(templates, "need more than 32 MiB of memory");
    check_refused((const char *[]){"{" RESOURCES("'copy': {'name': 'c', 'count': 800}, 'name':"
                                                 " '[padLeft(copyIndex(), 30000)]'") "}",
                                   NULL},
                  "at most 512 characters");
}

TEST(template, work_is_bounded)
{
    static const char *const templates[] = {
        "{" OUTPUT(LOOP("'[if(true(), 1, createArray(<2400:newGuid(),>1))]'")) "}",
        "{" OUTPUT(LOOP("'[<24000: >1]'")) "}",
        "{" OUTPUT(LOOP("'<200000:k>'")) "}",
        "{" OUTPUT("'[length(union(range(0, 10000)))]'") "}",
        "{" OUTPUT("'[length(intersection(range(0, 10000), range(10000, 10000)))]'") "}",
        "{'variables': {'k': '<200000:k>', 'o': {'<200000:k>': 1}}, " OUTPUT(
            LOOP("'[variables(`o`)[variables(`k`)]]'")) "}",
        "{" RESOURCES("'copy': {'name': '<200000:k>', 'count': 800},"
                      " 'name': '[string(copyIndex())]'") "}",
        NULL,
    };

    check_refused(templates, "need more work");
}

/* Templates at the documented limits stay within the budgets. */
TEST(template, large_ones_fit)
{
    CHECK_STR(error_of("{" RESOURCES(
                  "'copy': {'name': 'c', 'count': 800}, 'name': '[format(`v{0}`, copyIndex())]',"
                  " 'tags': {'a': '[uniqueString(resourceGroup().id, string(copyIndex()))]'},"
                  " 'properties': {'list': [<15:{'a': ['get', 'list']},>{}]}") "}"),
              "");
    CHECK_STR(error_of("{" OUTPUT(LOOP("{'n': '[concat(`n`, add(copyIndex(`a`), 1))]'}")) "}"), "");
    /* Intermediate values do not count once they are gone. */
    CHECK_STR(error_of("{" OUTPUT(LOOP("'[length(json(`[<20:{},>{}]`))]'")) "}"), "");
}

/* The value of p is k73190. Neither its digits nor its length, 6, may be in an error. */
TEST(template, errors_show_nothing_of_secure_values)
{
#define P "parameters(`p`)"
    static const char *const templates[] = {
        "{" OUTPUT("'[copyIndex(" P ")]'") "}",
        "{" OUTPUT("'[createArray(0)[int(skip(" P ", 1))]]'") "}",
        "{" OUTPUT("'[range(0, length(" P "))[88]]'") "}",
        "{" OUTPUT("'[substring(" P ", 0, 88)]'") "}",
        "{" OUTPUT("'[json(concat(skip(" P ", 1), `x`))]'") "}",
        "{" OUTPUT("'[createObject()[toUpper(" P ")]]'") "}",
        "{" OUTPUT("'[parameters(" P ")]'") "}",
        "{" OUTPUT("'[resourceId(concat(`a/`, " P "))]'") "}",
        "{" OUTPUT("'[reference(" P ")]'") "}",
        "{" OUTPUT("'[reference(concat(`/subscriptions/`, " P "))]'") "}",
        "{'variables': {'k73190': '[div(0, 0)]'}, " OUTPUT("'[variables(" P ")]'") "}",
        "{'variables': {'v': '[trim(" P ")]'}, " OUTPUT("'[copyIndex(variables(`v`))]'") "}",
        "{'parameters': {'p': {'type': 'securestring', 'maxLength': 2}}}",
        "{" RESOURCES("'name': '[" P "]'") "}",
        "{" RESOURCES("'name': 'v', 'dependsOn': ['[" P "]']") "}",
    };

    for (size_t i = 0; i < sizeof templates / sizeof templates[0]; i++) {
        const char *error = error_of(templates[i]);

        if (error[0] == '\0' || strpbrk(error, "67") != NULL) {
            fail_msg("%s: \"%s\"", templates[i], error);
        }
    }
    /* An error is not redacted because of a secure value in another part of the expression. */
    CHECK(strstr(error_of("{" OUTPUT("'[concat(" P ", variables(`typo`))]'") "}"), "typo") != NULL);
}
