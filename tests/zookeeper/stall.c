/* For LD_PRELOAD: fsync and fdatasync wait while the file that STALL_FILE names exists. */
#define _GNU_SOURCE
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

static int sync_later(long call, int descriptor) {
    const char *file = getenv("STALL_FILE");
    while (file && access(file, F_OK) == 0) usleep(10000);
    return syscall(call, descriptor);
}

int fsync(int descriptor) { return sync_later(SYS_fsync, descriptor); }

int fdatasync(int descriptor) { return sync_later(SYS_fdatasync, descriptor); }
