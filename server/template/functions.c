/*
 * Implements the template functions for logic, numbers, arrays, objects and the deployment's
 * context. They follow Azure's template reference.
 */
#include "server/template/template.h"

#include "common/alloc.h"

#include <ctype.h>
#include <stdckdint.h>
#include <stdio.h>
#include <string.h>
#include <strings.h>

/* ---- finding a function and checking its arguments ---- */

const struct kl_deploy_function *kl_deploy_function_find(const char *name)
{
    const struct kl_deploy_function *const tables[] = {
        kl_deploy_functions, kl_deploy_text_functions, kl_deploy_time_functions};
    /* Every name in the tables starts with a lower-case letter. */
    const int initial = tolower((unsigned char)name[0]);

    for (size_t i = 0; i < sizeof tables / sizeof tables[0]; i++) {
        for (const struct kl_deploy_function *f = tables[i]; f->name != NULL; f++) {
            if (f->name[0] == initial && strcasecmp(f->name, name) == 0) {
                return f;
            }
        }
    }
    return NULL;
}

static bool is_text(const json_t *value)
{
    return json_is_string(value) || json_is_integer(value) || json_is_boolean(value) ||
           json_is_real(value) || json_is_null(value);
}

/* Returns NULL if the value has the type that `letter` stands for; otherwise returns a description
 * of that type. */
static const char *wanted(char letter, const json_t *value)
{
    switch (letter) {
    case 's':
        return json_is_string(value) ? NULL : "a string";
    case 'n':
        return json_is_integer(value) ? NULL : "an integer";
    case 'b':
        return json_is_boolean(value) ? NULL : "a boolean";
    case 'a':
        return json_is_array(value) ? NULL : "an array";
    case 'o':
        return json_is_object(value) ? NULL : "an object";
    case 't':
        return is_text(value) ? NULL : "a string or number";
    case 'l':
        return json_is_string(value) || json_is_array(value) ? NULL : "a string or an array";
    case 'c':
        return json_is_string(value) || json_is_array(value) || json_is_object(value)
                   ? NULL
                   : "a string, an array or an object";
    default:
        return NULL;
    }
}

bool kl_deploy_arguments_fit(struct kl_deploy_scope *s, const struct kl_deploy_function *f,
                             const json_t *args)
{
    const char *letter = f->takes;
    const json_t *value;
    bool optional = false;
    size_t i;

    json_array_foreach(args, i, value)
    {
        const char *want;

        optional = optional || *letter == '|';
        letter += *letter == '|';
        if (*letter == '\0') {
            (void)kl_deploy_wrong(
                s, "too many arguments for the function '%s': it takes at most %zu but got %zu",
                f->name, i, json_array_size(args));
            return false;
        }
        want = wanted(*letter, value);
        if (want != NULL) {
            (void)kl_deploy_wrong(s, "argument %zu of the function '%s' is %s, not %s", i + 1,
                                  f->name, kl_deploy_kind(value), want);
            return false;
        }
        letter += letter[1] != '+';
    }
    if (!optional && *letter != '\0' && *letter != '|' && (letter[1] != '+' || i == 0)) {
        (void)kl_deploy_wrong(s, "too few arguments for the function '%s': it got %zu", f->name, i);
        return false;
    }
    return true;
}

/* ---- parameters, variables and the deployment's context ---- */

static json_t *get_parameter(struct kl_deploy_scope *s, json_t *args)
{
    return kl_deploy_parameter(s, json_string_value(json_array_get(args, 0)));
}

static json_t *get_variable(struct kl_deploy_scope *s, json_t *args)
{
    return kl_deploy_variable(s, json_string_value(json_array_get(args, 0)));
}

