/* Tests `kluis audit verify` on audit logs that the server's code has written. */
#include "tests/unit/audit/trail_files.h"

#include "common/formats/chain.h"
#include "common/fs/rotation.h"

#include <fcntl.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

enum { WHOLE = 0, WRONG = 7, LOCAL_IO = 8, PARTIAL = 10, SAID_MAX = 2000 };

static void check_says(const char *words, int code, const char *text)
{
    char said[SAID_MAX];
    const int got = trail_verify(words, said, sizeof said);

    if (got != code || strstr(said, text) == NULL) {
        fail_msg("exit %d, not %d, or no \"%s\" in: %s", got, code, text, said);
    }
}

/* ---- the hash chain ---- */

/* The key for record n is the same whether the chain advances one record at a time or jumps, also
 * across epochs and after saving and loading. */
TEST(chain, every_way_leads_to_the_same_key)
{
    const uint8_t first[KL_CHAIN_KEY_LEN] = {1, 2, 3};
    struct kl_buf out = KL_BUF(1 << 10);
    uint8_t saved[KL_CHAIN_SAVED_LEN];
    struct kl_chain slow;
    struct kl_chain fast;
    struct kl_chain loaded;

    CHECK_OK(kl_chain_begin(&slow, first));
    for (uint64_t n = 1; n < 2 * KL_CHAIN_EPOCH + 5; n++) {
        out.len = 0;
        CHECK_OK(kl_chain_seal(&slow, kl_bytes_str("{\"a\":1}\n"), &out));
        if (n % KL_CHAIN_EPOCH < 3 || n % KL_CHAIN_EPOCH == KL_CHAIN_EPOCH - 1) {
            CHECK_OK(kl_chain_begin(&fast, first));
            CHECK_OK(kl_chain_forward(&fast, n));
            CHECK_EQ(kl_chain_number(kl_buf_bytes(&out)), n);
            CHECK_OK(kl_chain_check(&fast, kl_buf_bytes(&out)));
            CHECK(kl_chain_same(&slow, &fast));
            CHECK_STATUS(kl_chain_forward(&fast, n), KL_INVALID_ARGUMENT);
            kl_chain_close(&fast);
        }
    }
    CHECK_OK(kl_chain_save(&slow, saved));
    CHECK_OK(kl_chain_load(&loaded, kl_bytes_of(saved, sizeof saved)));
    CHECK(kl_chain_same(&slow, &loaded));
    kl_chain_close(&loaded);
    saved[20] ^= 1;
    CHECK_STATUS(kl_chain_load(&loaded, kl_bytes_of(saved, sizeof saved)), KL_CORRUPT);
    kl_chain_close(&loaded);
    kl_chain_close(&slow);
    kl_buf_wipe(&out);
}

/* If there is no room to add the hash to a line, the chain does not advance. */
TEST(chain, no_room)
{
    const uint8_t first[KL_CHAIN_KEY_LEN] = {1};
    struct kl_buf out = KL_BUF(40);
    struct kl_chain c;

    CHECK_OK(kl_chain_begin(&c, first));
    CHECK_STATUS(kl_chain_seal(&c, kl_bytes_str("{\"a\":1}\n"), &out), KL_TOO_LARGE);
    CHECK_EQ(out.len, 0);
    CHECK_EQ(c.next, 1);
    kl_chain_close(&c);
    kl_buf_wipe(&out);
}

/* ---- whole audit logs ---- */

/* A log verifies after rotations and restarts. Its files may be given in any order, or by one path
 * for all of them. */
TEST(verify, rotated_and_restarted)
{
    char path[TRAIL_PATH_LEN];
    char words[SAID_MAX] = "";
    struct kl_audit_options o;
    struct trail_files files;

    trail_path(path);
    o = trail_options(path);
    for (unsigned i = 0; i < 4; i++) {
        trail_run(&o, 40);
    }
    check_says(path, WHOLE, "whole\t1\t160\t");
    trail_read(path, &files);
    CHECK(files.n > 4);
    for (size_t i = 0; i < files.n; i++) {
        CHECK(files.list[i].n <= o.file_max);
        (void)snprintf(words + strlen(words), sizeof words - strlen(words), "%s ",
                       files.list[(i + 3) % files.n].path);
    }
    check_says(words, WHOLE, "whole\t1\t160\t");
    trail_free(&files);
}

