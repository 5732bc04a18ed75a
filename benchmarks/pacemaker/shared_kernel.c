/* Preloaded into sbd and corosync on test machines, which share the kernel of this computer. */
#define _GNU_SOURCE
#include <stddef.h>
#include <sys/syscall.h>
#include <unistd.h>

/* corosync exits if it cannot raise its limit of locked memory, as in a container. Root can lock memory anyway. */
int setrlimit(int resource, const void *limit) {
    syscall(SYS_prlimit64, 0, resource, limit, NULL);
    return 0;
}

/* Before a reset, sbd would wait for all disks of the real machine. */
void sync(void) {}
