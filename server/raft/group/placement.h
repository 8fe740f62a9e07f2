/*
 * Types for leader placement. A voter's distance from the group's home region decides how early it
 * starts an election and whether it keeps leadership.
 */
#ifndef KL_RAFT_GROUP_PLACEMENT_H
#define KL_RAFT_GROUP_PLACEMENT_H

enum kl_distance {
    KL_DISTANCE_HOME, /* in the home region: the preferred leader */
    KL_DISTANCE_PAIR, /* in the paired region: leads while no home node can */
    /* The others transfer leadership as soon as a nearer voter has caught up. */
    KL_DISTANCE_DRAINED, /* can serve, but leads only while no nearer voter can */
    KL_DISTANCE_WITNESS, /* serves no calls, but has a log that others can catch up from */
    KL_DISTANCE_UNABLE,  /* sealed, quarantined or removed */
};

/* How this node came to lead. */
enum kl_led {
    KL_LED_NOT,     /* this node is not the leader */
    KL_LED_FIRST,   /* this node knows of no earlier leader */
    KL_LED_ELECTED, /* the previous leader fell silent */
    KL_LED_HANDED,  /* the previous leader transferred leadership */
};

#endif
