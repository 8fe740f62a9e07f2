/* Tests how pairs of faults are drawn, when they leave a majority, and which outages then count. */
#include "tests/drills/faults.h"
#include "tests/lib/test.h"

static struct drill_phase phase_of(const char *names)
{
    const struct fault_kind *pair[2];
    struct damage all;

    CHECK(faults_parse(names, pair));
    all = pair[0]->damage;
    damage_add(&all, &pair[1]->damage);
    return damage_phase(&all, 0);
}

TEST(pairs, majority_needs_three_healthy_nodes_that_reach_each_other)
{
    CHECK(phase_of("home-lost+disks-slow").majority);
    CHECK(phase_of("link-drops-jumbo+witness-link-cut").majority);
    CHECK(phase_of("link-slow+dns-silent").majority);
    CHECK(!phase_of("home-lost+witness-lost").majority);
    CHECK(phase_of("home-paused+link-slow").majority);
    CHECK(!phase_of("home-paused+witness-lost").majority);
    CHECK(!phase_of("pair-lost+link-one-way").majority);
    CHECK(!phase_of("link-narrow+witness-lost").majority);
    CHECK(!phase_of("all-disks-full+clock-all").majority);
    CHECK(phase_of("link-very-lossy+clock-all").split);
    CHECK(!phase_of("witness-lost+link-lossy").split);
}

TEST(pairs, names_must_be_two_different_faults)
{
    const struct fault_kind *pair[2];

    CHECK(!faults_parse("link-cut", pair));
    CHECK(!faults_parse("link+home-cut", pair));
    CHECK(!faults_parse("link-cut+link-cut", pair));
}

TEST(pairs, every_fault_occurs_before_one_repeats)
{
    const uint64_t seed = test_seed();
    uint64_t seen = 0;

    for (unsigned round = 1; round <= kl_faults_n / 2; round++) {
        const struct fault_kind *pair[2];

        faults_deal(seed, round, pair);
        seen |= 1ULL << (pair[0] - kl_faults) | 1ULL << (pair[1] - kl_faults);
    }
    CHECK_EQ(seen, (1ULL << kl_faults_n) - 1);
}

/* The seed that a round reports repeats it as the first round of another run. */
TEST(pairs, round_can_be_repeated_alone)
{
    static struct drill drawn = {.seed = UINT32_MAX - 3, .round = 40};
    static struct drill again = {.round = 1};

    drill_choose_pair(&drawn, (const struct fault_kind *[]){NULL, NULL});
    again.seed = drawn.seed;
    drill_choose_pair(&again, drawn.faults);
    CHECK_STR(again.kind->name, drawn.kind->name);
    CHECK_EQ(again.seed, drawn.seed);
    CHECK_EQ(again.delay_ms, drawn.delay_ms);
}

/* Measures a client without answers from 1 to 27 ms, with this phase from 5 to 20 ms. */
static uint64_t outage_ms(bool majority, bool split, uint64_t ended_us)
{
    const struct drill_phase phases[] = {
        {0, true, false}, {5000, majority, split}, {20000, true, false}};
    const struct drill_answers own = {(uint64_t[]){1000, 27000}, 2};
    const struct drill_answers other = {(uint64_t[]){3000, 9000, 18000, 22000}, 4};

    return damage_outage_ms(phases, 3, ended_us, &own, &other);
}

TEST(pairs, outage_counts_while_a_majority_exists)
{
    CHECK_EQ(outage_ms(true, false, 30000), 26);
    CHECK_EQ(outage_ms(false, false, 30000), 7);
    CHECK_EQ(outage_ms(true, true, 30000), 9);
    CHECK_EQ(outage_ms(true, true, 60000), 33);
}
