// A model of a cloud volume, for a loop device to sit on.
//
// It mounts DIR with FUSE and serves DIR/disk from memory. An operation has at most 256 KiB, takes
// LATENCY_US, and waits for its share of IOPS and BYTES_PER_S, with 100 ms of burst. Like such a
// volume it has no volatile cache, so a flush costs nothing.
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <linux/fuse.h>
#include <poll.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/mount.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

enum { OP_BYTES_MAX = 256 << 10, PENDING_MAX = 1 << 14, DISK_NODE = 2, BURST_NS = 100000000 };

static int64_t latency_us, iops, bytes_per_s;

static struct pending {
    int64_t due;
    uint64_t unique, offset;
    uint32_t size;
    bool is_write;
} pending[PENDING_MAX];

static unsigned head, tail;
static int fuse;
static char *disk;
static uint64_t disk_bytes;

static int64_t now(void) {
    struct timespec t;
    clock_gettime(CLOCK_MONOTONIC, &t);
    return t.tv_sec * 1000000000LL + t.tv_nsec;
}

static int64_t max(int64_t a, int64_t b) { return a > b ? a : b; }

static void reply(uint64_t unique, int error, const void *body, size_t bytes) {
    struct fuse_out_header header = {sizeof header + bytes, -error, unique};
    struct iovec parts[] = {{&header, sizeof header}, {(void *)body, bytes}};
    if (writev(fuse, parts, 2) < 0 && errno != ENOENT) perror("reply");
}

static struct fuse_attr attributes(uint64_t node) {
    if (node != DISK_NODE) return (struct fuse_attr){.ino = node, .mode = S_IFDIR | 0700, .nlink = 2};
    return (struct fuse_attr){.ino = node, .mode = S_IFREG | 0600, .nlink = 1, .size = disk_bytes};
}

static void enqueue(uint64_t unique, uint64_t offset, uint32_t size, bool is_write) {
    static int64_t ops_free, bytes_free;
    int64_t at = now();
    ops_free = max(ops_free, at - BURST_NS) + 1000000000 / iops;
    bytes_free = max(bytes_free, at - BURST_NS) + size * 1000000000LL / bytes_per_s;
    int64_t due = max(at, max(ops_free, bytes_free)) + latency_us * 1000;
    pending[tail++ % PENDING_MAX] = (struct pending){due, unique, offset, size, is_write};
}

static void finish(struct pending *op) {
    if (op->is_write) {
        reply(op->unique, 0, &(struct fuse_write_out){.size = op->size}, sizeof(struct fuse_write_out));
    } else {
        reply(op->unique, 0, disk + op->offset, op->size);
    }
}

static void serve(struct fuse_in_header *in) {
    struct fuse_read_in *read = (void *)(in + 1);
    struct fuse_write_in *write = (void *)(in + 1);
    switch (in->opcode) {
    case FUSE_INIT: {
        struct fuse_init_out out = {
            .major = 7, .minor = 31, .max_background = 1024, .congestion_threshold = 1024,
            .max_write = OP_BYTES_MAX, .max_pages = OP_BYTES_MAX / 4096,
            .flags = FUSE_ASYNC_READ | FUSE_ASYNC_DIO | FUSE_BIG_WRITES | FUSE_MAX_PAGES};
        return reply(in->unique, 0, &out, sizeof out);
    }
    case FUSE_LOOKUP: {
        struct fuse_entry_out out = {
            .nodeid = DISK_NODE, .entry_valid = 86400, .attr_valid = 86400, .attr = attributes(DISK_NODE)};
        return reply(in->unique, 0, &out, sizeof out);
    }
    case FUSE_GETATTR:
    case FUSE_SETATTR: {
        struct fuse_attr_out out = {.attr_valid = 86400, .attr = attributes(in->nodeid)};
        return reply(in->unique, 0, &out, sizeof out);
    }
    case FUSE_OPEN:
        return reply(in->unique, 0, &(struct fuse_open_out){0}, sizeof(struct fuse_open_out));
    case FUSE_READ:
        return enqueue(in->unique, read->offset, read->size, false);
    case FUSE_WRITE:
        memcpy(disk + write->offset, write + 1, write->size);
        return enqueue(in->unique, write->offset, write->size, true);
    case FUSE_FORGET:
    case FUSE_BATCH_FORGET:
    case FUSE_INTERRUPT:
        return;
    default:
        return reply(in->unique, ENOSYS, nullptr, 0);
    }
}

int main(int argc, char **argv) {
    if (argc != 6) return fputs("usage: volume DIR GIB LATENCY_US IOPS BYTES_PER_S\n", stderr), 2;
    disk_bytes = (uint64_t)atoi(argv[2]) << 30;
    latency_us = atoll(argv[3]), iops = max(1, atoll(argv[4])), bytes_per_s = max(1, atoll(argv[5]));
    disk = mmap(0, disk_bytes, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);
    fuse = open("/dev/fuse", O_RDWR | O_NONBLOCK);
    char options[99];
    snprintf(options, sizeof options, "fd=%d,rootmode=40000,user_id=0,group_id=0", fuse);
    if (disk == MAP_FAILED || mount("volume", argv[1], "fuse", 0, options))
        return perror("set-up"), 1;
    madvise(disk, disk_bytes, MADV_HUGEPAGE);
    prctl(PR_SET_TIMERSLACK, 1000);
    static _Alignas(8) char request[OP_BYTES_MAX + 8192];
    for (;;) {
        while (head != tail && pending[head % PENDING_MAX].due <= now()) finish(&pending[head++ % PENDING_MAX]);
        if (read(fuse, request, sizeof request) > 0) {
            serve((void *)request);
        } else if (errno == ENODEV) {
            return 0;
        } else {
            int64_t wait = head == tail ? 1000000000 : max(0, pending[head % PENDING_MAX].due - now());
            ppoll(&(struct pollfd){fuse, POLLIN, 0}, 1, &(struct timespec){wait / 1000000000, wait % 1000000000}, 0);
        }
    }
}
