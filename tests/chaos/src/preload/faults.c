/* A preloaded library that gives a node a faulty clock and disk, and sends its connections to other nodes through proxies.
 *
 * CHAOS_CONTROL names a directory. Its file `control` is shared with the harness, which changes the faults while the node
 * runs. CHAOS_DATA names the node's data directory; no other file is affected.
 *
 * For a power loss, the bytes that a write replaces are first saved in an undo file, and a flush discards what it covers.
 * undo.rs puts the rest back. */
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <pthread.h>
#include <signal.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

/* In the order of `Field` in preload.rs. */
struct control {
    _Atomic int64_t harness, first_ip, node_port, proxy_port, proxied;
    _Atomic int64_t clock_s, flush_ms, failing_writes, failing_flushes, undoing, lying;
    _Atomic int64_t loads, shifted, delayed, failed, saved;
};

/* An undo file has this header, then records, each followed by its old bytes. A kill cannot leave half a record, because
 * the header is written last. */
struct header { int64_t end, next, durable; };
struct record { int64_t number, offset, length, size; };

#define LOCKS 64

static struct control *control;
static char directory[PATH_MAX], data[PATH_MAX];
static pthread_mutex_t locks[LOCKS] = { [0 ... LOCKS - 1] = PTHREAD_MUTEX_INITIALIZER };
static int (*next_clock_gettime)(clockid_t, struct timespec *);

static void require(int holds, const char *what) {
    if (holds) return;
    fprintf(stderr, "keyward-chaos: the preloaded library cannot %s: %s\n", what, strerror(errno));
    _exit(97); /* LIBRARY_FAILED in preload.rs */
}

__attribute__((constructor)) static void load(void) {
    next_clock_gettime = dlsym(RTLD_NEXT, "clock_gettime");
    if (!getenv("CHAOS_CONTROL") || !getenv("CHAOS_DATA")) return;
    snprintf(directory, sizeof directory, "%s", getenv("CHAOS_CONTROL"));
    snprintf(data, sizeof data, "%s/", getenv("CHAOS_DATA"));
    char path[PATH_MAX + 16];
    snprintf(path, sizeof path, "%s/control", directory);
    int file = open(path, O_RDWR | O_CLOEXEC);
    void *shared = mmap(NULL, sizeof *control, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    require(shared != MAP_FAILED, "map its control file");
    close(file);
    control = shared;
    control->loads++;
    /* No node outlives a harness that is killed. */
    if (getppid() == control->harness) prctl(PR_SET_PDEATHSIG, SIGKILL);
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    int result = next_clock_gettime ? next_clock_gettime(clock, time) : syscall(SYS_clock_gettime, clock, time);
    int64_t shift = control ? control->clock_s : 0;
    if (result == 0 && shift && (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE)) {
        time->tv_sec += shift;
        control->shifted++;
    }
    return result;
}

/* `proxied` has a bit for each node that runs. A connection to another one is refused, as it would be without proxies. */
int connect(int socket, const struct sockaddr *address, socklen_t length) {
    struct sockaddr_in detour;
    if (control && length == sizeof detour && address->sa_family == AF_INET) {
        memcpy(&detour, address, sizeof detour);
        uint64_t node = ntohl(detour.sin_addr.s_addr) - control->first_ip;
        if (ntohs(detour.sin_port) == control->node_port && node < 63 && (control->proxied >> node & 1)) {
            detour.sin_port = htons(control->proxy_port);
            return syscall(SYS_connect, socket, &detour, length);
        }
    }
    return syscall(SYS_connect, socket, address, length);
}

static int describe(int file, struct statx *status) {
    return statx(file, "", AT_EMPTY_PATH, STATX_BASIC_STATS | STATX_BTIME, status) == 0;
}

static int is_data(int file, struct statx *status) {
    if (!control || !describe(file, status) || !S_ISREG(status->stx_mode) || !status->stx_nlink) return 0;
    char link[32], path[PATH_MAX];
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    return readlink(link, path, sizeof path) >= (ssize_t)strlen(data) && !memcmp(path, data, strlen(data));
}

/* The name follows a file through renames. The time of birth tells it from an earlier file with the same inode. */
static int open_undo(const struct statx *status, struct header *header) {
    char path[PATH_MAX + 64];
    long long born = status->stx_mask & STATX_BTIME ? status->stx_btime.tv_sec * 1000000000LL + status->stx_btime.tv_nsec : 0;
    snprintf(path, sizeof path, "%s/%llu-%lld.undo", directory, (unsigned long long)status->stx_ino, born);
    int undo = open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0600);
    require(undo >= 0, "open an undo file");
    if (pread(undo, header, sizeof *header, 0) != sizeof *header) *header = (struct header){ sizeof *header, 0, 0 };
    return undo;
}