/* Verification accepts that rotation has dropped old files, but reports a file that was deleted in
 * another way. */
TEST(verify, old_files_go)
{
    char path[TRAIL_PATH_LEN];
    char oldest[TRAIL_PATH_LEN + 8];
    char words[SAID_MAX];
    struct kl_audit_options o;

    trail_path(path);
    o = trail_options(path);
    o.files_max = 3;
    trail_run(&o, 100);
    trail_run(&o, 100);
    check_says(path, WHOLE, "\t200\t4");
    (void)snprintf(oldest, sizeof oldest, "%s.3", path);
    CHECK_EQ(unlink(oldest), 0);
    check_says(path, WRONG, "the audit log begins with record ");
    (void)snprintf(words, sizeof words, "--first 180 %s", path);
    check_says(words, WHOLE, "\t200\t3");
}

/* After a change of audit_format, unchained lines are in separate files, which verification
 * reports as left out, unless --first asks only for the others. */
TEST(verify, change_of_format)
{
    char path[TRAIL_PATH_LEN];
    char words[SAID_MAX];
    struct kl_audit_options azure;
    struct kl_audit_options kluis;

    trail_path(path);
    azure = kluis = trail_options(path);
    kluis.format = KL_AUDIT_KLUIS;
    trail_run(&kluis, 5);
    trail_run(&azure, 5);
    check_says(path, PARTIAL, "partial\t1\t5\t1");
    check_says(path, PARTIAL, ".1: left out, because no record in it was made with this key");
    (void)snprintf(words, sizeof words, "--first 1 %s", path);
    check_says(words, WHOLE, "whole\t1\t5\t1");
    (void)snprintf(words, sizeof words, "--first 1 %s %s.1", path, path);
    check_says(words, PARTIAL, ".1: left out");
    trail_run(&kluis, 5);
    trail_run(&azure, 5);
    /* The unchained period breaks the sequence, so older files no longer count. */
    (void)snprintf(words, sizeof words, "--first 6 %s", path);
    check_says(words, WHOLE, "whole\t6\t10\t1");
    check_says(words, WHOLE, ".2: left out, because the node's log now begins with record 6");
}

/* Writes the records 1 to 20, five to a file, and rotates the files as logrotate would. */
static void write_rotated(char path[TRAIL_PATH_LEN])
{
    static const char *const names[] = {"-20260301", ".1", "_2026-03-03"};
    struct kl_audit_options o;

    trail_path(path);
    o = trail_options(path);
    for (size_t i = 0; i < sizeof names / sizeof names[0]; i++) {
        trail_run(&o, 5);
        trail_move(path, "", names[i]);
    }
    trail_run(&o, 5);
}

/* Files with a date in their name belong to the log. For another name, the error has the remedy. */
TEST(verify, dated_files)
{
    char path[TRAIL_PATH_LEN];
    char words[SAID_MAX];

    write_rotated(path);
    check_says(path, WHOLE, "whole\t1\t20\t4");
    trail_move(path, ".1", ".old");
    check_says(path, WRONG, "record 6, which was removed or moved; if a file was rotated to");
    (void)snprintf(words, sizeof words, "%s-20260301 %s.old %s %s_2026-03-03", path, path, path,
                   path);
    check_says(words, WHOLE, "whole\t1\t20\t4");
}

