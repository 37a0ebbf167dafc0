#!/bin/sh
# Starts the shop on the current cluster, or updates it after a change of its files.
set -eu
cd "$(dirname "$0")"
secrets=$(mesos-actor secret list)
if ! echo "$secrets" | grep -w shop | grep -qw db-password; then
  python3 -c 'import secrets; print(secrets.token_hex(), end="")' | mesos-actor secret set db-password --role shop
fi
mesos-actor service apply shop.toml --wait
mesos-actor endpoints proxy
