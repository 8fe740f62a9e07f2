/* Writes, reads and verifies audit logs for the audit tests. */
#include "tests/unit/audit/trail_files.h"

#include "tests/unit/client/cli_run.h"

#include <stdlib.h>
#include <string.h>
#include <unistd.h>

void trail_path(char path[TRAIL_PATH_LEN])
{
    static const char *dir;
    static unsigned number;

    if (dir == NULL) {
        dir = test_dir();
    }
    (void)snprintf(path, TRAIL_PATH_LEN, "%s/trail-%u.log", dir, ++number);
}

struct kl_audit_options trail_options(const char *path)
{
    return (struct kl_audit_options){
        .path = path, .file_max = 20000, .files_max = 20, .format = KL_AUDIT_AZURE};
}

struct kl_audit *trail_open(const struct kl_audit_options *options)
{
    struct kl_audit *audit = NULL;
    char err[512] = "";
    enum kl_status st = kl_audit_open(options, &audit, err, sizeof err);

    if (st != KL_OK) {
        fail_msg("%s: %s", kl_status_name(st), err);
    }
    return audit;
}

void trail_write(struct kl_audit *audit, unsigned n)
{
    static unsigned number;

    for (unsigned i = 0; i < n; i++) {
        char subject[32];

        (void)snprintf(subject, sizeof subject, "vault/name%u", ++number);
        kl_audit_write(audit, &(struct kl_audit_record){
                                  .time_ms = 1767323045678 + number,
                                  .principal = "ops",
                                  .remote = "127.0.0.1:5000",
                                  .method = "/kluis.v1.Secrets/Get",
                                  .subject = subject,
                                  .status = "OK",
                                  .duration_us = 412,
                                  .request_id = "00112233445566778899aabbccddeeff",
                              });
    }
}

void trail_run(const struct kl_audit_options *options, unsigned n)
{
    struct kl_audit *audit = trail_open(options);

    trail_write(audit, n);
    CHECK_EQ(kl_audit_lost(audit), 0);
    kl_audit_free(audit);
}

struct kl_audit_record trail_deletion(const char *subject, uint64_t time_ms)
{
    static const struct kl_audit_details none;

    return (struct kl_audit_record){.time_ms = time_ms,
                                    .principal = "ops",
                                    .method = "/kluis.v1.Secrets/Delete",
                                    .subject = subject,
                                    .status = "OK",
                                    .request_id = "00112233445566778899aabbccddeeff",
                                    .long_term = true,
                                    .details = &none};
}

void trail_keep_copy(struct kl_audit *audit, const char *subject, uint64_t time_ms)
{
    const struct kl_audit_record record = trail_deletion(subject, time_ms);
    struct kl_buf line = KL_BUF(KL_AUDIT_LINE_MAX);

    CHECK_OK(kl_audit_format_copy(&record, 1, &line));
    kl_audit_keep_copies(audit, record.principal, kl_buf_bytes(&line));
    kl_buf_wipe(&line);
}

static bool read_file(struct trail_file *file)
{
    FILE *f = fopen(file->path, "re");

    if (f == NULL) {
        return false;
    }
    CHECK_EQ(fseek(f, 0, SEEK_END), 0);
    file->n = (size_t)ftell(f);
    file->text = test_malloc(file->n + 1);
    rewind(f);
    CHECK_EQ(fread(file->text, 1, file->n, f), file->n);
    file->text[file->n] = '\0';
    CHECK_EQ(fclose(f), 0);
    return true;
}

void trail_read(const char *path, struct trail_files *out)
{
    memset(out, 0, sizeof *out);
    for (unsigned i = TRAIL_FILES_MAX - 1; i > 0; i--) {
        (void)snprintf(out->list[out->n].path, sizeof out->list[0].path, "%s.%u", path, i);
        out->n += read_file(&out->list[out->n]);
    }
    (void)snprintf(out->list[out->n].path, sizeof out->list[0].path, "%s", path);
    CHECK(read_file(&out->list[out->n]));
    out->n++;
}

void trail_free(struct trail_files *files)
{
    for (size_t i = 0; i < files->n; i++) {
        test_free(files->list[i].text);
    }
}

void trail_put(const char *path, const void *p, size_t n)
{
    FILE *f = fopen(path, "we");

    CHECK(f != NULL);
    CHECK_EQ(fwrite(p, 1, n, f), n);
    CHECK_EQ(fclose(f), 0);
}

void trail_move(const char *path, const char *from, const char *to)
{
    char command[3 * TRAIL_PATH_LEN];

    (void)snprintf(command, sizeof command,
                   "old='%s%s' new='%s%s'; case $new in *.gz) gzip -c \"$old\" >\"$new\" && "
                   "touch -r \"$old\" \"$new\" && rm \"$old\" ;; *) mv \"$old\" \"$new\" ;; esac",
                   path, from, path, to);
    CHECK_EQ(system(command), 0);
}

void trail_shell(const char *path, const char *command)
{
    char line[3 * TRAIL_PATH_LEN];

    (void)snprintf(line, sizeof line, "set -e; log='%s'; %s", path, command);
    CHECK_EQ(system(line), 0);
}

int trail_verify(const char *words, char *err, size_t err_len)
{
    char line[2000];
    struct run r;
    int code;

    (void)snprintf(line, sizeof line, "audit verify -o tsv %s", words);
    r = run(NULL, line);
    (void)snprintf(err, err_len, "%s%s", r.out, r.err);
    code = r.code;
    run_free(&r);
    return code;
}
