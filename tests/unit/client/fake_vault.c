/* Implements the scripted vault of fake_vault.h. */
#include "tests/unit/client/fake_vault.h"

#include <string.h>

#define TEXT(s) ((char *)(uintptr_t)(s))

enum { PAGE = 100, NAME_SIZE = 16, VERSION_SIZE = 33 };

static unsigned number_of(const char *name)
{
    const unsigned n = (unsigned)strtoul(name + 1, NULL, 10);

    CHECK(n < VAULT_SECRETS);
    return n;
}

static void hold(struct fake_vault *v, struct vault_held held)
{
    CHECK(v->held_n < VAULT_HELD_MAX);
    kl_conn_retain(held.call.conn);
    held.call.call = NULL;
    v->held[v->held_n++] = held;
}

/* ---------------------------------------------------------------- events */

static bool selects(const Kluis__V1__EventListRequest *r, unsigned secret)
{
    bool selected = false;

    for (size_t i = 0; i < r->n_filters; i++) {
        selected |= number_of(r->filters[i]->name) == secret;
    }
    return selected;
}

static enum kl_status judge_feed(const struct fake_vault *v, const Kluis__V1__EventListRequest *r)
{
    CHECK(r->n_filters >= 1 && r->n_filters <= KLUIS_EVENT_FILTERS_MAX);
    for (size_t i = 0; i < r->n_filters; i++) {
        if (v->statuses[number_of(r->filters[i]->name)] == KL_FORBIDDEN) {
            return KL_FORBIDDEN;
        }
    }
    if (!r->now && strtoul(r->after, NULL, 10) < v->oldest) {
        return KL_NOT_FOUND;
    }
    return (enum kl_status)(v->status != KL_OK ? v->status : v->feed_status);
}

/* Answers a call for events and returns true, unless the call has to wait. */
static bool list_events(struct fake_vault *v, struct fake_call *c,
                        const Kluis__V1__EventListRequest *r, bool may_wait)
{
    Kluis__V1__EventListResponse response = KLUIS__V1__EVENT_LIST_RESPONSE__INIT;
    Kluis__V1__Event events[PAGE], *list[PAGE];
    char names[PAGE][NAME_SIZE], versions[PAGE][VERSION_SIZE], position[NAME_SIZE];
    unsigned at = r->now ? v->events_n : (unsigned)strtoul(r->after, NULL, 10);
    const enum kl_status st = judge_feed(v, r);
    size_t n = 0;

    for (; st == KL_OK && at < v->events_n && n < PAGE; at++) {
        if (v->events[at].type != NULL && selects(r, v->events[at].secret)) {
            (void)snprintf(names[n], NAME_SIZE, "S%u", v->events[at].secret);
            (void)snprintf(versions[n], VERSION_SIZE, "%032x", v->events[at].version);
            kluis__v1__event__init(&events[n]);
            events[n].type = TEXT(v->events[at].type);
            events[n].kind = TEXT("secret");
            events[n].name = names[n];
            events[n].version = versions[n];
            list[n] = &events[n];
            n++;
        }
    }
    if (st != KL_OK) {
        fake_status(c, st);
        return true;
    }
    if (n == 0 && r->wait_ms != 0 && !v->polls && may_wait) {
        return false;
    }
    (void)snprintf(position, sizeof position, "%u", at);
    response.events = list;
    response.n_events = n;
    response.position = position;
    response.more = at < v->events_n;
    response.waited = !v->polls;
    fake_ok(c, &response);
    return true;
}

static void serve_events(struct fake_vault *v, struct fake_call *c)
{
    Kluis__V1__EventListRequest *r =
        kluis__v1__event_list_request__unpack(NULL, c->call->payload.len, c->call->payload.data);

    v->feed_calls++;
    if (list_events(v, c, r, true)) {
        kluis__v1__event_list_request__free_unpacked(r, NULL);
    } else {
        hold(v, (struct vault_held){.call = *c, .wait = r});
        v->waiting = (unsigned)r->n_filters;
    }
}

static void end_waits(struct fake_vault *v, bool may_wait)
{
    for (unsigned i = v->held_n; i-- != 0;) {
        struct vault_held *h = &v->held[i];

        if (h->wait != NULL && list_events(v, &h->call, h->wait, may_wait)) {
            kluis__v1__event_list_request__free_unpacked(h->wait, NULL);
            kl_conn_release(h->call.conn);
            *h = v->held[--v->held_n];
            v->waiting = 0;
        }
    }
}

static void add_event(struct fake_vault *v, unsigned secret, const char *type)
{
    (void)pthread_mutex_lock(&v->lock);
    CHECK(v->events_n < VAULT_EVENTS_MAX);
    v->events[v->events_n].secret = secret;
    v->events[v->events_n].version = v->versions[secret];
    v->events[v->events_n++].type = type;
    v->oldest = type == NULL ? v->events_n : v->oldest;
    end_waits(v, true);
    (void)pthread_mutex_unlock(&v->lock);
}

