#!/bin/sh
# Starts the shop on the current cluster, or updates it after a change of its files.
set -eu
cd "$(dirname "$0")"
# The services share a secret and have a volume, so they need a role other than `*`: your team's, or else `shop`.
role=${1:-$(mesos-actor access role)}
[ "$role" != '*' ] || role=shop
secrets=$(mesos-actor secret list)
if ! echo "$secrets" | grep "^$role " | grep -qw db-password; then
  python3 -c 'import secrets; print(secrets.token_hex(), end="")' | mesos-actor secret set db-password --role "$role"
fi
mesos-actor apply shop.toml --role "$role" --wait
mesos-actor endpoints "proxy.${role%%/*}"