/* Implements copyIndex(), copyIndex(offset), copyIndex('loop') and copyIndex('loop', offset). */
static json_t *copy_index(struct kl_deploy_scope *s, json_t *args)
{
    const char *name = json_string_value(json_array_get(args, 0));
    const json_t *offset = json_array_get(args, name == NULL ? 0 : 1);
    const struct kl_deploy_loop *loop = s->loop;
    json_int_t index;

    while (loop != NULL &&
           (name == NULL ? !loop->of_resource : strcasecmp(loop->name, name) != 0)) {
        loop = loop->outer;
    }
    if (loop == NULL) {
        return kl_deploy_wrong(s, "copyIndex(%s) is used outside a matching copy loop",
                               name == NULL ? "" : kl_deploy_told(s, name));
    }
    return ckd_add(&index, loop->index, json_integer_value(offset))
               ? kl_deploy_wrong(s, "the result does not fit in a 64-bit integer")
               : json_integer(index);
}

static json_t *object_of(struct kl_deploy_scope *s, const char *name)
{
    json_t *object = json_object_get(s->objects, name);

    return object == NULL ? kl_deploy_wrong(s, "%s() cannot be used here", name)
                          : json_incref(object);
}

static json_t *get_group(struct kl_deploy_scope *s, json_t *args)
{
    (void)args;
    return object_of(s, "resourceGroup");
}

static json_t *get_subscription(struct kl_deploy_scope *s, json_t *args)
{
    (void)args;
    return object_of(s, "subscription");
}

static json_t *get_tenant(struct kl_deploy_scope *s, json_t *args)
{
    (void)args;
    return object_of(s, "tenant");
}

static json_t *get_deployment(struct kl_deploy_scope *s, json_t *args)
{
    (void)args;
    return object_of(s, "deployment");
}

static json_t *get_environment(struct kl_deploy_scope *s, json_t *args)
{
    (void)args;
    return object_of(s, "environment");
}

/* Implements reference('name or id', 'api-version', 'Full'); the last two arguments are
 * optional. */
static json_t *refer(struct kl_deploy_scope *s, json_t *args)
{
    const char *how = json_string_value(json_array_get(args, 2));

    if (s->reference == NULL) {
        return kl_deploy_wrong(
            s, "reference() can be used only in properties of resources and in outputs");
    }
    return s->reference(s->arg, json_string_value(json_array_get(args, 0)),
                        how != NULL && strcasecmp(how, "full") == 0);
}

/* ---- logic ---- */

static json_t *choose(struct kl_deploy_scope *s, json_t *args)
{
    if (json_array_size(args) != 3) {
        return kl_deploy_wrong(s, "the function 'if' takes 3 arguments");
    }
    return json_incref(json_array_get(args, json_is_true(json_array_get(args, 0)) ? 1 : 2));
}

static json_t *all_of(struct kl_deploy_scope *s, json_t *args)
{
    const json_t *value;
    size_t i;

    (void)s;
    json_array_foreach(args, i, value)
    {
        if (json_is_false(value)) {
            return json_false();
        }
    }
    return json_true();
}

static json_t *any_of(struct kl_deploy_scope *s, json_t *args)
{
    const json_t *value;
    size_t i;

    (void)s;
    json_array_foreach(args, i, value)
    {
        if (json_is_true(value)) {
            return json_true();
        }
    }
    return json_false();
}

static json_t *opposite(struct kl_deploy_scope *s, json_t *args)
{
    (void)s;
    return json_boolean(json_is_false(json_array_get(args, 0)));
}

static json_t *is_equal(struct kl_deploy_scope *s, json_t *args)
{
    (void)s;
    return json_boolean(json_equal(json_array_get(args, 0), json_array_get(args, 1)));
}

/* Compares two integers or two strings, and sets *out to a negative, zero or positive number. For
 * other types, records an error and returns false. */
