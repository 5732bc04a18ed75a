#!/bin/sh
# conda-forge's Python lacks Linux functions that its documentation lists, even on a kernel and a libc that have them.
#
# Its builds of 3.12 to 3.14 (3.14.8 here) have no os.pidfd_open. os.posix_spawn accepts the option setsid, but raises
# NotImplementedError, so neither a type checker nor hasattr reveals that gap. CPython selects both when it is compiled.
#
# What to do: make the system call through ctypes, and let subprocess start the session.
#
# Needs micromamba, or such a build in $PYTHON. Exit code 0: still so; 1: the behaviour has changed.
set -eu
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
[ -n "${PYTHON:-}" ] || micromamba create -q -y -p "$dir/env" -c conda-forge python=3.14.8 || exit 2

"${PYTHON:-$dir/env/bin/python}" - << 'END'
import os, sys

try:
    os.posix_spawn("/bin/true", ["true"], {}, setsid=True)
except NotImplementedError as error:
    print(f"still so: {error}; has pidfd_open: {hasattr(os, 'pidfd_open')}")
else:
    sys.exit("changed: posix_spawn can start a session")
END
