/*
 * The layout of a new cluster, as the command line of `kluisd --make-cluster` describes it, and the
 * texts that follow from it. This file does no I/O; make_cluster.c writes the files.
 */
#ifndef KL_SETUP_LAYOUT_H
#define KL_SETUP_LAYOUT_H

#include "common/buf.h"
#include "server/config/config.h"
#include "server/recover/saved_cluster.h"

/* The copy of the backup in the folder of the node that restores it. */
#define KL_LAYOUT_BACKUP "backup.cluster"
/* This file tells kluis-install-node that a node joins the one that restores. */
#define KL_LAYOUT_JOINS "joins"

enum {
    KL_LAYOUT_HOST_MAX = 119, /* A host, its brackets and a port must fit an address of config.h. */
    KL_LAYOUT_HOSTS_LEN = 1024,
    KL_LAYOUT_CLIENT_PORT = 7400,
    KL_LAYOUT_PEER_PORT = 7401,
    KL_LAYOUT_METRICS_PORT = 7402,
    KL_LAYOUT_HTTPS_PORT = 7443,
    KL_LAYOUT_TEMPORARY_PORT = 7490, /* A temporary node may share a machine with a real one. */
};

struct kl_layout_node {
    uint64_t id;
    char name[KL_LOCATION_MAX + 1];
    size_t region;                     /* Index in kl_layout.regions. */
    char host[KL_LAYOUT_HOST_MAX + 1]; /* The host that clients and other nodes connect to. */
    char hosts[KL_LAYOUT_HOSTS_LEN];   /* All hosts of its certificate, separated by commas. */
    bool witness;
};

struct kl_layout_region {
    char name[KL_LOCATION_MAX + 1];
    char pair[KL_LOCATION_MAX + 1]; /* "" if the region has no pair. */
    bool witness;                   /* True if the region holds witnesses instead of vaults. */
    const struct kl_region *saved;  /* The region in the backup, or NULL. */
};

/* The strings that are pointers are borrowed. */
struct kl_layout {
    const char *dir; /* The absolute path of the folder that receives the files. */
    const char *cluster, *geography, *domain;
    bool microsoft_names;       /* The cluster also answers under Microsoft's host names. */
    struct kl_host_names hosts; /* Set by kl_layout_finish(). */
    char subscription[37];
    char token_sha256[65]; /* The digest of the operator's static token, in hexadecimal. */
    struct kl_layout_node nodes[KL_NODES_MAX];
    size_t nodes_n;
    struct kl_layout_region regions[KL_REGIONS_MAX];
    size_t regions_n;
    /* The remaining members describe a restore, and are zero for a new cluster. */
    const struct kl_saved_cluster *saved;
    size_t first;   /* The index of the node that restores the backup. */
    bool shares;    /* The seal consists of shares, so there is no seal file. */
    bool temporary; /* See server/node/datadir/temporary.h. */
};

/* The next four functions return KL_INVALID_ARGUMENT for bad input, with a message in err. */

/* Adds the node that `text` describes as "NAME,REGION,HOST[,HOST...]". */
KL_MUST_USE enum kl_status kl_layout_add_node(struct kl_layout *l, const char *text, bool witness,
                                              char *err, size_t err_len);
/* Pairs the two regions that `text` names as "REGION,REGION". Call it after the last node. */
KL_MUST_USE enum kl_status kl_layout_add_pair(struct kl_layout *l, const char *text, char *err,
                                              size_t err_len);
/* Takes the host names, regions and node ids from a backup, and its nodes if none was added. */
KL_MUST_USE enum kl_status kl_layout_take_backup(struct kl_layout *l,
                                                 const struct kl_saved_cluster *saved, char *err,
                                                 size_t err_len);
/* Checks the layout as a whole, and pairs the regions if exactly two hold vaults. `shared_hosts`
 * lists hosts, such as a load balancer's, for the certificates of all nodes but the witnesses; it
 * may be NULL. */
KL_MUST_USE enum kl_status kl_layout_finish(struct kl_layout *l, const char *shared_hosts,
                                            char *err, size_t err_len);

/* Returns true if the host is an IP address, and false if it is a DNS name. */
bool kl_layout_is_address(const char *host);
/* Returns true for a temporary node, and for several nodes that all have loopback addresses. They
 * run on this machine, and use their files in place instead of in /etc/kluis. */
bool kl_layout_is_local(const struct kl_layout *l);
bool kl_layout_has_https(const struct kl_layout *l);

/* These append a text to `out`, and fail with KL_NO_MEMORY or KL_TOO_LARGE. */

/* Appends the configuration file of node i. */
KL_MUST_USE enum kl_status kl_layout_config(const struct kl_layout *l, size_t i,
                                            struct kl_buf *out);
/* Appends the note that says where the files of node i go. */
KL_MUST_USE enum kl_status kl_layout_note(const struct kl_layout *l, size_t i, struct kl_buf *out);
/* Appends the shell commands that point the kluis command at the cluster. */
KL_MUST_USE enum kl_status kl_layout_env(const struct kl_layout *l, struct kl_buf *out);
/* Appends a description of the cluster and the next steps, for the operator. */
KL_MUST_USE enum kl_status kl_layout_summary(const struct kl_layout *l, struct kl_buf *out);

#endif
