/*
 * Implements the built-in JMESPath functions. Argument types are checked before a function is
 * called.
 */
#include "client/cli/jmespath/tree.h"

#include "client/cli/util/base.h"
#include "common/alloc.h"

#include <math.h>
#include <stdckdint.h>
#include <stdlib.h>
#include <string.h>

/* Bit flags for the types that a function argument accepts. */
enum {
    NUMBER = 1,
    STRING = 2,
    BOOLEAN = 4,
    ARRAY = 8,
    OBJECT = 16,
    NOTHING = 32,
    NUMBERS = 64,    /* An array that contains only numbers. */
    STRINGS = 128,   /* An array that contains only strings. */
    REFERENCE = 256, /* An expression reference, written &expression. */
    MORE = 512,      /* The argument may be repeated. */
    NONE = 1024,     /* The argument may be omitted. */
    ANY = NUMBER | STRING | BOOLEAN | ARRAY | OBJECT | NOTHING,
};

static const struct {
    unsigned kind;
    const char *one;
} kinds[] = {
    {NUMBER, "a number"},           {STRING, "a string"},
    {BOOLEAN, "true or false"},     {ARRAY, "a list"},
    {OBJECT, "an object"},          {NOTHING, "null"},
    {NUMBERS, "a list of numbers"}, {STRINGS, "a list of strings"},
    {REFERENCE, "&expression"},
};

enum { KINDS_N = sizeof kinds / sizeof kinds[0], ARGS_MAX = 2 };

struct call {
    struct kl_jmes_run *run;
    const struct kl_jmes_node *node;
    json_t *args;  /* The evaluated arguments as an array, with null for an &expression. */
    json_t *a, *b; /* The first two arguments. */
    const struct kl_jmes_node *reference;
};

struct kl_jmes_function {
    const char *name;
    unsigned takes[ARGS_MAX];
    /* Computes the function's result, or returns NULL if there is no valid result. */
    json_t *(*run)(struct call *call);
};

/* ---------------------------------------------------------------- argument types */

static unsigned kind_of(const json_t *value)
{
    switch (json_typeof(value)) {
    case JSON_INTEGER:
    case JSON_REAL:
        return NUMBER;
    case JSON_STRING:
        return STRING;
    case JSON_TRUE:
    case JSON_FALSE:
        return BOOLEAN;
    case JSON_ARRAY:
        return ARRAY;
    case JSON_OBJECT:
        return OBJECT;
    default:
        return NOTHING;
    }
}

static const char *name_of(unsigned kind)
{
    for (size_t i = 0; i < KINDS_N; i++) {
        if (kinds[i].kind == kind) {
            return kinds[i].one;
        }
    }
    return "";
}

/* Describes the types in the mask `takes`, as in "a string, a list or an object". */
static void describe(unsigned takes, char *out, size_t out_len)
{
    size_t n = 0;

    takes &= ~(unsigned)(MORE | NONE);
    out[0] = '\0';
    for (size_t i = 0; i < KINDS_N; i++) {
        if ((takes & kinds[i].kind) != 0) {
            takes &= ~kinds[i].kind;
            n += (size_t)snprintf(out + n, out_len - n, "%s%s",
                                  n == 0       ? ""
                                  : takes == 0 ? " or "
                                               : ", ",
                                  kinds[i].one);
        }
    }
}

/* Returns the first element of `list` whose type `takes` does not allow, or NULL if all match. */
static const json_t *first_mismatch(unsigned takes, const json_t *list)
{
    unsigned wanted = (takes & NUMBERS ? NUMBER : 0) | (takes & STRINGS ? STRING : 0);

    for (size_t i = 0; i < json_array_size(list); i++) {
        const json_t *item = json_array_get(list, i);

        if ((kind_of(item) & wanted) == 0) {
            return item;
        }
        wanted = kind_of(item);
    }
    return NULL;
}

/* Returns true if `value` has a valid type for argument `nth`. Otherwise records an error that
 * names the valid types. */
static bool check_value(const struct kl_jmes_node *call, size_t nth, const json_t *value, size_t at,
                        struct kl_jmespath_error *error)
{
    const struct kl_jmes_function *f = call->function;
    unsigned takes = f->takes[nth < ARGS_MAX && f->takes[nth] != 0 ? nth : 0];
    const json_t *wrong = value;
    char wanted[100];

