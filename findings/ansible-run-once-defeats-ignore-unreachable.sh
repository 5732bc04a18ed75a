#!/bin/sh
# A task with run_once and ignore_unreachable ends the play for all hosts if the host to which it is delegated is unreachable.
#
# Ansible prints "...ignoring", and its recap counts no host as failed or unreachable. But it skips all later tasks.
# Playbooks for clusters often ask the other members once, and expect that one of them may be down. With a member down,
# such a playbook stops there, and only its exit code shows that. Seen in ansible-core 2.14.18 and 2.19.15.
#
# What to do: leave out run_once. Let each host ask, or select one host with `when`.
#
# Needs Python 3.11 or later, pip and ssh. Exit code 0: still so; 1: the behaviour has changed.
set -eu
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
python3 -m venv venv
venv/bin/pip install -q --disable-pip-version-check --no-compile ansible-core==2.19.15

cat > inventory.ini <<'END'
up ansible_connection=local
down ansible_host=127.0.0.1 ansible_port=1
END

run() { # with run_once set to $1
    cat > play.yml <<END
- hosts: up
  gather_facts: false
  tasks:
    - raw: "true"
      delegate_to: down
      ignore_unreachable: true
      run_once: $1
    - debug: {msg: deployed}
END
    code=0
    ANSIBLE_HOME=$dir LC_ALL=C.UTF-8 venv/bin/ansible-playbook -i inventory.ini play.yml < /dev/null > output 2>&1 || code=$?
    grep -q '"msg": "deployed"' output && echo "the next task runs, exit code $code" || echo "the next task is skipped, exit code $code"
}

without=$(run false)
with=$(run true)
echo "without run_once: $without"
echo "with run_once:    $with"
if [ "$without" = "the next task runs, exit code 0" ] && [ "$with" = "the next task is skipped, exit code 2" ]; then
    echo "still so: the play ends, although the unreachable host is ignored"
else
    echo "changed: run_once no longer ends the play"
    exit 1
fi