static void close_undo(int undo, struct header *header) {
    if (header->durable == header->next) header->end = sizeof *header;
    require(syscall(SYS_pwrite64, undo, header, sizeof *header, 0) == sizeof *header, "write an undo file");
    close(undo);
}

static void save(int file, const struct statx *status, int64_t offset, int64_t length) {
    struct header header;
    int undo = open_undo(status, &header);
    int64_t size = status->stx_size, old = offset >= size ? 0 : size - offset < length ? size - offset : length;
    /* An empty file is new, or was truncated by `open`. */
    if (size == 0) header = (struct header){ sizeof header, header.next, header.next };
    struct record *record = malloc(sizeof *record + old);
    require(record != NULL, "allocate a record");
    *record = (struct record){ header.next++, offset, length, size };
    if (old) {
        /* Closing a second descriptor releases SQLite's locks, so one is opened only if the first cannot read. */
        int flags = fcntl(file, F_GETFL), is_readable = (flags & O_ACCMODE) == O_RDWR && !(flags & O_DIRECT);
        char link[32];
        snprintf(link, sizeof link, "/proc/self/fd/%d", file);
        int source = is_readable ? file : open(link, O_RDONLY | O_CLOEXEC);
        require(pread(source, record + 1, old, offset) == old, "read the bytes that a write replaces");
        if (!is_readable) close(source);
    }
    int64_t bytes = sizeof *record + old;
    require(syscall(SYS_pwrite64, undo, record, bytes, header.end) == bytes, "write an undo file");
    free(record);
    header.end += bytes;
    close_undo(undo, &header);
    control->saved++;
}

/* Makes the system call `call`, which writes `length` bytes at `offset`, or at the file's position if that is -1. */
static long change(int file, int64_t offset, int64_t length, long call, long first, long second) {
    struct statx status;
    if (!is_data(file, &status)) return syscall(call, file, first, second, offset);
    if (control->failing_writes) {
        control->failed++;
        errno = EIO;
        return -1;
    }
    if (!control->undoing) return syscall(call, file, first, second, offset);
    pthread_mutex_t *lock = &locks[status.stx_ino % LOCKS];
    pthread_mutex_lock(lock);
    require(describe(file, &status), "read the size of a file");
    int64_t size = status.stx_size;
    if (call == SYS_ftruncate) save(file, &status, offset, size > offset ? size - offset : 0);
    else if (fcntl(file, F_GETFL) & O_APPEND) save(file, &status, size, length);
    else save(file, &status, offset < 0 ? lseek(file, 0, SEEK_CUR) : offset, length);
    long result = syscall(call, file, first, second, offset);
    pthread_mutex_unlock(lock);
    return result;
}

ssize_t write(int file, const void *bytes, size_t length) {
    return change(file, -1, length, SYS_write, (long)bytes, length);
}

ssize_t writev(int file, const struct iovec *parts, int count) {
    int64_t length = 0;
    for (int part = 0; part < count; part++) length += parts[part].iov_len;
    return change(file, -1, length, SYS_writev, (long)parts, count);
}

ssize_t pwrite(int file, const void *bytes, size_t length, off_t offset) {
    return change(file, offset, length, SYS_pwrite64, (long)bytes, length);
}

ssize_t pwrite64(int file, const void *bytes, size_t length, off64_t offset) { return pwrite(file, bytes, length, offset); }

int ftruncate(int file, off_t size) { return change(file, size, 0, SYS_ftruncate, size, 0); }

int ftruncate64(int file, off64_t size) { return ftruncate(file, size); }

/* Marks the records before `durable` as flushed, and returns the number of the next record. */
static int64_t mark(const struct statx *status, int64_t durable) {
    struct header header;
    pthread_mutex_t *lock = &locks[status->stx_ino % LOCKS];
    pthread_mutex_lock(lock);
    int undo = open_undo(status, &header);
    if (durable > header.durable) header.durable = durable;
    close_undo(undo, &header);
    pthread_mutex_unlock(lock);
    return header.next;
}

static int flush(int file, long call) {
    struct statx status;
    if (!is_data(file, &status)) return syscall(call, file);
    if (control->failing_flushes) {
        control->failed++;
        errno = EIO;
        return -1;
    }
    /* A flush covers only the writes before its start. */
    int64_t covered = control->undoing && !control->lying ? mark(&status, 0) : 0;
    if (control->flush_ms) control->delayed++;
    for (int64_t waited_ms = 0; waited_ms < control->flush_ms; waited_ms += 10) usleep(10000);
    int result = syscall(call, file);
    if (result == 0 && covered) mark(&status, covered);
    return result;
}

int fsync(int file) { return flush(file, SYS_fsync); }

int fdatasync(int file) { return flush(file, SYS_fdatasync); }
