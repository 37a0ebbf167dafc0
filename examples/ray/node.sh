#!/bin/sh
# Starts one node of Ray. Several may share a host, so none uses Ray's fixed ports or sizes its store by the host.
set -e
# Each node needs a folder of its own for its sockets, and a sandbox's path is too long for them.
folder=$(mktemp -d /tmp/ray-XXXXXX)
exec ray start "$@" --node-ip-address "$MESOS_ACTOR_HOST_IP" --temp-dir "$folder" --disable-usage-stats \
  --object-store-memory 100000000 --min-worker-port 0 --max-worker-port 0 --dashboard-agent-listen-port 0
