/* A library that nodes load before their C library, so that a test can make their disk hang.
 *
 * While the file CONTROL_DIR/PID exists, the syncs of that process wait. A sync that waits writes a word into the file.
 * CONTROL_DIR/PID.reads does the same for reads, and CONTROL_DIR/PID.chunks only for the syncs of chunk files.
 */
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

static void wait_while_stalled(const char *suffix) {
    char path[4096];
    snprintf(path, sizeof path, "%s/%d%s", CONTROL_DIR, getpid(), suffix);
    int file = open(path, O_WRONLY | O_CLOEXEC);
    if (file < 0) return;
    dprintf(file, "waiting");
    close(file);
    while (access(path, F_OK) == 0) usleep(10000);
}

int fsync(int file) {
    wait_while_stalled("");
    return syscall(SYS_fsync, file);
}

int fdatasync(int file) {
    char link[64], path[4096] = "";
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    if (readlink(link, path, sizeof path - 1) > 0 && strstr(path, "/chunks/")) wait_while_stalled(".chunks");
    wait_while_stalled("");
    return syscall(SYS_fdatasync, file);
}

ssize_t pread64(int file, void *bytes, size_t count, off64_t offset) {
    wait_while_stalled(".reads");
    return syscall(SYS_pread64, file, bytes, count, offset);
}
