/* Preloaded into a peer: while the file SYNC_GATE exists, each sync of Kubo's blocks waits.
 * The peer's other syncs go on. So do those of Kubo, because Go does not call the C library for them. */
#define _GNU_SOURCE
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

constexpr useconds_t PAUSE_US = 10'000;

static void wait_at_gate() {
    const char *gate = getenv("SYNC_GATE");
    while (gate && access(gate, F_OK) == 0) usleep(PAUSE_US);
}

static bool is_of_blocks(int fd) {
    char link[32], path[PATH_MAX] = "";
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    return readlink(link, path, sizeof path - 1) > 0 && strstr(path, "/kubo/repo/blocks");
}

int syncfs(int fd) {
    wait_at_gate();
    return syscall(SYS_syncfs, fd);
}

int fsync(int fd) {
    if (is_of_blocks(fd)) wait_at_gate();
    return syscall(SYS_fsync, fd);
}

int fdatasync(int fd) {
    if (is_of_blocks(fd)) wait_at_gate();
    return syscall(SYS_fdatasync, fd);
}
