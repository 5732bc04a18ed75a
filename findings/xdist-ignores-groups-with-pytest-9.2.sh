#!/bin/sh
# With pytest 9.2, `--dist loadgroup` of pytest-xdist spreads the tests of one xdist_group over all workers, silently.
#
# xdist adds the group to a private attribute of each test, which this pytest no longer reads. Tests that share a costly
# or exclusive resource, such as a cluster, then set it up once per worker, or use it at the same time.
#
# What to do: put such tests into one class, and use `--dist loadscope`.
#
# Seen with pytest 9.2.0 and pytest-xdist 3.8.0. Needs python3 with venv. Exit code 0: still so; 1: the behaviour has changed.
set -eu
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
python3 -m venv env && env/bin/pip install -q --disable-pip-version-check pytest==9.2.0 pytest-xdist==3.8.0 || exit 2

cat > test_group.py <<'END'
import pytest

@pytest.mark.xdist_group("cluster")
@pytest.mark.parametrize("number", range(8))
def test_in_one_group(number, worker_id):
    open(f"{worker_id}.worker", "w").close()
END

env/bin/pytest --version
env/bin/pytest -q -n 2 --dist loadgroup | tail -n 1
workers=$(ls ./*.worker | wc -l)
echo "workers that ran tests of the group: $workers"
if [ "$workers" = 2 ]; then
    echo "still so: the group was split"
else
    echo "changed: the group stayed on one worker"
    exit 1
fi
