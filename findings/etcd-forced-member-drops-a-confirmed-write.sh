#!/bin/sh
# With --force-new-cluster, an etcd member drops a write that it has confirmed.
#
# Two members of etcd 3.7.4 confirm a write, so both have it in their logs. They are killed, and one is started with
# --force-new-cluster. The write is gone, because the mark that it was committed had not reached the disk. It is kept if
# a second write has followed it, even one that changes nothing.
#
# What to do: rely on a write only after another one was confirmed in the same Raft term.
#
# Needs go and python3; the build takes minutes. ETCD=PROGRAM tries another one. Exit code 0: still so; 1: changed.
set -eu
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
if [ -z "${ETCD:-}" ]; then
    go mod init etcd 2> /dev/null
    go mod edit -require go.etcd.io/etcd/server/v3@v3.7.4
    echo 'package main; import ("os"; "go.etcd.io/etcd/server/v3/etcdmain"); func main() { etcdmain.Main(os.Args) }' > main.go
    CGO_ENABLED=0 go build -mod=mod -trimpath -o etcd . || exit 2
    export ETCD=./etcd
fi
"$ETCD" --version | head -n 1

python3 - << 'END'
import atexit, json, os, socket, subprocess, sys, tempfile, time, urllib.request

def free_url():
    with socket.create_server(("127.0.0.1", 0)) as probe:
        return f"http://127.0.0.1:{probe.getsockname()[1]}"

def is_kept(has_second_write):
    home, clients, peers = tempfile.mkdtemp(dir="."), *({name: free_url() for name in "ab"} for _ in range(2))

    def start(name, *more):
        options = f"--name {name} --data-dir {home}/{name} --initial-cluster a={peers['a']},b={peers['b']}"
        options += f" --listen-client-urls {clients[name]} --advertise-client-urls {clients[name]}"
        options += f" --listen-peer-urls {peers[name]} --initial-advertise-peer-urls {peers[name]}"
        options += " --backend-batch-interval 10s"
        process = subprocess.Popen([os.environ["ETCD"], *options.split(), *more], stderr=subprocess.DEVNULL)
        atexit.register(process.kill)
        return process

    def call(path, **fields):
        for _ in range(600):
            try:
                return json.load(urllib.request.urlopen(f"{clients['a']}/v3/kv/{path}", json.dumps(fields).encode(), 30))
            except OSError:
                time.sleep(0.05)
        sys.exit(2)

    members = [start("a"), start("b")]
    call("range", key="aw==")
    time.sleep(1)  # for the writes of the start
    call("put", key="aw==", value="dg==")
    if has_second_write:
        call("deleterange", key="eA==")
    for member in members:
        member.kill()
        member.wait()
    began, forced = time.monotonic(), start("a", "--force-new-cluster")
    kept = "kvs" in call("range", key="aw==")
    print(f"second write: {has_second_write}; answers after {time.monotonic() - began:.1f} s; kept: {kept}")
    forced.kill()
    return kept

if [is_kept(second) for second in [False, True] * 3] != [False, True] * 3:
    sys.exit("changed: other writes are kept")
print("still so")
END
