#!/bin/sh
# The output of `docker compose config` is no valid Compose file if a service has an optional dependency in an inactive profile.
#
# The output omits the service of the inactive profile, but keeps the dependency on it. A tool that resolves a project
# with `config`, and starts it from the result, therefore fails on a project that `docker compose up` starts.
#
# What to do: remove the dependencies on services that the output lacks.
#
# Seen with Compose 2.26.1 and 5.5.1.
# Needs micromamba, or the program in $COMPOSE; no engine. Exit code 0: still so; 1: the behaviour has changed.
set -eu
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
[ -n "${COMPOSE:-}" ] || micromamba create -q -y -p "$dir/env" -c conda-forge docker-compose=5.5.1 || exit 2
compose=${COMPOSE:-$(find "$dir/env" -name docker-compose -type f | head -n 1)}

cat > "$dir/compose.yaml" <<'END'
name: shop
services:
  web:
    image: busybox
    depends_on:
      tracing: {condition: service_started, required: false}
  tracing:
    image: busybox
    profiles: [debug]
END

"$compose" version
"$compose" --file "$dir/compose.yaml" config > "$dir/resolved.yaml"
echo "the original is valid; its services: $("$compose" --file "$dir/compose.yaml" config --services)"
if "$compose" --file "$dir/resolved.yaml" config --quiet 2>&1 | grep 'undefined service "tracing"'; then
    echo "still so: Compose rejects its own output"
else
    echo "changed: Compose reads its own output"
    exit 1
fi
