/* A preloaded library that makes fdatasync do nothing for the segments of the log. */

#include <stdio.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

int fdatasync(int descriptor) {
    char link[64];
    char path[4096] = {0};
    snprintf(link, sizeof link, "/proc/self/fd/%d", descriptor);
    if (readlink(link, path, sizeof path - 1) > 0 && strstr(path, "/wal/segment-")) {
        return 0;
    }
    return (int)syscall(SYS_fdatasync, descriptor);
}
