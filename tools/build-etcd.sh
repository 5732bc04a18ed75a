#!/bin/sh
# Builds the etcd releases that hacore is tested with, from their Go modules. Needs Go, but not root.
# Usage: tools/build-etcd.sh [SERIES ...], for example `tools/build-etcd.sh 3.7`; the default is all series.
# Each build takes minutes and is cached as ~/.cache/hacore/etcd/SERIES/etcd, where the tests find it.
set -eu
cache=${XDG_CACHE_HOME:-$HOME/.cache}/hacore/etcd
[ $# -gt 0 ] || set -- 3.5 3.6 3.7
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
trap 'exit 1' INT TERM

for series; do
    case $series in
        3.5) release=3.5.36 ;;
        3.6) release=3.6.17 ;;
        3.7) release=3.7.4 ;;
        *) echo "etcd $series is not a tested series; choose 3.5, 3.6 or 3.7" >&2 && exit 2 ;;
    esac
    program=$cache/$series/etcd
    if "$program" --version 2> /dev/null | grep -qxF "etcd Version: $release"; then
        continue
    fi
    if ! command -v go > /dev/null; then
        echo "etcd $release cannot be built without Go; install it from https://go.dev/dl/" >&2
        exit 1
    fi
    echo "Building etcd $release ..."
    mkdir -p "$work/$series" "$cache/$series"
    cd "$work/$series"
    # `go install` rejects etcd's own module because of its replace directives, so a small module requires it.
    go mod init etcd 2> /dev/null
    go mod edit -require "go.etcd.io/etcd/server/v3@v$release"
    cat > main.go << 'END'
package main

import (
	"os"

	"go.etcd.io/etcd/server/v3/etcdmain"
)

func main() { etcdmain.Main(os.Args) }
END
    CGO_ENABLED=0 go build -mod=mod -trimpath -ldflags '-s -w' -o "$program.$$" .
    mv "$program.$$" "$program"
done
