// Preloaded into a command, this makes its looks at files fail with EIO.
//
//   FAULT_ROOT   only calls on this directory and on what it contains count
//   FAULT_SHARED a file with `struct shared`, which all threads and child processes use
//   FAULT_CALL   the number of the call that fails, from 1
//   FAULT_INODE  a file with a bad block, or whose every `stat` fails if there is no FAULT_BLOCK
//   FAULT_BLOCK  the offset of that block
//   FAULT_ERRNO  its error, if that is not EIO
//
// strace cannot do this, because it counts the calls of each thread separately.

#define _GNU_SOURCE
#include <dirent.h>
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

#define BLOCK_BYTES 4096
#define NEXT(name) ((__typeof__(&name))dlsym(RTLD_NEXT, #name))

static struct shared {
    uint64_t calls;
    uint64_t is_block_replaced;
    char failed[PATH_MAX - 16];
} *shared;
static const char *root;
static long long failing_call, bad_inode, bad_block, block_errno;

static long long number(const char *name) {
    return getenv(name) ? atoll(getenv(name)) : -1;
}

__attribute__((constructor)) static void start(void) {
    int fd = syscall(SYS_openat, AT_FDCWD, getenv("FAULT_SHARED"), O_RDWR);
    root = getenv("FAULT_ROOT");
    failing_call = number("FAULT_CALL");
    bad_inode = number("FAULT_INODE");
    bad_block = number("FAULT_BLOCK");
    block_errno = number("FAULT_ERRNO");
    shared = mmap(NULL, sizeof *shared, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    if (shared == MAP_FAILED) abort();
    close(fd);
}

// Counts a call on `name` in the directory `fd`, or on `fd` itself if the name is empty.
static int fails(const char *call, int fd, const char *name) {
    char link[40], path[2 * PATH_MAX] = "";
    int saved = errno, used = 0;
    if (!shared || !name) return 0;
    if (sscanf(name, "/proc/%*[a-z-]/fd/%d%n", &fd, &used) == 1)
        name += used + (name[used] == '/');
    if (name[0] != '/') {
        snprintf(link, sizeof link, fd == AT_FDCWD ? "/proc/self/cwd" : "/proc/self/fd/%d", fd);
        if (readlink(link, path, PATH_MAX - 1) > 0 && name[0]) strcat(path, "/");
    }
    strncat(path, name, PATH_MAX - 1);
    errno = saved;
    if (strncmp(path, root, strlen(root)) != 0) return 0;
    long long count = __atomic_add_fetch(&shared->calls, 1, __ATOMIC_SEQ_CST);
    if (count != failing_call) return 0;
    snprintf(shared->failed, sizeof shared->failed, "%s .%.999s", call, path + strlen(root));
    errno = EIO;
    return 1;
}

static int is_bad(int fd, const char *name) {
    struct statx found;
    int saved = errno;
    int is_bad = shared && name && bad_inode >= 0
        && syscall(SYS_statx, fd, name, AT_EMPTY_PATH, STATX_INO, &found) == 0
        && (long long)found.stx_ino == bad_inode;
    errno = saved;
    return is_bad;
}

static int stat_fails(int fd, const char *name) {
    if (bad_block >= 0 || !is_bad(fd, name)) return fails("stat", fd, name);
    errno = EIO;
    return 1;
}

static int meets_bad_block(int fd, off64_t offset, size_t bytes) {
    int meets = bad_block >= 0 && offset < bad_block + BLOCK_BYTES
        && offset + (off64_t)bytes > bad_block && is_bad(fd, "") && !shared->is_block_replaced;
    if (meets) errno = block_errno > 0 ? block_errno : EIO;
    return meets;
}

ssize_t pread64(int fd, void *data, size_t bytes, off64_t offset) {
    if (fails("read", fd, "") || meets_bad_block(fd, offset, bytes)) return -1;
    return NEXT(pread64)(fd, data, bytes, offset);
}

ssize_t read(int fd, void *data, size_t bytes) {
    if (fails("read", fd, "")) return -1;
    if (is_bad(fd, "") && meets_bad_block(fd, lseek64(fd, 0, SEEK_CUR), bytes)) return -1;
    return NEXT(read)(fd, data, bytes);
}

// A write of a part of a block has to read the rest.
ssize_t pwrite64(int fd, const void *data, size_t bytes, off64_t offset) {
    if (meets_bad_block(fd, offset, bytes)) {
        if (offset > bad_block || offset + (off64_t)bytes < bad_block + BLOCK_BYTES) return -1;
        shared->is_block_replaced = 1;
    }
    return NEXT(pwrite64)(fd, data, bytes, offset);
}

int ftruncate64(int fd, off64_t bytes) {
    if (bytes <= bad_block && is_bad(fd, "")) shared->is_block_replaced = 1;
    return NEXT(ftruncate64)(fd, bytes);
}

#define OPEN(call, fd, ...) {                                            \
    va_list rest;                                                        \
    va_start(rest, flags);                                               \
    mode_t mode = __OPEN_NEEDS_MODE(flags) ? va_arg(rest, mode_t) : 0;   \
    va_end(rest);                                                        \
    return fails("open", fd, name) ? -1 : NEXT(call)(__VA_ARGS__, mode); \
}

int open(const char *name, int flags, ...) OPEN(open, AT_FDCWD, name, flags)
int open64(const char *name, int flags, ...) OPEN(open64, AT_FDCWD, name, flags)
int openat(int fd, const char *name, int flags, ...) OPEN(openat, fd, fd, name, flags)
int openat64(int fd, const char *name, int flags, ...) OPEN(openat64, fd, fd, name, flags)

int statx(int fd, const char *name, int flags, unsigned mask, struct statx *found) {
    // After a failure, the standard library probes the call with null pointers, which glibc
    // declares to be impossible.
    const char *volatile given = name;
    return stat_fails(fd, given) ? -1 : syscall(SYS_statx, fd, given, flags, mask, found);
}

int fstat64(int fd, struct stat64 *found) {
    return stat_fails(fd, "") ? -1 : NEXT(fstat64)(fd, found);
}

int fstatat64(int fd, const char *name, struct stat64 *found, int flags) {
    return stat_fails(fd, name) ? -1 : NEXT(fstatat64)(fd, name, found, flags);
}

char *realpath(const char *name, char *resolved) {
    return fails("realpath", AT_FDCWD, name) ? NULL : NEXT(realpath)(name, resolved);
}

DIR *opendir(const char *name) {
    return fails("opendir", AT_FDCWD, name) ? NULL : NEXT(opendir)(name);
}

// The C library fetches many entries at once, so only the first and the last call can fail. The
// last one would lose nothing in these small directories.
struct dirent64 *readdir64(DIR *dir) {
    return telldir(dir) == 0 && fails("list", dirfd(dir), "") ? NULL : NEXT(readdir64)(dir);
}