    if ((takes & kind_of(value)) != 0) {
        return true;
    }
    if (json_is_array(value) && (takes & (NUMBERS | STRINGS)) != 0) {
        wrong = first_mismatch(takes, value);
        if (wrong == NULL) {
            return true;
        }
    }
    describe(takes, wanted, sizeof wanted);
    kl_jmes_fail(error, KL_JMESPATH_TYPE, at, "%s() takes %s here, not %s%s", f->name, wanted,
                 wrong == value ? "" : "a list that contains ", name_of(kind_of(wrong)));
    return false;
}

static void check_argument(const struct kl_jmes_node *call, size_t nth,
                           const struct kl_jmes_node *argument, struct kl_jmespath_error *error)
{
    const struct kl_jmes_function *f = call->function;
    bool reference = nth < ARGS_MAX && f->takes[nth] == REFERENCE;

    if (reference != (argument->kind == KL_JMES_REFERENCE)) {
        kl_jmes_fail(error, KL_JMESPATH_TYPE, argument->at, "%s() takes %s here", f->name,
                     reference ? "an expression after & (as in &name)" : "a value without &");
    } else if (argument->kind == KL_JMES_LITERAL) {
        (void)check_value(call, nth, argument->value, argument->at, error);
    }
}

void kl_jmes_check_call(const struct kl_jmes_node *call, struct kl_jmespath_error *error)
{
    const struct kl_jmes_function *f = call->function;
    size_t least = f->takes[1] == 0 ? 1 : 2;
    bool more = (f->takes[0] & MORE) != 0;
    size_t n = 0;

    for (const struct kl_jmes_node *part = call->parts; part != NULL; part = part->next) {
        n++;
    }
    if (n < least && (f->takes[0] & NONE) != 0) {
        return;
    }
    if (n < least || (n > least && !more)) {
        kl_jmes_fail(error, KL_JMESPATH_ARITY, call->at, "%s() takes %zu argument%s%s, not %zu",
                     f->name, least, least == 1 ? "" : "s", more ? " or more" : "", n);
        return;
    }
    n = 0;
    for (const struct kl_jmes_node *part = call->parts; part != NULL; part = part->next) {
        check_argument(call, n++, part, error);
    }
}

/* ---------------------------------------------------------------- numbers */

static json_t *f_abs(struct call *c)
{
    json_int_t n = json_integer_value(c->a);

    if (json_is_real(c->a)) {
        return json_real(fabs(json_real_value(c->a)));
    }
    return n == INT64_MIN ? json_real(-(double)n) : json_integer(n < 0 ? -n : n);
}

static json_t *f_ceil(struct call *c)
{
    return json_is_integer(c->a) ? json_incref(c->a) : kl_jmes_number(ceil(json_real_value(c->a)));
}

static json_t *f_floor(struct call *c)
{
    return json_is_integer(c->a) ? json_incref(c->a) : kl_jmes_number(floor(json_real_value(c->a)));
}

/* Adds up the numbers, using exact integer arithmetic for as long as possible. */
static json_t *f_sum(struct call *c)
{
    json_int_t whole = 0;
    double sum = 0;
    bool exact = true;

    for (size_t i = 0; i < json_array_size(c->a); i++) {
        const json_t *item = json_array_get(c->a, i);

        exact = exact && json_is_integer(item) && !ckd_add(&whole, whole, json_integer_value(item));
        sum += json_number_value(item);
    }
    return exact ? json_integer(whole) : kl_jmes_number(sum);
}

static json_t *f_avg(struct call *c)
{
    size_t n = json_array_size(c->a);
    json_t *sum = n == 0 ? NULL : f_sum(c);
    double total = json_number_value(sum);

    if (n == 0) {
        return json_null();
    }
    if (sum == NULL) {
        return NULL;
    }
    json_decref(sum);
    return kl_jmes_number(total / (double)n);
}

/* ---------------------------------------------------------------- strings */

/* Returns a JSON string with these bytes, then wipes and frees `bytes`. */
static json_t *text_of(char *bytes, size_t n)
{
    json_t *text = kl_cli_must(json_stringn(bytes, n));

    kl_wipe(bytes, n);
    kl_free(bytes);
    return text;
}

static size_t character(const char *at, const char *end)
{
    size_t n = 1;

    while (at + n < end && ((unsigned char)at[n] & 0xc0) == 0x80) {
        n++;
    }
    return n;
}

