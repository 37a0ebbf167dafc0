#!/bin/sh
# Starts one node of Ray. Several may share a host, so none uses Ray's fixed ports or sizes its store by the host.
export RAY_TMPDIR="/tmp/ray-$(id -u)" # a sandbox's path is too long for Ray's sockets
exec ray start "$@" --node-ip-address "$MESOS_ACTOR_HOST_IP" --disable-usage-stats \
  --object-store-memory 100000000 --min-worker-port 0 --max-worker-port 0 --dashboard-agent-listen-port 0
