#!/bin/sh
# With --force-new-cluster, an etcd member keeps a learner of the old cluster, if it has taken a snapshot since it was added.
#
# The option is documented to "create a new one-member cluster". etcd 3.5.16, the version of Debian 13, removes a
# learner only if the entry that added it is newer than the last snapshot. Otherwise the new cluster has two members,
# and refuses a new learner, as for the replacement of a lost machine. 3.4.23 does the same; 3.5.36, 3.6.17 and 3.7.4 do not.
#
# What to do: list the members after a forced start, and remove the learners.
#
# Needs go and python3; the build takes minutes. ETCD=PROGRAM tries another one. Exit code 0: still so; 1: changed.
set -eu
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
if [ -z "${ETCD:-}" ]; then
    go mod init etcd 2> /dev/null
    go mod edit -require go.etcd.io/etcd/server/v3@v3.5.16
    echo 'package main; import ("os"; "go.etcd.io/etcd/server/v3/etcdmain"); func main() { etcdmain.Main(os.Args) }' > main.go
    CGO_ENABLED=0 go build -mod=mod -trimpath -o etcd . || exit 2
    export ETCD=./etcd
fi
"$ETCD" --version | head -n 1

python3 - << 'END'
import atexit, json, os, socket, subprocess, sys, tempfile, time, urllib.error, urllib.request

def free_url():
    with socket.create_server(("127.0.0.1", 0)) as probe:
        return f"http://127.0.0.1:{probe.getsockname()[1]}"

def force_after(writes):
    home, client, peer = tempfile.mkdtemp(dir="."), free_url(), free_url()

    def call(path, **fields):
        return json.load(urllib.request.urlopen(f"{client}/v3/{path}", json.dumps(fields).encode(), 30))

    def start(*more):
        options = f"--name a --data-dir {home}/a --initial-cluster a={peer} --snapshot-count 100"
        options += f" --listen-client-urls {client} --advertise-client-urls {client}"
        options += f" --listen-peer-urls {peer} --initial-advertise-peer-urls {peer}"
        process = subprocess.Popen([os.environ["ETCD"], *options.split(), *more], stderr=subprocess.DEVNULL)
        atexit.register(process.kill)
        for _ in range(600):
            try:
                call("kv/range", key="aw==")
                return process
            except OSError:
                time.sleep(0.05)
        sys.exit(2)

    member = start()
    call("cluster/member/add", peerURLs=[free_url()], isLearner=True)
    for _ in range(writes):
        call("kv/put", key="aw==", value="dg==")
    member.terminate()
    member.wait()
    forced = start("--force-new-cluster")
    members, answer = len(call("cluster/member/list")["members"]), "accepted"
    try:
        call("cluster/member/add", peerURLs=[free_url()], isLearner=True)
    except urllib.error.HTTPError as refusal:
        answer = json.load(refusal)["message"]
    print(f"{writes} writes, a snapshot per 100: {members} members after the forced start; a new learner: {answer}")
    forced.kill()
    return members, answer == "accepted"

if [force_after(10), force_after(150)] != [(1, True), (2, False)]:
    sys.exit("changed: the forced member has other members")
print("still so")
END
