#!/bin/sh
# After its first test, Hypothesis makes timeouts by signal unreliable for the rest of the process.
#
# Hypothesis (6.170.15 here) adds a function to gc.callbacks, and never removes it. A signal that arrives during a garbage
# collection is handled in that function, and Python only prints an exception from there. So the TimeoutError of a
# handler never reaches the code that it should interrupt. Code that allocates much lost 39 of 40 timeouts here.
#
# What to do: let the timer repeat, with the third argument of signal.setitimer.
#
# Exit code 0: still so; 1: the behaviour has changed.
set -eu
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
python3 -m venv "$dir" && "$dir/bin/pip" install -q --disable-pip-version-check hypothesis==6.170.15 || exit 2
cd "$dir"

"$dir/bin/python" - << 'END'
import signal, sys
from hypothesis import given, strategies

TRIES = 40
discarded = []
sys.unraisablehook = lambda _: discarded.append(None)


def abort(*_):
    raise TimeoutError


def count_lost_timeouts():
    discarded.clear()
    for _ in range(TRIES):
        kept, before = [], len(discarded)
        try:
            signal.setitimer(signal.ITIMER_VIRTUAL, 0.02)
            while len(discarded) == before:
                kept.append([{0: []}])
        except TimeoutError:
            pass
    return len(discarded)


@given(strategies.integers())
def test(number):
    pass


signal.signal(signal.SIGVTALRM, abort)
before = count_lost_timeouts()
test()
after = count_lost_timeouts()
text = f"of {TRIES} timeouts, {before} were lost before a test of Hypothesis, and {after} after it"
if before or not after:
    sys.exit(f"changed: {text}")
print(f"still so: {text}")
END