static bool compare(struct kl_deploy_scope *s, const json_t *args, int *out)
{
    const json_t *a = json_array_get(args, 0);
    const json_t *b = json_array_get(args, 1);

    if (json_is_string(a) && json_is_string(b)) {
        *out = strcmp(json_string_value(a), json_string_value(b));
        return true;
    }
    if (json_is_integer(a) && json_is_integer(b)) {
        *out = (json_integer_value(a) > json_integer_value(b)) -
               (json_integer_value(a) < json_integer_value(b));
        return true;
    }
    (void)kl_deploy_wrong(s, "only two integers or two strings can be compared, not %s and %s",
                          kl_deploy_kind(a), kl_deploy_kind(b));
    return false;
}

static json_t *is_less(struct kl_deploy_scope *s, json_t *args)
{
    int order;

    return compare(s, args, &order) ? json_boolean(order < 0) : NULL;
}

static json_t *is_less_or_equal(struct kl_deploy_scope *s, json_t *args)
{
    int order;

    return compare(s, args, &order) ? json_boolean(order <= 0) : NULL;
}

static json_t *is_greater(struct kl_deploy_scope *s, json_t *args)
{
    int order;

    return compare(s, args, &order) ? json_boolean(order > 0) : NULL;
}

static json_t *is_greater_or_equal(struct kl_deploy_scope *s, json_t *args)
{
    int order;

    return compare(s, args, &order) ? json_boolean(order >= 0) : NULL;
}

static json_t *make_true(struct kl_deploy_scope *s, json_t *args)
{
    (void)s;
    (void)args;
    return json_true();
}

static json_t *make_false(struct kl_deploy_scope *s, json_t *args)
{
    (void)s;
    (void)args;
    return json_false();
}

static json_t *make_null(struct kl_deploy_scope *s, json_t *args)
{
    (void)s;
    (void)args;
    return json_null();
}

/* Implements coalesce(), which returns the first argument that is not null. */
static json_t *coalesce(struct kl_deploy_scope *s, json_t *args)
{
    json_t *value;
    size_t i;

    (void)s;
    json_array_foreach(args, i, value)
    {
        if (!json_is_null(value)) {
            return json_incref(value);
        }
    }
    return json_null();
}

/* ---- numbers ---- */

static json_t *compute(struct kl_deploy_scope *s, const json_t *args, char how)
{
    const json_int_t a = json_integer_value(json_array_get(args, 0));
    const json_int_t b = json_integer_value(json_array_get(args, 1));
    json_int_t out = 0;
    bool over = false;

    if ((how == '/' || how == '%') && b == 0) {
        return kl_deploy_wrong(s, "the expression has a division by zero");
    }
    if (how == '+') {
        over = ckd_add(&out, a, b);
    } else if (how == '-') {
        over = ckd_sub(&out, a, b);
    } else if (how == '*') {
        over = ckd_mul(&out, a, b);
    } else if (b == -1) {
        /* Dividing the smallest integer by -1 overflows, so handle -1 separately. */
        over = how == '/' && ckd_sub(&out, (json_int_t)0, a);
    } else {
        out = how == '/' ? a / b : a % b;
    }
    return over ? kl_deploy_wrong(s, "the result does not fit in a 64-bit integer")
                : json_integer(out);
}

static json_t *add(struct kl_deploy_scope *s, json_t *args)
{
    return compute(s, args, '+');
}

static json_t *subtract(struct kl_deploy_scope *s, json_t *args)
{
    return compute(s, args, '-');
}

static json_t *multiply(struct kl_deploy_scope *s, json_t *args)
{
    return compute(s, args, '*');
}

static json_t *divide(struct kl_deploy_scope *s, json_t *args)
{
    return compute(s, args, '/');
}

static json_t *modulo(struct kl_deploy_scope *s, json_t *args)
{
    return compute(s, args, '%');
}