static json_t *f_contains(struct call *c)
{
    if (json_is_string(c->a)) {
        return json_boolean(json_is_string(c->b) &&
                            memmem(json_string_value(c->a), json_string_length(c->a),
                                   json_string_value(c->b), json_string_length(c->b)) != NULL);
    }
    for (size_t i = 0; i < json_array_size(c->a); i++) {
        if (kl_jmes_equal(c->run, json_array_get(c->a, i), c->b, c->node->at)) {
            return json_true();
        }
    }
    return json_false();
}

static json_t *f_starts_with(struct call *c)
{
    size_t n = json_string_length(c->b);

    return json_boolean(n <= json_string_length(c->a) &&
                        memcmp(json_string_value(c->a), json_string_value(c->b), n) == 0);
}

static json_t *f_ends_with(struct call *c)
{
    size_t n = json_string_length(c->b);
    size_t all = json_string_length(c->a);

    return json_boolean(
        n <= all && memcmp(json_string_value(c->a) + (all - n), json_string_value(c->b), n) == 0);
}

static json_t *f_join(struct call *c)
{
    size_t glue = json_string_length(c->a);
    size_t n = 0;
    char *out;
    char *to;

    for (size_t i = 0; i < json_array_size(c->b); i++) {
        n += (i == 0 ? 0 : glue) + json_string_length(json_array_get(c->b, i));
    }
    if (!kl_jmes_spend(c->run, n, c->node->at)) {
        return json_null();
    }
    out = kl_cli_must(kl_malloc(n + 1));
    to = out;
    for (size_t i = 0; i < json_array_size(c->b); i++) {
        const json_t *item = json_array_get(c->b, i);

        if (i != 0) {
            memcpy(to, json_string_value(c->a), glue);
            to += glue;
        }
        memcpy(to, json_string_value(item), json_string_length(item));
        to += json_string_length(item);
    }
    return text_of(out, n);
}

static json_t *reverse_text(const json_t *text)
{
    const char *from = json_string_value(text);
    size_t n = json_string_length(text);
    const char *end = from + n;
    char *out = kl_cli_must(kl_malloc(n + 1));
    char *to = out + n;

    while (from < end) {
        size_t one = character(from, end);

        to -= one;
        memcpy(to, from, one);
        from += one;
    }
    return text_of(out, n);
}

static json_t *f_reverse(struct call *c)
{
    json_t *out;

    if (json_is_string(c->a)) {
        return reverse_text(c->a);
    }
    out = kl_cli_must(json_array());
    for (size_t i = json_array_size(c->a); i > 0; i--) {
        kl_jmes_append(out, json_incref(json_array_get(c->a, i - 1)));
    }
    return out;
}

static json_t *f_length(struct call *c)
{
    size_t n = json_array_size(c->a) + json_object_size(c->a);

    if (json_is_string(c->a)) {
        const char *from = json_string_value(c->a);
        const char *end = from + json_string_length(c->a);

        for (n = 0; from < end; n++) {
            from += character(from, end);
        }
    }
    return json_integer((json_int_t)n);
}

static json_t *f_to_string(struct call *c)
{
    size_t flags = JSON_COMPACT | JSON_ENCODE_ANY;
    size_t n;
    char *out;

    if (json_is_string(c->a) || !kl_jmes_spend_all(c->run, c->a, c->node->at)) {
        return json_incref(c->a);
    }
    flags |= kl_cli_real_digits(c->a);
    n = json_dumpb(c->a, NULL, 0, flags);
    out = kl_cli_must(kl_malloc(n + 1));
    (void)json_dumpb(c->a, out, n, flags);
    return text_of(out, n);
}

/* Implements to_number(). A string is converted only if it is exactly one JSON number. */
static json_t *f_to_number(struct call *c)
{
    const char *text = json_string_value(c->a);
    size_t n = json_string_length(c->a);
    json_t *value;

    if (json_is_number(c->a)) {
        return json_incref(c->a);
    }
    if (n == 0 || (text[0] != '-' && (text[0] < '0' || text[0] > '9')) || text[n - 1] < '0' ||
        text[n - 1] > '9') {
        return json_null();
    }
    value = kl_jmes_json(text, n);
    return value == NULL ? json_null() : value;
}

