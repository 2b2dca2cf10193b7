// A FUSE file system with one file in memory, `disk`, whose replies are as late as a slow disk's.
// It has one thread, which sleeps until the next request or reply, and ends when it is unmounted.
//
// Reads and writes overlap. A flush blocks the disk, because the loop device above this file sends
// nothing else while it waits for one.
#define _GNU_SOURCE
#include <err.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/fuse.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/mount.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

typedef int64_t nanos;

static const uint64_t DISK_BYTES = 3ULL << 30;
static const nanos MICROSECOND = 1000;
static const nanos SECOND = 1000000000;
// The idle time that a limit saves up for a burst.
static const nanos BURST = 10000000;

enum {
    BLOCK_BYTES = 4096,
    // A larger request counts as several operations.
    OPERATION_BYTES = 256 << 10,
    WRITE_BYTES_MAX = 1 << 20,
    PENDING_MAX = 4096,
    DISK_NODE = FUSE_ROOT_ID + 1,
    CACHE_SECONDS = 1000000,
};

static struct {
    nanos flush_time;
    nanos io_time;
    int64_t iops;
    int64_t mbps;
} profile;

// A request that waits for its reply.
struct request {
    nanos due;
    uint64_t unique;
    uint32_t opcode;
    uint64_t offset;
    uint32_t bytes;
};

// Sorted, with the next reply last.
static struct request pending[PENDING_MAX];
static int pending_count;
static int fuse;
static char *disk;

static nanos max(nanos a, nanos b) {
    return a > b ? a : b;
}

static nanos now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec * SECOND + time.tv_nsec;
}

static void reply(uint64_t unique, int error, void *data, size_t bytes) {
    struct fuse_out_header head = {.len = sizeof head + bytes, .error = -error, .unique = unique};
    struct iovec parts[] = {{&head, sizeof head}, {data, bytes}};
    if (writev(fuse, parts, 2) < 0 && errno == ENODEV)
        exit(0);
}

static void finish(struct request request) {
    if (request.opcode == FUSE_WRITE) {
        struct fuse_write_out out = {.size = request.bytes};
        reply(request.unique, 0, &out, sizeof out);
    } else {
        reply(request.unique, 0, disk + request.offset, request.bytes);
    }
}

static void schedule(struct request request) {
    // The loop device's queue is far shorter.
    if (pending_count == PENDING_MAX)
        abort();
    int at = pending_count++;
    for (; at > 0 && pending[at - 1].due <= request.due; at--)
        pending[at] = pending[at - 1];
    pending[at] = request;
}

// Charges a read or write to both limits, which are token buckets. Returns when it completes.
static nanos admit(int64_t bytes) {
    static nanos iops_clock;
    static nanos mbps_clock;
    nanos time = now();
    int64_t operations = (bytes + OPERATION_BYTES - 1) / OPERATION_BYTES;
    if (profile.iops > 0)
        iops_clock = max(iops_clock, time - BURST) + operations * SECOND / profile.iops;
    if (profile.mbps > 0)
        mbps_clock = max(mbps_clock, time - BURST) + bytes * MICROSECOND / profile.mbps;
    return max(time, max(iops_clock, mbps_clock)) + profile.io_time;
}

// `data` is null for a read.
static void transfer(struct fuse_in_header *in, uint64_t offset, uint32_t bytes, void *data) {
    if (offset > DISK_BYTES || bytes > DISK_BYTES - offset) {
        reply(in->unique, EIO, NULL, 0);
        return;
    }
    schedule((struct request){admit(bytes), in->unique, in->opcode, offset, bytes});
    if (data != NULL)
        memcpy(disk + offset, data, bytes);
}

static struct fuse_attr attributes(uint64_t node) {
    return (struct fuse_attr){
        .ino = node,
        .size = node == DISK_NODE ? DISK_BYTES : 0,
        .mode = node == DISK_NODE ? S_IFREG | 0600 : S_IFDIR | 0700,
        .nlink = 1,
        .blksize = BLOCK_BYTES,
    };
}

