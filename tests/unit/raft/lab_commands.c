/* Proposes commands, transfers and membership changes in the lab; see lab.h. */
#include "tests/unit/raft/lab.h"

#include "common/alloc.h"

static void called(struct kl_proposal *p, enum kl_status status, uint64_t index,
                   struct kl_bytes result)
{
    struct lab_call *c = p->arg;

    c->done = true;
    c->times++;
    c->status = status;
    c->index = index;
    c->done_us = lab_now_us(c->lab);
    if (status == KL_OK) {
        Kluis__Log__CommandResult *r =
            kluis__log__command_result__unpack(&kl_pb_allocator, result.len, result.ptr);

        assert_non_null(r);
        c->result = r->status;
        c->time_ms = r->time_ms;
        kluis__log__command_result__free_unpacked(r, &kl_pb_allocator);
    }
}

struct lab_call *lab_propose(struct lab *lab, unsigned node, const Kluis__Log__Command *cmd)
{
    struct lab_call *c = kl_calloc(1, sizeof *c);
    size_t n = kluis__log__command__get_packed_size(cmd);
    uint8_t *to;
    enum kl_status st;

    c->lab = lab;
    c->p.arg = c;
    c->p.done = called;
    c->p.command = KL_BUF(KL_COMMAND_MAX);
    CHECK_OK(kl_buf_grow(&c->p.command, n, &to));
    (void)kluis__log__command__pack(cmd, to);
    st = kl_group_propose(lab->nodes[node].group, &c->p);
    if (st != KL_OK) {
        c->status = st;
        c->done = true;
        kl_buf_wipe(&c->p.command);
    }
    return c;
}

void lab_call_free(struct lab_call *call)
{
    kl_free(call);
}

bool lab_is_done(struct lab *lab, void *arg)
{
    (void)lab;
    return ((struct lab_call *)arg)->done;
}

void lab_init_group(struct lab *lab)
{
    Kluis__Log__Command cmd = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__GroupInit op = KLUIS__LOG__GROUP_INIT__INIT;
    Kluis__Store__GroupRecord group = KLUIS__STORE__GROUP_RECORD__INIT;
    static char geography[] = "earth";
    uint8_t id[KL_ID_LEN] = {1};
    struct lab_call *c;

    group.cluster_id.data = id;
    group.cluster_id.len = sizeof id;
    group.geography = geography;
    group.day_ms = KL_DAY_MS;
    op.group = &group;
    cmd.op_case = KLUIS__LOG__COMMAND__OP_GROUP_INIT;
    cmd.group_init = &op;
    c = lab_propose(lab, lab_leader(lab), &cmd);
    CHECK(lab_run_until(lab, lab_is_done, c, 10000));
    CHECK_EQ(c->status, KL_OK);
    CHECK_EQ(c->result, KL_OK);
    lab_call_free(c);
}

struct lab_call *lab_vault(struct lab *lab, unsigned node, unsigned n, size_t bytes)
{
    Kluis__Log__Command cmd = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__VaultCreate op = KLUIS__LOG__VAULT_CREATE__INIT;
    Kluis__Store__VaultRecord v = KLUIS__STORE__VAULT_RECORD__INIT;
    Kluis__Store__Tag tags[KL_TAGS_MAX];
    Kluis__Store__Tag *list[KL_TAGS_MAX];
    static char keys[KL_TAGS_MAX][KL_TAG_KEY_MAX + 1];
    static char value[KL_TAG_VALUE_MAX + 1];
    static uint8_t wrapped[64];
    static char subscription[] = "00000000-0000-0000-0000-000000000001";
    static char group[] = "rg";
    static char location[] = "here";
    char name[32];
    uint8_t id[KL_ID_LEN] = {7};

    (void)snprintf(name, sizeof name, "vault-%08u", n);
    kl_put_be32(id + 12, n);
    memset(value, 'v', KL_TAG_VALUE_MAX);
    v.vault_id = (ProtobufCBinaryData){sizeof id, id};
    v.name = name;
    v.subscription = subscription;
    v.resource_group = group;
    v.location = location;
    v.retention_days = 90;
    v.wrapped_key = (ProtobufCBinaryData){sizeof wrapped, wrapped};
    for (unsigned i = 0; i < KL_TAGS_MAX && bytes > v.n_tags * 640; i++) {
        memset(keys[i], 'k', 400);
        (void)snprintf(keys[i], 8, "%05u", i);
        keys[i][5] = '-';
        tags[i] = (Kluis__Store__Tag)KLUIS__STORE__TAG__INIT;
        tags[i].key = keys[i];
        tags[i].value = value;
        list[i] = &tags[i];
        v.n_tags++;
    }
    v.tags = list;
    op.vault = &v;
    cmd.op_case = KLUIS__LOG__COMMAND__OP_VAULT_CREATE;
    cmd.vault_create = &op;
    return lab_propose(lab, node, &cmd);
}

struct many {
    struct lab_call **calls;
    unsigned n;
};

static bool all_done(struct lab *lab, void *arg)
{
    struct many *m = arg;

    (void)lab;
    while (m->n != 0 && m->calls[m->n - 1]->done) {
        m->n--;
    }
    return m->n == 0;
}

void lab_fill(struct lab *lab, unsigned first, unsigned n, size_t bytes)
{
    unsigned leader = lab_leader(lab);
    struct many m = {kl_calloc(n, sizeof(struct lab_call *)), n};

    for (unsigned i = 0; i < n; i++) {
        m.calls[i] = lab_vault(lab, leader, first + i, bytes);
    }
    CHECK(lab_run_until(lab, all_done, &m, 20000));
    for (unsigned i = 0; i < n; i++) {
        CHECK_EQ(m.calls[i]->status, KL_OK);
        CHECK_EQ(m.calls[i]->result, KL_OK);
        CHECK_EQ(m.calls[i]->times, 1);
        lab_call_free(m.calls[i]);
    }
    kl_free(m.calls);
}

bool lab_has_vault(struct lab *lab, unsigned node, unsigned n)
{
    struct kl_kv_view v = {.kv = lab->nodes[node].group->kv};
    struct kl_view view = kl_kv_view(&v);
    Kluis__Store__VaultRecord *vault = NULL;
    char name[32];
    enum kl_status st;

    (void)snprintf(name, sizeof name, "vault-%08u", n);
    st = kl_core_vault(&view, NULL, name, KL_WANT_ANY, &vault);
    if (st == KL_OK) {
        kl_pb_wipe_free(&vault->base, &kl_pb_allocator);
    }
    return st == KL_OK;
}

struct steered {
    bool done;
    enum kl_status status;
};

static void steered(void *arg, enum kl_status status)
{
    struct steered *s = arg;

    s->done = true;
    s->status = status;
}

static bool steer_done(struct lab *lab, void *arg)
{
    (void)lab;
    return ((struct steered *)arg)->done;
}

enum kl_status lab_transfer(struct lab *lab, unsigned node, unsigned to)
{
    struct steered s = {false, KL_OK};

    kl_group_transfer(lab->nodes[node].group, to, steered, &s);
    CHECK(lab_run_until(lab, steer_done, &s, 10000));
    return s.status;
}

enum kl_status lab_change(struct lab *lab, unsigned node, enum kl_member_change change, unsigned of)
{
    struct steered s = {false, KL_OK};
    char address[16];

    (void)snprintf(address, sizeof address, "node%u", of);
    kl_group_change(lab->nodes[node].group, change, of, address, steered, &s);
    CHECK(lab_run_until(lab, steer_done, &s, 30000));
    return s.status;
}