static json_t *f_type(struct call *c)
{
    static const char *const names[] = {
        [JSON_OBJECT] = "object",  [JSON_ARRAY] = "array", [JSON_STRING] = "string",
        [JSON_INTEGER] = "number", [JSON_REAL] = "number", [JSON_TRUE] = "boolean",
        [JSON_FALSE] = "boolean",  [JSON_NULL] = "null"};

    return json_string(names[json_typeof(c->a)]);
}

/* ---------------------------------------------------------------- lists and objects */

static json_t *f_keys(struct call *c)
{
    json_t *out = kl_cli_must(json_array());
    const char *key;
    json_t *value;

    json_object_foreach(c->a, key, value)
    {
        kl_jmes_append(out, json_string(key));
    }
    return out;
}

static json_t *f_values(struct call *c)
{
    json_t *out = kl_cli_must(json_array());
    const char *key;
    json_t *value;

    json_object_foreach(c->a, key, value)
    {
        kl_jmes_append(out, json_incref(value));
    }
    return out;
}

static json_t *f_merge(struct call *c)
{
    json_t *out = kl_cli_must(json_object());

    for (size_t i = 0; i < json_array_size(c->args); i++) {
        if (json_object_update(out, json_array_get(c->args, i)) != 0) {
            (void)kl_cli_must(NULL);
        }
    }
    return out;
}

static json_t *f_not_null(struct call *c)
{
    size_t i = 0;

    while (i < json_array_size(c->args) && json_is_null(json_array_get(c->args, i))) {
        i++;
    }
    return i == json_array_size(c->args) ? json_null() : json_incref(json_array_get(c->args, i));
}

static json_t *f_to_array(struct call *c)
{
    json_t *out;

    if (json_is_array(c->a)) {
        return json_incref(c->a);
    }
    out = kl_cli_must(json_array());
    kl_jmes_append(out, json_incref(c->a));
    return out;
}

static json_t *f_map(struct call *c)
{
    json_t *out = kl_cli_must(json_array());

    for (size_t i = 0; i < json_array_size(c->b); i++) {
        kl_jmes_append(out, kl_jmes_eval(c->run, c->reference, json_array_get(c->b, i)));
    }
    return out;
}

/* ---------------------------------------------------------------- sorting */

/* Returns the sort keys: the elements themselves, or the results of the &expression. Returns NULL
 * if those results cannot be ordered. */
static json_t *sort_keys(struct call *c)
{
    struct call map = {.run = c->run, .b = c->a, .reference = c->reference};
    const json_t *wrong;
    json_t *keys;

    if (c->reference == NULL) {
        return json_incref(c->a);
    }
    keys = f_map(&map);
    wrong = first_mismatch(NUMBERS | STRINGS, keys);
    if (wrong != NULL) {
        kl_jmes_fail(c->run->error, KL_JMESPATH_TYPE, c->reference->at,
                     "%s() needs sort keys that are all numbers or all strings, but one key is %s",
                     c->node->function->name, name_of(kind_of(wrong)));
        json_decref(keys);
        return NULL;
    }
    return keys;
}

struct sorted {
    const json_t *key;
    size_t nth;
};

static int by_key(const void *a, const void *b)
{
    const struct sorted *x = a;
    const struct sorted *y = b;
    int order = kl_jmes_order(x->key, y->key);

    return order != 0 ? order : (x->nth > y->nth) - (x->nth < y->nth);
}

static json_t *f_sort(struct call *c)
{
    size_t n = json_array_size(c->a);
    json_t *keys = sort_keys(c);
    json_t *out = kl_cli_must(json_array());
    struct sorted *order;

    if (keys == NULL || n == 0) {
        json_decref(keys);
        return out;
    }
    order = kl_cli_must(kl_calloc(n, sizeof *order));
    for (size_t i = 0; i < n; i++) {
        order[i] = (struct sorted){json_array_get(keys, i), i};
    }
    qsort(order, n, sizeof *order, by_key);
    for (size_t i = 0; i < n; i++) {
        kl_jmes_append(out, json_incref(json_array_get(c->a, order[i].nth)));
    }
    kl_free(order);
    json_decref(keys);
    return out;
}

/* Returns the first element with the greatest key if `direction` is 1, or the least key if it is
 * -1. */
