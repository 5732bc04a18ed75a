"""Set the clocks of a single node, with a preloaded library.

The kernel has one wall clock for all processes. So the library adds an offset to the times that a node's daemons read.
It does not affect etcd, which calls the kernel directly.
"""

from __future__ import annotations

import struct
from collections.abc import Sequence
from pathlib import Path

from tests.support.needs import needs
from tests.support.processes import compile_library

needs_compiler = needs("cc")

SOURCE = r"""
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <semaphore.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

/* Of the wall clock, and of CLOCK_BOOTTIME. Other libraries may read a clock before begin() has run. */
static const long *offsets_s = MAP_FAILED;

__attribute__((constructor)) static void begin(void) {
    int file = open(getenv("NODE_CLOCKS"), O_RDONLY | O_CLOEXEC);
    offsets_s = mmap(NULL, 2 * sizeof(long), PROT_READ, MAP_SHARED, file, 0);
    close(file);
}

int clock_gettime(clockid_t clock, struct timespec *now) {
    int failed = syscall(SYS_clock_gettime, clock, now);
    if (!failed && offsets_s != MAP_FAILED)
        now->tv_sec += clock == CLOCK_REALTIME ? offsets_s[0] : clock == CLOCK_BOOTTIME ? offsets_s[1] : 0;
    return failed;
}

int gettimeofday(struct timeval *restrict now, void *restrict zone) {
    struct timespec it;
    clock_gettime(CLOCK_REALTIME, &it);
    now->tv_sec = it.tv_sec;
    now->tv_usec = it.tv_nsec / 1000;
    return 0;
}

/* The kernel has no offset. A Python without sem_clockwait names the end of a wait by the wall clock. */
int sem_timedwait(sem_t *restrict semaphore, const struct timespec *restrict end) {
    int (*wait)(sem_t *, const struct timespec *) = dlsym(RTLD_NEXT, "sem_timedwait");
    struct timespec real_end = {end->tv_sec - offsets_s[0], end->tv_nsec};
    return wait(semaphore, &real_end);
}

time_t time(time_t *now) {
    struct timespec it;
    clock_gettime(CLOCK_REALTIME, &it);
    return now ? *now = it.tv_sec : it.tv_sec;
}
"""


class NodeClocks:
    """The clocks of all nodes, which are correct until they are set."""

    def __init__(self, directory: Path, nodes: Sequence[str]) -> None:
        self._library = directory / "clocks.so"
        self._paths = {node: directory / f"{node}.clocks" for node in nodes}
        compile_library("-O1", "-x", "c", "-", "-o", self._library, input=SOURCE, text=True)
        for path in self._paths.values():
            path.write_bytes(bytes(16))

    def set(self, node: str, wall_s: int = 0, boottime_s: int = 0) -> None:
        """Set the offset of a node's wall clock, or of its CLOCK_BOOTTIME."""
        with self._paths[node].open("r+b") as file:
            file.write(struct.pack("ll", wall_s, boottime_s))

    def make_environment(self, node: str) -> dict[str, Path]:
        """Return the variables of a process that uses these clocks."""
        return {"LD_PRELOAD": self._library, "NODE_CLOCKS": self._paths[node]}