/* A date may also precede the extension, or lack a separator. Another log's file is ignored. */
TEST(verify, other_names)
{
    char path[TRAIL_PATH_LEN];
    char words[SAID_MAX];

    write_rotated(path);
    trail_move(path, "-20260301", "20260301");
    trail_shell(path, "mv $log.1 ${log%.log}.1.log; echo other >${log%.log}-2.log");
    check_says(path, WHOLE, "whole\t1\t20\t4");
    (void)snprintf(words, sizeof words, "%.*s.1.log %s20260301 %s_2026-03-03 %s",
                   (int)strlen(path) - 4, path, path, path, path);
    check_says(words, WHOLE, "whole\t1\t20\t4");
    trail_move(path, "", "-20260304");
    check_says(path, WHOLE, "whole\t1\t20\t4");
    trail_shell(path, "sed -i s/ops/dev/ ${log%.log}.1.log");
    check_says(path, WRONG, "record 6, which was removed");
    trail_shell(path, "rm ${log%.log}.1.log $log-20260304");
    (void)snprintf(words, sizeof words, "--first 11 %s", path);
    trail_move(path, "20260301", ".away");
    check_says(words, WRONG, "the end was cut off");
}

/* A copy beside the log is no tampering, and excuses no change in either file. */
TEST(verify, copy_beside_the_log)
{
    char path[TRAIL_PATH_LEN];

    write_rotated(path);
    trail_shell(path, "head -n 3 $log >$log.20260304; cp $log.1 $log.1.bak");
    check_says(path, WHOLE, "whole\t1\t20\t6");
    trail_shell(path, "echo other | gzip >${log}2.1.gz");
    check_says(path, WHOLE, "whole\t1\t20\t6");
    trail_shell(path, "sed -i '$d' $log.1");
    check_says(path, WRONG, "its copy");
    trail_shell(path, "cp $log.1.bak $log.1; sed -i 2s/ops/dev/ $log.20260304");
    check_says(path, WRONG, "record 17 was changed");
    trail_shell(path, "cp $log $log.20260304; sed -i 3d $log");
    check_says(path, WRONG, "record 18, which was removed");
}

/* The node may delete a file while another program keeps older ones. Those are still verified. */
TEST(verify, older_than_a_dropped_file)
{
    char path[TRAIL_PATH_LEN];
    char words[SAID_MAX];
    struct kl_audit_options o;

    write_rotated(path);
    o = trail_options(path);
    o.files_max = 1;
    o.file_max = 1;
    trail_run(&o, 1);
    check_says(path, PARTIAL, "partial\t11\t21\t3");
    check_says(path, PARTIAL, "-20260301: its records are unchanged");
    (void)snprintf(words, sizeof words, "--first 11 %s", path);
    check_says(words, WHOLE, "whole\t11\t21\t3");
    (void)snprintf(words, sizeof words, "--first 1 %s", path);
    check_says(words, WRONG, "record 6, which was removed");
    trail_shell(path, "sed -i 2s/ops/dev/ $log-20260301");
    check_says(path, WRONG, "record 2 was changed");
    trail_shell(path, "rm $log-20260301 ${log}_2026-03-03");
    check_says(path, WRONG, "must begin with 11");
}

/* logrotate with `compress` renames the log over PATH.1, so the node keeps no records there. */
TEST(verify, rotated_beside_logrotate_with_compress)
{
    char path[TRAIL_PATH_LEN];
    struct kl_audit_options o;

    trail_path(path);
    o = trail_options(path);
    o.file_max = 1;
    trail_run(&o, 1);
    trail_shell(path, "mv $log $log.1; gzip $log.1");
    trail_run(&o, 3);
    trail_shell(path, "mv $log.1.gz $log.2.gz; mv $log $log.1; gzip $log.1");
    trail_run(&o, 1);
    trail_shell(path, "for n in 1 2; do zcat $log.$n.gz >$log-2026030$n; rm $log.$n.gz; done");
    check_says(path, WHOLE, "whole\t1\t5\t5");
}

/* A rotation waits while a verifier opens the files, but not for ever. */
TEST(verify, delays_rotation)
{
    char path[TRAIL_PATH_LEN];
    struct kl_audit_options o;
    struct trail_files files;
    int lock;

    trail_path(path);
    o = trail_options(path);
    lock = kl_rotation_lock(path, LOCK_SH);
    trail_run(&o, 70);
    check_says(path, WHOLE, "whole\t1\t70\t2");
    kl_rotation_unlock(lock);
    trail_read(path, &files);
    CHECK(files.list[0].n >= o.file_max + o.file_max / 2);
    trail_free(&files);
}

