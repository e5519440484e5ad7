/* Preloaded into a peer: shifts its wall clock by the nanoseconds at the start of the file
 * CHAOS_CLOCK, read at each call. The monotonic clock stays as it is.
 * The second number in that file delays each fsync and fdatasync. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

constexpr int64_t SECOND = 1'000'000'000;

static volatile int64_t *offset;
static int (*real_clock_gettime)(clockid_t, struct timespec *);

[[gnu::constructor]] static void open_offset() {
    real_clock_gettime = dlsym(RTLD_NEXT, "clock_gettime");
    const char *path = getenv("CHAOS_CLOCK");
    int fd = path ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    if (fd < 0) return;
    void *page = mmap(nullptr, 2 * sizeof *offset, PROT_READ, MAP_SHARED, fd, 0);
    close(fd);
    if (page != MAP_FAILED) offset = page;
}

int clock_gettime(clockid_t which, struct timespec *now) {
    if (!real_clock_gettime) real_clock_gettime = dlsym(RTLD_NEXT, "clock_gettime");
    int failed = real_clock_gettime(which, now);
    if (failed || !offset || (which != CLOCK_REALTIME && which != CLOCK_REALTIME_COARSE)) return failed;
    int64_t ns = (int64_t)now->tv_sec * SECOND + now->tv_nsec + *offset;
    now->tv_sec = ns / SECOND;
    now->tv_nsec = ns % SECOND;
    return 0;
}

/* Reads the delay again and again, so that a hanging sync ends with its fault. */
static int sync_late(long call, int fd) {
    const struct timespec step = {0, SECOND / 50};
    for (int64_t waited = 0; offset && waited < offset[1]; waited += step.tv_nsec) nanosleep(&step, nullptr);
    return syscall(call, fd);
}

int fsync(int fd) { return sync_late(SYS_fsync, fd); }

int fdatasync(int fd) { return sync_late(SYS_fdatasync, fd); }

int gettimeofday(struct timeval *restrict now, void *restrict) {
    struct timespec precise;
    int failed = clock_gettime(CLOCK_REALTIME, &precise);
    if (failed) return failed;
    now->tv_sec = precise.tv_sec;
    now->tv_usec = precise.tv_nsec / 1000;
    return 0;
}

time_t time(time_t *where) {
    struct timespec now;
    if (clock_gettime(CLOCK_REALTIME, &now)) return (time_t)-1;
    if (where) *where = now.tv_sec;
    return now.tv_sec;
}
