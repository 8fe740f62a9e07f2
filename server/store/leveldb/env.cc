/*
 * Implements the custom leveldb::Env. It is in C++ because LevelDB's C interface offers only the
 * default environment. All logic that can be written in C is behind the hooks.
 */
#include "server/store/leveldb/env.h"

#include "server/store/leveldb/tables.h"

#include <atomic>
#include <cerrno>
#include <cstdarg>
#include <cstdio>
#include <cstring>
#include <leveldb/env.h>
#include <memory>
#include <mutex>
#include <new>
#include <string>

namespace
{

bool ends_with(const std::string &name, const std::string &end)
{
    return name.size() > end.size() && name.compare(name.size() - end.size(), end.size(), end) == 0;
}

/* A log or table file that is synced only after the records that it references in the other
 * instance. */
class Second final : public leveldb::WritableFile
{
  public:
    Second(leveldb::WritableFile *file, const kl_leveldb_hooks &hooks, bool log)
        : file_(file), hooks_(hooks), log_(log)
    {
    }

    leveldb::Status Append(const leveldb::Slice &data) override
    {
        return file_->Append(data);
    }

    leveldb::Status Close() override
    {
        return file_->Close();
    }

    leveldb::Status Flush() override
    {
        return file_->Flush();
    }

    leveldb::Status Sync() override
    {
        const leveldb::Status status =
            hooks_.sync_first == nullptr || hooks_.sync_first(hooks_.ctx)
                ? file_->Sync()
                : leveldb::Status::IOError("could not sync the store's version records",
                                           std::strerror(errno));

        if (log_ && !status.ok()) {
            hooks_.log_sync_failed(hooks_.ctx);
        }
        return status;
    }

  private:
    const std::unique_ptr<leveldb::WritableFile> file_;
    const kl_leveldb_hooks hooks_;
    const bool log_;
};

/* Buffers a manifest edit until LevelDB syncs it, which it does after each edit. */
class Manifest final : public leveldb::WritableFile
{
  public:
    Manifest(const std::string &name, const kl_leveldb_hooks &hooks) : name_(name), hooks_(hooks)
    {
    }

    leveldb::Status Append(const leveldb::Slice &data) override
    {
        bytes_.append(data.data(), data.size());
        return leveldb::Status::OK();
    }

    leveldb::Status Close() override
    {
        return bytes_.empty() ? leveldb::Status::OK() : Sync();
    }

    leveldb::Status Flush() override
    {
        return leveldb::Status::OK();
    }

    /* An error is permanent, because a failed edit may be torn and LevelDB would append after it on
     * a retry. */
    leveldb::Status Sync() override
    {
        if (error_ == 0) {
            error_ = hooks_.append_manifest(hooks_.ctx, name_.c_str(), offset_, bytes_.data(),
                                            bytes_.size());
        }
        offset_ += bytes_.size();
        bytes_.clear();
        return error_ == 0 ? leveldb::Status::OK()
                           : leveldb::Status::IOError(name_, std::strerror(error_));
    }

  private:
    const std::string name_;
    const kl_leveldb_hooks hooks_;
    std::string bytes_;
    uint64_t offset_ = 0; /* the length of the file as LevelDB counts it */
    int error_ = 0;
};

/* Rotates LevelDB's LOG file, and keeps one old file. */
class RotatingLog final : public leveldb::Logger
{
  public:
    RotatingLog(leveldb::Env *base, const std::string &name, leveldb::Logger *file)
        : base_(base), name_(name), file_(file)
    {
    }

    void Logv(const char *format, std::va_list args) override
    {
        const std::lock_guard<std::mutex> guard(lock_);

        if (lines_ == KL_LEVELDB_LOG_LINES) {
            leveldb::Logger *fresh = nullptr;

            (void)base_->RenameFile(name_, name_ + ".old");
            if (!base_->NewLogger(name_, &fresh).ok()) {
                return; /* This line is dropped, and the next one tries again. */
            }
            file_.reset(fresh);
            lines_ = 0;
        }
        file_->Logv(format, args);
        lines_++;
    }

  private:
    leveldb::Env *const base_;
    const std::string name_;
    std::mutex lock_; /* guards the members below */
    std::unique_ptr<leveldb::Logger> file_;
    unsigned lines_ = 0;
};

/* Removes keys from LevelDB's LOG file. LevelDB prints keys in single quotes without escaping, so
 * everything from the first quote to the last is dropped. */
class KeylessLog final : public leveldb::Logger
{
  public:
    explicit KeylessLog(leveldb::Logger *file) : file_(file)
    {
    }