void vault_rotate(struct fake_vault *v, unsigned secret)
{
    v->versions[secret]++;
    add_event(v, secret, "Microsoft.KeyVault.SecretNewVersionCreated");
}

void vault_delete(struct fake_vault *v, unsigned secret)
{
    v->statuses[secret] = KL_NOT_FOUND;
    add_event(v, secret, "Kluis.SecretDeleted");
}

void vault_lose_events(struct fake_vault *v)
{
    add_event(v, 0, NULL);
}

void vault_wake(struct fake_vault *v)
{
    (void)pthread_mutex_lock(&v->lock);
    end_waits(v, false);
    (void)pthread_mutex_unlock(&v->lock);
}

/* ---------------------------------------------------------------- secrets */

static void send_secret(struct fake_vault *v, struct fake_call *c, unsigned number,
                        unsigned version)
{
    Kluis__V1__SecretGetResponse response = KLUIS__V1__SECRET_GET_RESPONSE__INIT;
    Kluis__V1__Secret secret = KLUIS__V1__SECRET__INIT;
    Kluis__V1__Tag tag = KLUIS__V1__TAG__INIT, *tags[] = {&tag};
    char name[NAME_SIZE], id[VERSION_SIZE], value[KL_SECRET_VALUE_MAX] = "";
    const size_t len = (size_t)snprintf(value, sizeof value, "%u", version);

    (void)snprintf(name, sizeof name, "s%u", number);
    (void)snprintf(id, sizeof id, "%032x", version);
    tag.key = TEXT("owner");
    tag.value = name;
    secret.vault = TEXT("team");
    secret.name = name;
    secret.version = id;
    secret.value = (ProtobufCBinaryData){len > v->value_len ? len : v->value_len, (uint8_t *)value};
    secret.tags = tags;
    secret.n_tags = 1;
    response.secret = &secret;
    fake_ok(c, &response);
}

static void serve_read(struct fake_vault *v, struct fake_call *c)
{
    Kluis__V1__SecretGetRequest *r =
        kluis__v1__secret_get_request__unpack(NULL, c->call->payload.len, c->call->payload.data);
    const unsigned secret = number_of(r->name);
    const unsigned version =
        r->version[0] == '\0' ? v->versions[secret] : (unsigned)strtoul(r->version, NULL, 16);
    const int st = v->status != KL_OK ? v->status : v->statuses[secret];
    const bool holds = v->holds_reads;

    v->reads++;
    if (st != KL_OK) {
        fake_status(c, (enum kl_status)st);
    } else if (holds) {
        hold(v, (struct vault_held){.call = *c, .secret = secret, .version = version});
    } else {
        send_secret(v, c, secret, version);
    }
    kluis__v1__secret_get_request__free_unpacked(r, NULL);
}

void vault_release(struct fake_vault *v)
{
    (void)pthread_mutex_lock(&v->lock);
    v->holds_reads = false;
    for (unsigned i = v->held_n; i-- != 0;) {
        struct vault_held *h = &v->held[i];

        if (h->wait == NULL) {
            send_secret(v, &h->call, h->secret, h->version);
            kl_conn_release(h->call.conn);
            *h = v->held[--v->held_n];
        }
    }
    (void)pthread_mutex_unlock(&v->lock);
}

/* ---------------------------------------------------------------- the node */

static void answer(struct fake_call *c)
{
    struct fake_vault *v = c->node->arg;
    Kluis__V1__TokenResponse token = KLUIS__V1__TOKEN_RESPONSE__INIT;

    (void)pthread_mutex_lock(&v->lock);
    if (strcmp(c->call->method, "/kluis.v1.Events/List") == 0) {
        serve_events(v, c);
    } else if (strcmp(c->call->method, "/kluis.v1.Secrets/Get") == 0) {
        serve_read(v, c);
    } else if (strcmp(c->call->method, "/kluis.v1.Identity/Token") == 0) {
        token.access_token = TEXT("another-token");
        token.expires_ms = c->node->server_time_ms + 3600000;
        fake_ok(c, &token);
    } else if (v->status != KL_OK) {
        fake_status(c, (enum kl_status)v->status);
    } else if (!v->holds_writes) {
        send_secret(v, c, 0, 0); /* A write changes nothing and causes no event. */
    }
    (void)pthread_mutex_unlock(&v->lock);
}

struct fake_vault *vault_start(void)
{
    struct fake_vault *v = calloc(1, sizeof *v);

    assert_non_null(v);
    (void)pthread_mutex_init(&v->lock, NULL);
    for (size_t i = 0; i < VAULT_SECRETS; i++) {
        v->versions[i] = 1;
    }
    fake_start(&v->node, CERT_SERVER, answer, v);
    v->node.forgetful = true;
    v->node.node_id = 7;
    return v;
}

void vault_stop(struct fake_vault *v)
{
    fake_stop(&v->node);
    for (unsigned i = 0; i < v->held_n; i++) {
        kluis__v1__event_list_request__free_unpacked(v->held[i].wait, NULL);
        kl_conn_release(v->held[i].call.conn);
    }
    (void)pthread_mutex_destroy(&v->lock);
    free(v);
}
