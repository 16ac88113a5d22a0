// Preloaded into a member: delays each sync by the milliseconds in the file that SLOW_FSYNC_FILE names,
// and blocks it while the file that HUNG_FSYNC_FILE names exists.

#define _GNU_SOURCE
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#define HANG_POLL_MICROS 20000

static void delay(void) {
    const char *hung = getenv("HUNG_FSYNC_FILE");
    while (hung && access(hung, F_OK) == 0) usleep(HANG_POLL_MICROS);

    const char *path = getenv("SLOW_FSYNC_FILE");
    FILE *file = path ? fopen(path, "re") : NULL;
    if (!file) return;

    long ms = 0;
    int is_slow = fscanf(file, "%ld", &ms) == 1 && ms > 0;
    fclose(file);

    struct timespec left = {ms / 1000, ms % 1000 * 1000000};
    while (is_slow && nanosleep(&left, &left) == -1 && errno == EINTR) {}
}

int fsync(int fd) {
    delay();
    return syscall(SYS_fsync, fd);
}

int fdatasync(int fd) {
    delay();
    return syscall(SYS_fdatasync, fd);
}