static void handle(struct fuse_in_header *in) {
    void *body = in + 1;
    switch (in->opcode) {
    case FUSE_INIT: {
        struct fuse_init_out out = {
            .major = 7,
            .minor = 31,
            .flags = FUSE_ASYNC_READ | FUSE_BIG_WRITES | FUSE_ASYNC_DIO | FUSE_MAX_PAGES,
            .max_background = 1024,
            .congestion_threshold = 1024,
            .max_write = WRITE_BYTES_MAX,
            .max_pages = WRITE_BYTES_MAX / getpagesize(),
        };
        reply(in->unique, 0, &out, sizeof out);
        break;
    }
    case FUSE_LOOKUP: {
        struct fuse_entry_out out = {
            .nodeid = DISK_NODE,
            .entry_valid = CACHE_SECONDS,
            .attr_valid = CACHE_SECONDS,
            .attr = attributes(DISK_NODE),
        };
        if (strcmp(body, "disk") == 0)
            reply(in->unique, 0, &out, sizeof out);
        else
            reply(in->unique, ENOENT, NULL, 0);
        break;
    }
    case FUSE_GETATTR:
    case FUSE_SETATTR: {
        struct fuse_attr_out out = {.attr_valid = CACHE_SECONDS, .attr = attributes(in->nodeid)};
        reply(in->unique, 0, &out, sizeof out);
        break;
    }
    case FUSE_OPEN: {
        struct fuse_open_out out = {.open_flags = FOPEN_DIRECT_IO};
        reply(in->unique, 0, &out, sizeof out);
        break;
    }
    case FUSE_READ: {
        struct fuse_read_in *range = body;
        transfer(in, range->offset, range->size, NULL);
        break;
    }
    case FUSE_WRITE: {
        struct fuse_write_in *range = body;
        transfer(in, range->offset, range->size, range + 1);
        break;
    }
    case FUSE_FSYNC:
        schedule((struct request){now() + profile.flush_time, in->unique, in->opcode, 0, 0});
        break;
    case FUSE_RELEASE:
    case FUSE_DESTROY:
        reply(in->unique, 0, NULL, 0);
        break;
    case FUSE_FORGET:
    case FUSE_BATCH_FORGET:
    case FUSE_INTERRUPT:
        break;
    default:
        reply(in->unique, ENOSYS, NULL, 0);
    }
}

// Sends the replies as they become due, until a request arrives or none is left.
static void reply_until_request(void) {
    while (pending_count > 0) {
        nanos wait = pending[pending_count - 1].due - now();
        struct timespec timeout = {.tv_sec = wait / SECOND, .tv_nsec = wait % SECOND};
        struct pollfd requests = {.fd = fuse, .events = POLLIN};
        if (wait <= 0)
            finish(pending[--pending_count]);
        else if (ppoll(&requests, 1, &timeout, NULL) > 0)
            return;
    }
}

static void serve(void) {
    static _Alignas(BLOCK_BYTES) char buffer[WRITE_BYTES_MAX + 2 * BLOCK_BYTES];
    for (;;) {
        reply_until_request();
        if (read(fuse, buffer, sizeof buffer) > 0)
            handle((void *)buffer);
        else if (errno != EINTR && errno != ENOENT && errno != EAGAIN)
            return;
    }
}

static void mount_at(const char *dir) {
    fuse = open("/dev/fuse", O_RDWR);
    if (fuse < 0)
        err(1, "/dev/fuse");
    char options[64];
    snprintf(options, sizeof options, "fd=%d,rootmode=40000,user_id=0,group_id=0", fuse);
    if (mount("slow-disk", dir, "fuse", MS_NOSUID | MS_NODEV, options) < 0)
        err(1, "cannot mount %s", dir);
}

int main(int argc, char **argv) {
    if (argc != 6)
        errx(2, "usage: server DIR FLUSH_MICROS IO_MICROS IOPS MBPS");
    profile.flush_time = atoll(argv[2]) * MICROSECOND;
    profile.io_time = atoll(argv[3]) * MICROSECOND;
    profile.iops = atoll(argv[4]);
    profile.mbps = atoll(argv[5]);

    disk = mmap(NULL, DISK_BYTES, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    if (disk == MAP_FAILED)
        err(1, "cannot allocate the disk's memory");
    mount_at(argv[1]);
    // A daemon outlives Ctrl-C, so that the file system above it can still be unmounted.
    if (daemon(0, 0) < 0)
        err(1, "cannot start the server");

    // A disk has no page faults, keeps its time, and waits for neither memory nor a CPU. The
    // imitation also works, less exactly, if the system refuses any of this.
    madvise(disk, DISK_BYTES, MADV_HUGEPAGE);
    for (uint64_t offset = 0; offset < DISK_BYTES; offset += BLOCK_BYTES)
        disk[offset] = 0;
    prctl(PR_SET_TIMERSLACK, 1);
    prctl(PR_SET_IO_FLUSHER, 1, 0, 0, 0);
    setpriority(PRIO_PROCESS, 0, -15);
    serve();
    return 0;
}