static json_t *furthest(struct call *c, int direction)
{
    json_t *keys = sort_keys(c);
    size_t best = 0;
    json_t *out;

    for (size_t i = 1; i < json_array_size(keys); i++) {
        if (kl_jmes_order(json_array_get(keys, i), json_array_get(keys, best)) * direction > 0) {
            best = i;
        }
    }
    out = json_array_size(keys) == 0 ? json_null() : json_incref(json_array_get(c->a, best));
    json_decref(keys);
    return out;
}

static json_t *f_max(struct call *c)
{
    return furthest(c, 1);
}

static json_t *f_min(struct call *c)
{
    return furthest(c, -1);
}

/* ---------------------------------------------------------------- calls */

static const struct kl_jmes_function functions[] = {
    {"abs", {NUMBER}, f_abs},
    {"avg", {NUMBERS}, f_avg},
    {"ceil", {NUMBER}, f_ceil},
    {"contains", {STRING | ARRAY, ANY}, f_contains},
    {"ends_with", {STRING, STRING}, f_ends_with},
    {"floor", {NUMBER}, f_floor},
    {"join", {STRING, STRINGS}, f_join},
    {"keys", {OBJECT}, f_keys},
    {"length", {STRING | ARRAY | OBJECT}, f_length},
    {"map", {REFERENCE, ARRAY}, f_map},
    {"max", {NUMBERS | STRINGS}, f_max},
    {"max_by", {ARRAY, REFERENCE}, f_max},
    {"merge", {OBJECT | MORE | NONE}, f_merge},
    {"min", {NUMBERS | STRINGS}, f_min},
    {"min_by", {ARRAY, REFERENCE}, f_min},
    {"not_null", {ANY | MORE}, f_not_null},
    {"reverse", {STRING | ARRAY}, f_reverse},
    {"sort", {NUMBERS | STRINGS}, f_sort},
    {"sort_by", {ARRAY, REFERENCE}, f_sort},
    {"starts_with", {STRING, STRING}, f_starts_with},
    {"sum", {NUMBERS}, f_sum},
    {"to_array", {ANY}, f_to_array},
    {"to_number", {ANY}, f_to_number},
    {"to_string", {ANY}, f_to_string},
    {"type", {ANY}, f_type},
    {"values", {OBJECT}, f_values},
};

const char *kl_jmes_function_name(size_t nth)
{
    return nth < sizeof functions / sizeof functions[0] ? functions[nth].name : NULL;
}

const struct kl_jmes_function *kl_jmes_function(const char *name)
{
    for (size_t i = 0; i < sizeof functions / sizeof functions[0]; i++) {
        if (strcmp(functions[i].name, name) == 0) {
            return &functions[i];
        }
    }
    return NULL;
}

/* Evaluates and checks the arguments of a call. Returns false at the first invalid one. */
static bool take_arguments(struct call *c, json_t *on)
{
    bool right = true;
    size_t n = 0;

    for (const struct kl_jmes_node *part = c->node->parts; right && part != NULL;
         part = part->next, n++) {
        if (part->kind == KL_JMES_REFERENCE) {
            c->reference = part->left;
            kl_jmes_append(c->args, json_null());
        } else {
            json_t *value = kl_jmes_eval(c->run, part, on);

            kl_jmes_append(c->args, value);
            right = c->run->error->fault == KL_JMESPATH_OK &&
                    check_value(c->node, n, value, part->at, c->run->error);
        }
    }
    c->a = json_array_get(c->args, 0);
    c->b = json_array_get(c->args, 1);
    return right;
}

/* Calls the function. The budget is charged for the first argument, which every function reads at
 * most a few times. */
static json_t *apply(struct call *c)
{
    size_t size = json_array_size(c->a) + json_object_size(c->a) + json_string_length(c->a);
    json_t *out;

    if (!kl_jmes_spend(c->run, size, c->node->at)) {
        return json_null();
    }
    out = c->node->function->run(c);
    if (out == NULL) {
        kl_jmes_fail(c->run->error, KL_JMESPATH_VALUE, c->node->at,
                     "the result of %s() is not a finite number", c->node->function->name);
    }
    return out == NULL ? json_null() : out;
}

json_t *kl_jmes_call(struct kl_jmes_run *run, const struct kl_jmes_node *node, json_t *on)
{
    struct call c = {.run = run, .node = node, .args = kl_cli_must(json_array())};
    json_t *out = take_arguments(&c, on) ? apply(&c) : json_null();

    json_decref(c.args);
    return out;
}