/* A log without records is whole only if it has never had one. */
TEST(verify, empty_log)
{
    char path[TRAIL_PATH_LEN];
    char words[SAID_MAX];
    struct kl_audit_options o;

    trail_path(path);
    o = trail_options(path);
    trail_run(&o, 0);
    check_says(path, WHOLE, "whole\t1\t0\t0");
    (void)snprintf(words, sizeof words, "--last 1 %s", path);
    check_says(words, WRONG, "there is no record");
    trail_run(&o, 1);
    trail_put(path, "", 0);
    check_says(path, WRONG, "there is no record of the log in it; if a file was rotated");
}

/* A compressed file is named, wherever it belongs, and its records are not reported as removed. */
TEST(verify, compressed_files)
{
    static const char *const cases[][2] = {{"-20260301", "records 1 to 5 were not verified"},
                                           {".1", "records 6 to 10 were not verified"},
                                           {"", "records 16 to 20 were not verified"}};
    char path[TRAIL_PATH_LEN];
    char words[SAID_MAX];
    struct kl_audit_options o;

    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        write_rotated(path);
        trail_move(path, cases[i][0], ".2.gz");
        o = trail_options(path);
        trail_run(&o, 0);
        check_says(path, PARTIAL, ".2.gz: left out, because it is compressed");
        check_says(path, PARTIAL, cases[i][1]);
        (void)snprintf(words, sizeof words, "--first 1 %s", path);
        check_says(words, PARTIAL, cases[i][1]);
    }
    (void)snprintf(words, sizeof words, "%s.2.gz", path);
    check_says(words, PARTIAL, "nothing was verified");
}

/* A compressed file explains one gap, and excuses no change in the other files. */
TEST(verify, compressed_file_hides_no_change)
{
    char path[TRAIL_PATH_LEN];
    char words[SAID_MAX];
    struct trail_files files;

    write_rotated(path);
    trail_move(path, "-20260301", "-20260301.gz");
    (void)snprintf(words, sizeof words, "--first 6 %s", path);
    check_says(words, WHOLE, "whole\t6\t20\t3");
    trail_move(path, "_2026-03-03", ".away");
    check_says(path, WRONG, "record 11, which was removed");
    trail_move(path, ".away", "_2026-03-03");
    trail_read(path, &files);
    files.list[0].text[20] ^= 1;
    trail_put(files.list[0].path, files.list[0].text, files.list[0].n);
    check_says(path, WRONG, "record 6 was changed");
    trail_free(&files);
}

/* ---- a thousand changes ---- */

struct place {
    struct trail_file *file;
    size_t at, n; /* The offset and length of a line, including its newline. */
    unsigned long line;
};

static struct place any_line(struct trail_files *files, uint64_t *seed)
{
    struct place p = {.file = &files->list[test_random(seed) % files->n], .line = 1};
    const size_t within = test_random(seed) % p.file->n;

    for (;;) {
        p.n = strcspn(p.file->text + p.at, "\n") + 1;
        if (p.at + p.n > within) {
            return p;
        }
        p.at += p.n;
        p.line++;
    }
}

/* Replaces the n bytes at offset `at` in the file. */
static void replace(struct trail_file *f, size_t at, size_t n, const char *by, size_t by_n)
{
    char *text = test_malloc(f->n + by_n);

    memcpy(text, f->text, at);
    memcpy(text + at, by, by_n);
    memcpy(text + at + by_n, f->text + at + n, f->n - at - n);
    trail_put(f->path, text, f->n - n + by_n);
    f->changed = true;
    test_free(text);
}

enum change { BYTE, REMOVED, AGAIN, SWAPPED, CUT, FILE_GONE, CHANGES };

/* Tampers with the files and returns the position of the first wrong line. Line 0 means that the
 * position cannot be predicted. */
static struct place change_files(struct trail_files *files, enum change change, uint64_t *seed)
{
    struct place a = any_line(files, seed);
    struct place b = any_line(files, seed);
    const size_t within = a.at + test_random(seed) % a.n;
    const char byte = (char)(a.file->text[within] ^ (char)(1 + test_random(seed) % 255));

