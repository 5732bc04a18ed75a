/* Preloaded into sbd and corosync: /dev/watchdog becomes the emulated watchdog that hacore's nodes have, too.
 * hacore_lab/local/emulated_watchdog.py describes the messages. A time in the future counts as the time of arrival. */
#define _GNU_SOURCE
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <sys/un.h>
#include <unistd.h>

#define AT_FDCWD -100 /* without fcntl.h, which declares open differently */

static int watchdog = -1;

int open(const char *path, int flags, int mode) {
    if (strcmp(path, "/dev/watchdog"))
        return syscall(SYS_openat, AT_FDCWD, path, flags, mode);
    struct sockaddr_un hardware = {AF_UNIX, "/mnt/watchdog.sock"};
    watchdog = socket(AF_UNIX, SOCK_STREAM, 0);
    if (connect(watchdog, (struct sockaddr *)&hardware, sizeof hardware))
        return -1;
    dprintf(watchdog, "{\"do\": \"open\", \"timeout_s\": %d, \"t\": 1e12}\n", TIMEOUT_S);
    return watchdog;
}

int open64(const char *path, int flags, int mode) __attribute__((alias("open")));

ssize_t write(int file, const void *data, size_t size) {
    if (file != watchdog)
        return syscall(SYS_write, file, data, size);
    return dprintf(file, "{\"do\": \"feed\", \"t\": 1e12}\n") < 0 ? -1 : (ssize_t)size;
}

/* A child of sbd closes the watchdog, and then uses its number for another file. */
int close(int file) {
    if (file == watchdog)
        watchdog = -1;
    return syscall(SYS_close, file);
}

int ioctl(int file, unsigned long request, void *argument) {
    return file == watchdog ? 0 : syscall(SYS_ioctl, file, request, argument);
}

/* corosync exits if it cannot raise its limit of locked memory, as in a container. Root can lock memory anyway. */
int setrlimit(int resource, const void *limit) {
    syscall(SYS_prlimit64, 0, resource, limit, NULL);
    return 0;
}

/* Before a reset, sbd would wait for all disks of the real machine. */
void sync(void) {}
