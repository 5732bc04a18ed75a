#!/bin/sh
# etcd can carry out a write and answer "database space exceeded".
#
# etcd 3.7.4 checks its quota twice: when a request arrives, and when it is applied. If the database reaches the quota
# in between, the write is applied, and the client gets the same error as for a write that was not
# (etcdserver/apply/quota.go). A few concurrent clients suffice. etcd's maintenance guide mentions this, but the error
# looks like a refusal (HTTP 429), so a client may report that nothing has changed, or write twice.
#
# What to do: treat this error like a timeout, and read to find out whether the write took place.
#
# Needs go and python3; the build takes minutes. Exit code 0: still so; 1: the behaviour has changed.
set -eu
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
go mod init etcd 2> /dev/null
go mod edit -require go.etcd.io/etcd/server/v3@v3.7.4
cat > main.go << 'END'
package main

import ("os"; "go.etcd.io/etcd/server/v3/etcdmain")

func main() { etcdmain.Main(os.Args) }
END
CGO_ENABLED=0 go build -mod=mod -trimpath -o etcd . || exit 2

python3 - << 'END'
import base64, json, socket, subprocess, sys, time, urllib.error, urllib.request
from concurrent.futures import ThreadPoolExecutor

def free_url():
    with socket.create_server(("127.0.0.1", 0)) as probe:
        return f"http://127.0.0.1:{probe.getsockname()[1]}"

def call(method, **fields):
    body = json.dumps({name: base64.b64encode(text.encode()).decode() for name, text in fields.items()})
    try:
        return json.load(urllib.request.urlopen(f"{url}/v3/kv/{method}", body.encode(), 30))
    except urllib.error.HTTPError as error:
        return json.load(error)
    except OSError:
        return {}

def write_until_rejected(client):
    for number in range(10_000):
        key = f"{client}/{number}"
        if "space exceeded" in call("put", key=key, value="x" * 10_000).get("message", ""):
            return key
    sys.exit("changed: no write was rejected")

for trial in range(1, 21):
    url = free_url()
    options = f"--data-dir data{trial} --quota-backend-bytes 2000000 --listen-peer-urls {free_url()}"
    options += f" --listen-client-urls {url} --advertise-client-urls {url}"
    etcd = subprocess.Popen(["./etcd", *options.split()], stderr=subprocess.DEVNULL)
    try:
        while etcd.poll() is None and "header" not in call("range", key="up"):
            time.sleep(0.1)
        with ThreadPoolExecutor(8) as clients:
            rejected = list(clients.map(write_until_rejected, range(8)))
        stored = [key for key in rejected if call("range", key=key).get("kvs")]
    finally:
        etcd.kill()
        etcd.wait()
    print(f"trial {trial}: {len(rejected)} writes rejected, {len(stored)} of them stored")
    if stored:
        print("still so: rejected writes are in the database")
        sys.exit()
sys.exit("changed: no rejected write is in the database")
END
