#!/usr/bin/env bash
# Runs etcd.toml on a master and three agents of this host, kills everything in turn, and checks that no write is lost.
set -euo pipefail
for program in mesos-actor etcd etcdctl; do
  command -v $program >/dev/null || { echo "$program is not in PATH; see README.md" >&2; exit 1; }
done
cd "$(dirname "$0")"
work=$(mktemp -d)
port=$(python3 -c 'import socket; s = socket.socket(); s.bind(("127.0.0.1", 0)); print(s.getsockname()[1])')
export MESOS_ACTOR_KEY_DIR=$work/keys MESOS_ACTOR_MASTERS=127.0.0.1:$port ETCDCTL_API=3
declare -A pids
written=0

start() { # NAME OPTION...
  mesos-actor start --work-dir "$work/$1" "${@:2}" >>"$work/$1.log" 2>&1 &
  pids[$1]=$!
  disown
}
master() { start master --as master --port "$port" "$@"; }
agent() { # hN; the agents share this machine, so each has ports of its own
  local ports="[25${1#h}00-25${1#h}99]"
  start "$1" --as agent --hostname "$1" --isolation process --resources "cpus:1;mem:512;disk:2048;ports:$ports"
}
tasks_of() { # the processes that run in the sandboxes of these agents
  for link in /proc/[0-9]*/cwd; do
    if [[ $(readlink "$link" 2>/dev/null) == "$work"/$1/*sandboxes/* ]]; then basename "${link%/cwd}"; fi
  done
}
kill_tasks() { tasks_of "$1" | xargs -r kill -9; }
await() { # COMMAND...
  for _ in $(seq 120); do "$@" >/dev/null 2>&1 && return; sleep 1; done
  echo "FAILED: $*" >&2; mesos-actor service list >&2; exit 1
}
has_all() { [ "$(etcdctl --endpoints "$1" get --prefix key --keys-only | grep -c key)" = $written ]; }
check() { # each member must have every earlier write; then ten more are made
  for member in "${members[@]}"; do await has_all "$member"; done
  echo "ok: $1: all three members have the $written keys"
  for _ in $(seq 10); do await etcdctl --endpoints "${members[0]}" put "key$((written += 1))" value; done
}
has_size() { [ "$(mesos-actor volume list --json | grep -c "\"amount\": $1,")" = 3 ]; }
is_idle() { [ "$(mesos-actor volume list --json | grep -c '"state": "unused"')" = 3 ]; }
finish() {
  kill "${pids[@]}" 2>/dev/null || true
  kill_tasks 'h?'
  sleep 2
  rm -rf "$work"
}
trap finish EXIT

mesos-actor init >/dev/null
master --initialize
for host in h1 h2 h3; do agent $host; done
await mesos-actor apply etcd.toml --wait
mapfile -t members < <(mesos-actor endpoints all.etcd | awk 'NR > 1 { print $1 }')
check "started"
mesos-actor volume list

kill_tasks h1
check "one member killed"

kill_tasks 'h?'
check "all members killed at once"

kill -9 "${pids[h2]}"; kill_tasks h2; agent h2
check "a host lost its agent and its member"

kill -9 "${pids[@]}"; kill_tasks 'h?'
master; for host in h1 h2 h3; do agent $host; done
check "the master, all agents and all members killed at once"

mesos-actor drain h3 --watch >/dev/null
kill_tasks h1
await etcdctl --endpoints "$(IFS=,; echo "${members[*]}")" put "key$((written += 1))" value
mesos-actor uncordon h3 >/dev/null
check "a member killed while another's host was drained"

sed 's/512MiB/1GiB/' etcd.toml >"$work/etcd.toml"
await mesos-actor apply "$work/etcd.toml"
await has_size 1024
check "volumes grown by a rolling update"

mesos-actor service remove etcd
await is_idle
for instance in 0 1 2; do mesos-actor volume destroy --yes etcd.data.$instance; done
mesos-actor reservation list