    switch (change) {
    case BYTE:
        replace(a.file, within, 1, &byte, 1);
        return a;
    case REMOVED:
        replace(a.file, a.at, a.n, "", 0);
        break;
    case AGAIN:
        replace(a.file, a.at, 0, b.file->text + b.at, b.n);
        break;
    case SWAPPED:
        while (b.file == a.file) {
            b = any_line(files, seed);
        }
        replace(a.file, a.at, a.n, b.file->text + b.at, b.n);
        replace(b.file, b.at, b.n, a.file->text + a.at, a.n);
        return a.file < b.file ? a : b;
    case CUT:
        trail_put(a.file->path, a.file->text, within);
        break;
    default:
        CHECK_EQ(unlink(a.file->path), 0);
        break;
    }
    a.file->changed = true;
    a.line = 0;
    return a;
}

/* Verification detects every kind of tampering and reports where it begins. */
TEST(verify, each_of_a_thousand_changes)
{
    enum { ROUNDS = 1200 };
    uint64_t seed = test_seed() | 1;
    char path[TRAIL_PATH_LEN];
    char said[SAID_MAX];
    char place[TRAIL_PATH_LEN + 32];
    struct kl_audit_options o;
    struct trail_files files;

    trail_path(path);
    o = trail_options(path);
    o.file_max = 6000;
    for (unsigned i = 0; i < 3; i++) {
        trail_run(&o, 20);
    }
    check_says(path, WHOLE, "whole\t1\t60\t");
    trail_read(path, &files);
    for (unsigned i = 0; i < test_rounds(ROUNDS); i++) {
        const enum change change = i % CHANGES;
        const struct place p = change_files(&files, change, &seed);
        const int code = trail_verify(path, said, sizeof said);

        (void)snprintf(place, sizeof place, "%s:%lu: ", p.file->path, p.line);
        if (code != WRONG && !(code == LOCAL_IO && change == FILE_GONE)) {
            fail_msg("change %u of kind %d at %s was not found: exit %d, %s", i, change, place,
                     code, said);
        }
        if (p.line != 0 && strstr(said, place) == NULL) {
            fail_msg("change %u of kind %d is at %s, not: %s", i, change, place, said);
        }
        for (size_t k = 0; k < files.n; k++) {
            if (files.list[k].changed) {
                trail_put(files.list[k].path, files.list[k].text, files.list[k].n);
                files.list[k].changed = false;
            }
        }
    }
    check_says(path, WHOLE, "whole\t1\t60\t");
    trail_free(&files);
}

/* ---- the node's key and chain files ---- */

static void read_chain(const char *path, uint8_t chain[KL_CHAIN_FILE_LEN])
{
    char name[TRAIL_PATH_LEN + 8];
    int fd;

    (void)snprintf(name, sizeof name, "%s.chain", path);
    fd = open(name, O_RDONLY | O_CLOEXEC);
    CHECK_EQ(read(fd, chain, KL_CHAIN_FILE_LEN), KL_CHAIN_FILE_LEN);
    CHECK_EQ(close(fd), 0);
}

/* A process killed between writing the log and PATH.chain leaves extra records and possibly a
 * partial one. The next start continues after the last whole record. */
TEST(verify, killed_while_it_wrote)
{
    uint8_t chain[KL_CHAIN_FILE_LEN];
    char path[TRAIL_PATH_LEN];
    char name[TRAIL_PATH_LEN + 8];
    struct kl_audit_options o;
    FILE *f;

    trail_path(path);
    o = trail_options(path);
    trail_run(&o, 3);
    read_chain(path, chain);
    trail_run(&o, 4);
    (void)snprintf(name, sizeof name, "%s.chain", path);
    trail_put(name, chain, sizeof chain);
    f = fopen(path, "ae");
    CHECK(f != NULL && fputs("{\"time\":\"torn", f) >= 0);
    CHECK_EQ(fclose(f), 0);
    trail_run(&o, 5);
    check_says(path, WHOLE, "whole\t1\t12\t1");
}