    __attribute__((format(printf, 2, 0))) void Logv(const char *format, std::va_list args) override
    {
        char line[4096];
        const bool whole =
            std::vsnprintf(line, sizeof line, format, args) < static_cast<int>(sizeof line);
        const char *first = std::strchr(line, '\'');

        if (first == nullptr) {
            print("%s", line);
        } else {
            print("%.*s(keys)%s", static_cast<int>(first - line), line,
                  whole ? std::strrchr(line, '\'') + 1 : "");
        }
    }

  private:
    __attribute__((format(printf, 2, 3))) void print(const char *format, ...)
    {
        std::va_list args;

        va_start(args, format);
        file_->Logv(format, args);
        va_end(args);
    }

    const std::unique_ptr<leveldb::Logger> file_;
};

leveldb::Status new_file(leveldb::Env *base, const kl_leveldb_hooks &hooks, const std::string &name,
                         leveldb::WritableFile **file)
{
    const bool table = ends_with(name, ".ldb");
    const bool log = ends_with(name, ".log");
    leveldb::Status status;

    if (log && !hooks.may_begin_log(hooks.ctx)) {
        *file = nullptr;
        return leveldb::Status::IOError(&KL_LEVELDB_LATER[sizeof "IO error: " - 1]);
    }
    status = table ? kl_leveldb_table_write(name, file) : base->NewWritableFile(name, file);
    if (status.ok() && (table || log)) {
        *file = new Second(*file, hooks, log);
    } else if (status.ok() && name.compare(name.rfind('/') + 1, 9, "MANIFEST-") == 0) {
        delete *file; /* the file now exists; Manifest reopens it for each edit */
        *file = new Manifest(name, hooks);
    }
    return status;
}

class Hooked final : public leveldb::EnvWrapper
{
  public:
    Hooked(leveldb::Env *base, const kl_leveldb_hooks &hooks) : EnvWrapper(base), hooks_(hooks)
    {
    }

    leveldb::Status LockFile(const std::string &name, leveldb::FileLock **lock) override
    {
        char why[KL_LEVELDB_WHY_MAX] = "";
        leveldb::Status status = target()->LockFile(name, lock);
        enum kl_status st = status.ok() ? hooks_.locked(hooks_.ctx, why) : KL_OK;

        if (st == KL_OK) {
            return status;
        }
        (void)target()->UnlockFile(*lock);
        *lock = nullptr;
        return st == KL_CORRUPT ? leveldb::Status::Corruption(why) : leveldb::Status::IOError(why);
    }

    leveldb::Status NewRandomAccessFile(const std::string &name,
                                        leveldb::RandomAccessFile **file) override
    {
        return kl_leveldb_table_read(name, ++tables_, file);
    }

    leveldb::Status NewWritableFile(const std::string &name, leveldb::WritableFile **file) override
    {
        return new_file(target(), hooks_, name, file);
    }

    leveldb::Status NewLogger(const std::string &name, leveldb::Logger **logger) override
    {
        const leveldb::Status status = target()->NewLogger(name, logger);

        /* an earlier release may have logged keys there */
        (void)target()->RemoveFile(name + ".old");
        if (status.ok()) {
            *logger = new KeylessLog(new RotatingLog(target(), name, *logger));
        }
        return status;
    }

    leveldb::Status RenameFile(const std::string &from, const std::string &to) override
    {
        leveldb::Status status = target()->RenameFile(from, to);

        if (status.ok()) {
            /* Ignore a failed sync: the rename has happened, and after an error LevelDB would
             * delete the manifest that CURRENT now names. */
            hooks_.sync_dir_of(to.c_str());
        }
        return status;
    }

    void Schedule(void (*fn)(void *arg), void *arg) override
    {
        hooks_.run(hooks_.ctx, fn, arg);
    }

  private:
    const kl_leveldb_hooks hooks_;
    std::atomic<uint64_t> tables_{0}; /* number of tables opened so far */
};

/* Returns the Env pointer that is the first member of leveldb_env_t. kl_leveldb_env_new() verifies
 * that layout. */
leveldb::Env **inside(leveldb_env_t *env)
{
    return reinterpret_cast<leveldb::Env **>(env);
}

} // namespace

leveldb_env_t *kl_leveldb_env_new(const struct kl_leveldb_hooks *hooks)
{
    leveldb_env_t *env = leveldb_create_default_env();
    leveldb::Env *base = leveldb::Env::Default();
    leveldb::Env *hooked = *inside(env) == base ? new (std::nothrow) Hooked(base, *hooks) : nullptr;

    if (hooked == nullptr) {
        leveldb_env_destroy(env);
        return nullptr;
    }
    *inside(env) = hooked;
    return env;
}

void kl_leveldb_env_free(leveldb_env_t *env)
{
    if (env != nullptr) {
        delete *inside(env);
        /* leveldb_env_destroy() does not free the default Env */
        *inside(env) = leveldb::Env::Default();
        leveldb_env_destroy(env);
    }
}