/* Returns the minimum (sign < 0) or maximum of an array of integers, or of all the arguments. */
static json_t *extreme(struct kl_deploy_scope *s, const json_t *args, int sign)
{
    const json_t *first = json_array_get(args, 0);
    const json_t *from = json_is_array(first) ? first : args;
    const json_t *value;
    json_int_t best = 0;
    size_t i;

    json_array_foreach(from, i, value)
    {
        const json_int_t n = json_integer_value(value);

        if (!json_is_integer(value)) {
            return kl_deploy_wrong(s, "min and max take integers, not %s", kl_deploy_kind(value));
        }
        best = i == 0 || (sign < 0 ? n < best : n > best) ? n : best;
    }
    return json_array_size(from) == 0 ? kl_deploy_wrong(s, "min and max need at least one integer")
                                      : json_integer(best);
}

static json_t *least(struct kl_deploy_scope *s, json_t *args)
{
    return extreme(s, args, -1);
}

static json_t *greatest(struct kl_deploy_scope *s, json_t *args)
{
    return extreme(s, args, 1);
}

static json_t *make_range(struct kl_deploy_scope *s, json_t *args)
{
    const json_int_t from = json_integer_value(json_array_get(args, 0));
    const json_int_t n = json_integer_value(json_array_get(args, 1));
    json_t *out;

    if (n < 0 || n > KL_DEPLOY_LOOP_MAX || from > INT32_MAX - n || from < INT32_MIN) {
        return kl_deploy_wrong(
            s, "range() can produce at most %d integers, and each must fit in 32 bits",
            KL_DEPLOY_LOOP_MAX);
    }
    if (!kl_deploy_pay(s, (size_t)n * 64)) {
        return NULL;
    }
    out = json_array();
    for (json_int_t i = 0; i < n; i++) {
        (void)json_array_append_new(out, json_integer(from + i));
    }
    return out;
}

/* ---- arrays and objects ---- */

static json_t *make_array(struct kl_deploy_scope *s, json_t *args)
{
    (void)s;
    return json_incref(args);
}

static json_t *as_array(struct kl_deploy_scope *s, json_t *args)
{
    json_t *value = json_array_get(args, 0);

    (void)s;
    return json_is_array(value) ? json_incref(value) : json_incref(args);
}

static json_t *make_object(struct kl_deploy_scope *s, json_t *args)
{
    const size_t n = json_array_size(args);
    json_t *out = n % 2 == 0 ? json_object() : NULL;

    if (out == NULL) {
        return kl_deploy_wrong(s, "createObject() needs a value for each name");
    }
    for (size_t i = 0; i < n; i += 2) {
        const char *name = json_string_value(json_array_get(args, i));

        if (name == NULL || json_object_set(out, name, json_array_get(args, i + 1)) != 0) {
            json_decref(out);
            return kl_deploy_wrong(
                s,
                "argument %zu of the function 'createObject' names a property and must be a string",
                i + 1);
        }
    }
    return out;
}

static bool has_value(const json_t *array, const json_t *wanted_value)
{
    const json_t *value;
    size_t i;

    json_array_foreach(array, i, value)
    {
        if (json_equal(value, wanted_value)) {
            return true;
        }
    }
    return false;
}

static json_t *contains(struct kl_deploy_scope *s, json_t *args)
{
    const json_t *in = json_array_get(args, 0);
    const json_t *what = json_array_get(args, 1);
    const char *text = json_string_value(what);

    if (json_is_array(in)) {
        return json_boolean(has_value(in, what));
    }
    if (text == NULL) {
        return kl_deploy_wrong(
            s, "the value that contains() searches for in %s must be a string, not %s",
            kl_deploy_kind(in), kl_deploy_kind(what));
    }
    return json_boolean(json_is_object(in) ? kl_deploy_get(in, text) != NULL
                                           : strstr(json_string_value(in), text) != NULL);
}

static json_t *is_empty(struct kl_deploy_scope *s, json_t *args)
{
    const json_t *value = json_array_get(args, 0);

    (void)s;
    return json_boolean(json_is_null(value) ||
                        (json_is_string(value) && json_string_length(value) == 0) ||
                        (json_is_array(value) && json_array_size(value) == 0) ||
                        (json_is_object(value) && json_object_size(value) == 0));
}