/* A copied log has no key file or chain file next to it, so both can be given as options. */
TEST(verify, copies)
{
    char path[TRAIL_PATH_LEN];
    char copy[TRAIL_PATH_LEN];
    char words[SAID_MAX];
    struct kl_audit_options o;
    struct trail_files files;

    trail_path(path);
    trail_path(copy);
    o = trail_options(path);
    trail_run(&o, 7);
    trail_read(path, &files);
    trail_put(copy, files.list[0].text, files.list[0].n);
    check_says(copy, LOCAL_IO, ".key: No such file");
    (void)snprintf(words, sizeof words, "--key-file %s.key %s", path, copy);
    check_says(words, WRONG, "end of the audit log is unknown; give --last");
    (void)snprintf(words, sizeof words, "--key-file %s.key --last 7 %s", path, copy);
    check_says(words, WHOLE, "whole\t1\t7\t1");
    (void)snprintf(words, sizeof words, "--key-file %s.key --last 8 %s", path, copy);
    check_says(words, WRONG, "the end was cut off");
    trail_free(&files);
}

/* The node keeps working after PATH.key is removed, and a log that was rewritten with another key
 * is detected. */
TEST(verify, key_kept_elsewhere)
{
    char path[TRAIL_PATH_LEN];
    char name[TRAIL_PATH_LEN + 8];
    char away[TRAIL_PATH_LEN];
    char words[SAID_MAX];
    struct kl_audit_options o;
    struct stat s;

    trail_path(path);
    trail_path(away);
    o = trail_options(path);
    trail_run(&o, 3);
    (void)snprintf(name, sizeof name, "%s.key", path);
    CHECK_EQ(stat(name, &s), 0);
    CHECK_EQ(s.st_mode & 07777, 0600);
    CHECK_EQ(rename(name, away), 0);
    trail_run(&o, 3);
    CHECK_NE(access(name, F_OK), 0);
    (void)snprintf(words, sizeof words, "--key-file %s %s", away, path);
    check_says(words, WHOLE, "whole\t1\t6\t1");

    CHECK_EQ(unlink(path), 0);
    (void)snprintf(name, sizeof name, "%s.chain", path);
    CHECK_EQ(stat(name, &s), 0);
    CHECK_EQ(s.st_mode & 07777, 0600);
    CHECK_EQ(unlink(name), 0);
    trail_run(&o, 6);
    check_says(words, WRONG, "uses a different audit log key");
}

static void check_refused(const struct kl_audit_options *o, enum kl_status want, const char *text)
{
    struct kl_audit *audit = NULL;
    char err[512] = "";

    CHECK_STATUS(kl_audit_open(o, &audit, err, sizeof err), want);
    if (strstr(err, text) == NULL) {
        fail_msg("no \"%s\" in: %s", text, err);
    }
}

/* Opening fails if another process holds the chain, or if PATH.chain is damaged or missing, because
 * record numbers must not repeat. */
TEST(verify, chain_that_cannot_continue)
{
    char path[TRAIL_PATH_LEN];
    char name[TRAIL_PATH_LEN + 8];
    char err[1024];
    struct kl_audit_options o;
    struct kl_audit *audit;

    trail_path(path);
    o = trail_options(path);
    audit = trail_open(&o);
    trail_write(audit, 1);
    check_refused(&o, KL_ALREADY_EXISTS, "another process writes this audit log");
    CHECK_OK(kl_audit_check_chain(path, err, sizeof err));
    kl_audit_free(audit);
    (void)snprintf(name, sizeof name, "%s.chain", path);
    trail_put(name, "damaged", 7);
    check_refused(&o, KL_CORRUPT, "is damaged, so the audit log's hash chain cannot continue");
    CHECK_STATUS(kl_audit_check_chain(path, err, sizeof err), KL_CORRUPT);
    CHECK(strstr(err, "if logrotate has rotated this file") != NULL);
    CHECK_EQ(unlink(name), 0);
    check_refused(&o, KL_CORRUPT, "is missing, so the audit log's hash chain cannot continue");
}
