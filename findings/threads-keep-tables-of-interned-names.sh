#!/bin/sh
# A Python process grows by up to 2 MiB with each thread that has made and dropped many paths.
#
# pathlib interns every name. CPython (3.11.14 here) replaces its table of interned strings after some thousand
# insertions, even if the strings are gone. glibc allocates the new table in the arena of the thread that needs it, and
# that arena keeps the memory after the next replacement. So a daemon grows in steps, for hours, and tracemalloc shows
# nothing. The limit is two tables per arena, and glibc has up to eight arenas per core.
#
# What to do: set MALLOC_ARENA_MAX=1, or call mallopt before the first thread. With the GIL, more arenas gain little.
#
# Needs glibc, and micromamba or a Python in $PYTHON. Exit code 0: still so; 1: the behaviour has changed.
set -eu
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
[ -n "${PYTHON:-}" ] || micromamba create -q -y -p "$dir/env" -c conda-forge python=3.11.14 || exit 2

cat > "$dir/paths.py" << 'END'
import pathlib, re, sys
from concurrent.futures import ThreadPoolExecutor

def read_kib():
    return int(re.search(r"RssAnon:\s+(\d+)", open("/proc/self/status").read())[1])

def make_paths():
    for number in range(60_000):
        pathlib.PurePath(f"/proc/{number}")
    names.append(bytes(10_000))  # any allocation behind the table keeps the arena from shrinking

names = [sys.intern(f"name{number}") for number in range(10_000)]  # as a program of some size has
threads = [ThreadPoolExecutor(1) for _ in range(9)]
threads[0].submit(make_paths).result()
before_kib = read_kib()
for thread in threads[1:]:
    thread.submit(make_paths).result()
print(read_kib() - before_kib)
END
usual=$("${PYTHON:-$dir/env/bin/python}" "$dir/paths.py")
single=$(MALLOC_ARENA_MAX=1 "${PYTHON:-$dir/env/bin/python}" "$dir/paths.py")
echo "growth with eight further threads: $usual KiB; with one arena: $single KiB"
[ "$usual" -gt 4000 ] && [ "$single" -lt 2000 ] || { echo changed; exit 1; }
echo "still so"