/* Sets *found if the array contains the value, and charges the work budget for each comparison.
 * Returns false if the budget runs out. */
static bool search(struct kl_deploy_scope *s, const json_t *array, const json_t *value, bool *found)
{
    const size_t left = s->left;
    size_t each;

    if (!kl_deploy_pay_value(s, value)) {
        return false;
    }
    each = (left - s->left) / 16; /* Comparing a value costs less than building it. */
    *found = false;
    for (size_t i = 0; i < json_array_size(array) && !*found; i++) {
        if (!kl_deploy_pay(s, each)) {
            return false;
        }
        *found = json_equal(value, json_array_get(array, i));
    }
    return true;
}

/* Appends the elements of `from` that are not yet in `to`. */
static bool add_new(struct kl_deploy_scope *s, const json_t *from, json_t *to)
{
    json_t *value;
    size_t i;

    json_array_foreach(from, i, value)
    {
        bool found;

        if (!search(s, to, value, &found) || (!found && json_array_append(to, value) != 0)) {
            return false;
        }
    }
    return true;
}

/* Implements union() for arrays or objects. For objects, later arguments override earlier ones. */
static json_t *unite(struct kl_deploy_scope *s, json_t *args)
{
    const bool arrays = json_is_array(json_array_get(args, 0));
    json_t *out = arrays ? json_array() : json_object();
    json_t *one;
    size_t i;

    json_array_foreach(args, i, one)
    {
        if (arrays ? !json_is_array(one) : !json_is_object(one)) {
            json_decref(out);
            return kl_deploy_wrong(s, "the arguments of union() must be all arrays or all objects");
        }
        if (arrays ? !add_new(s, one, out) : json_object_update(out, one) != 0) {
            json_decref(out);
            return NULL;
        }
    }
    return out;
}

static json_t *intersect(struct kl_deploy_scope *s, json_t *args)
{
    const json_t *first = json_array_get(args, 0);
    const json_t *second = json_array_get(args, 1);
    json_t *out = json_array();
    json_t *value;
    size_t i;

    json_array_foreach(first, i, value)
    {
        bool common = false;
        bool added = false;

        if (!search(s, second, value, &common) || (common && !search(s, out, value, &added)) ||
            (common && !added && json_array_append(out, value) != 0)) {
            json_decref(out);
            return NULL;
        }
    }
    return out;
}

const struct kl_deploy_function kl_deploy_functions[] = {
    {"parameters", "s", get_parameter},
    {"variables", "s", get_variable},
    {"copyIndex", "|tn", copy_index},
    {"resourceGroup", "", get_group},
    {"subscription", "", get_subscription},
    {"tenant", "", get_tenant},
    {"deployment", "", get_deployment},
    {"environment", "", get_environment},
    {"reference", "s|ss", refer},
    {"if", "bxx", choose},
    {"and", "b+", all_of},
    {"or", "b+", any_of},
    {"not", "b", opposite},
    {"equals", "xx", is_equal},
    {"less", "xx", is_less},
    {"lessOrEquals", "xx", is_less_or_equal},
    {"greater", "xx", is_greater},
    {"greaterOrEquals", "xx", is_greater_or_equal},
    {"true", "", make_true},
    {"false", "", make_false},
    {"null", "", make_null},
    {"coalesce", "x+", coalesce},
    {"add", "nn", add},
    {"sub", "nn", subtract},
    {"mul", "nn", multiply},
    {"div", "nn", divide},
    {"mod", "nn", modulo},
    {"min", "x+", least},
    {"max", "x+", greatest},
    {"range", "nn", make_range},
    {"createArray", "|x+", make_array},
    {"array", "x", as_array},
    {"createObject", "|x+", make_object},
    {"contains", "cx", contains},
    {"empty", "x", is_empty},
    {"union", "x+", unite},
    {"intersection", "aa", intersect},
    {NULL, NULL, NULL},
};
