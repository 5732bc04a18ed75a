#!/bin/sh
# With authentication enabled, only etcd's leader can promote a learner.
#
# A follower of etcd 3.5.21 forwards `member promote` to the leader, which works without authentication. With it, the
# user root gets "etcdserver: request timed out" from the follower, although the cluster is healthy, and succeeds with
# the same request at the leader. `member add` works at both. A script with several endpoints fails only sometimes.
#
# What to do: send the request to one member after the other.
#
# Needs go and python3; the build takes minutes. Exit code 0: still so; 1: the behaviour has changed.
set -eu
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
go mod init etcd 2> /dev/null
go mod edit -require go.etcd.io/etcd/server/v3@v3.5.21
cat > main.go << 'END'
package main

import ("os"; "go.etcd.io/etcd/server/v3/etcdmain")

func main() { etcdmain.Main(os.Args) }
END
CGO_ENABLED=0 go build -mod=mod -trimpath -o etcd . || exit 2

python3 - << 'END'
import atexit, json, socket, subprocess, sys, time, urllib.error, urllib.request

def free_url():
    with socket.create_server(("127.0.0.1", 0)) as probe:
        return f"http://127.0.0.1:{probe.getsockname()[1]}"

def call(name, path, /, **fields):
    request = urllib.request.Request(f"{clients[name]}/v3/{path}", json.dumps(fields).encode(), login)
    try:
        return json.load(urllib.request.urlopen(request, timeout=30))
    except urllib.error.HTTPError as error:
        return json.load(error)
    except OSError:
        return {}

def insist(name, path, /, **fields):
    for _ in range(300):
        if "header" in (answer := call(name, path, **fields)):
            return answer
        time.sleep(0.2)
    print(f"{path} fails: {answer}")
    sys.exit(2)

def start(name, cluster, state):
    options = f"--name {name} --data-dir {name} --initial-cluster-state {state} --initial-cluster "
    options += ",".join(f"{member}={peers[member]}" for member in cluster)
    options += f" --listen-client-urls {clients[name]} --advertise-client-urls {clients[name]}"
    options += f" --listen-peer-urls {peers[name]} --initial-advertise-peer-urls {peers[name]}"
    atexit.register(subprocess.Popen(["./etcd", *options.split()], stderr=subprocess.DEVNULL).kill)

def promote_by_follower(name, cluster):
    status = insist("a", "maintenance/status")
    names = {member["ID"]: member.get("name") for member in insist("a", "cluster/member/list")["members"]}
    leader = names[status["leader"]]
    follower = "b" if leader == "a" else "a"
    learner = insist(follower, "cluster/member/add", peerURLs=[peers[name]], isLearner=True)["member"]["ID"]
    start(name, cluster, "existing")
    time.sleep(10)
    return call(follower, "cluster/member/promote", ID=learner).get("message", "promoted"), leader, learner

clients, peers, login = {name: free_url() for name in "abcd"}, {name: free_url() for name in "abcd"}, {}
for name in "ab":
    start(name, "ab", "new")
insist("a", "auth/user/add", name="root", password="example")
without, *_ = promote_by_follower("c", "abc")
print(f"a follower, without authentication: {without}")
insist("a", "auth/role/add", name="root")
insist("a", "auth/user/grant", user="root", role="root")
insist("a", "auth/enable")
login = {"Authorization": insist("a", "auth/authenticate", name="root", password="example")["token"]}
answer, leader, learner = promote_by_follower("d", "abcd")
print(f"a follower, with authentication: {answer}")
if (without, answer) != ("promoted", "etcdserver: request timed out"):
    sys.exit("changed: the follower answers differently")
insist(leader, "cluster/member/promote", ID=learner)
print("the leader, with authentication: promoted\nstill so")
END
