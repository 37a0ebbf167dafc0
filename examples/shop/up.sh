#!/bin/sh
# Starts the shop on the current cluster, or updates it after a change of its files.
set -eu
cd "$(dirname "$0")"
# The services share a secret and have a volume, so they need a role other than `*`: your team's, or else `shop`.
role=${1:-$(mesos-actor access role)}
[ "$role" != '*' ] || role=shop

secrets=$(mesos-actor secret list)
has_secret() { echo "$secrets" | grep "^$role " | grep -qw "$1"; }
set_secret() { printf %s "$2" | mesos-actor secret set "$1" --role "$role"; }

if ! has_secret db-password; then
  password=$(openssl rand -hex 32)
  set_secret db-password "$password"
fi
if ! has_secret tls-certificate; then
  key=$(openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 365 -subj /CN=localhost \
    -addext subjectAltName=DNS:localhost,IP:127.0.0.1 -keyout - -out shop.crt)
  set_secret tls-key "$key"
  set_secret tls-certificate "$(cat shop.crt)"
fi
if [ -n "${RESTIC_REPOSITORY:-}" ]; then
  set_secret restic-password "${RESTIC_PASSWORD:?set it too, and keep it outside the cluster}"
  set_secret restic-repository "$RESTIC_REPOSITORY"
fi

mesos-actor apply db.toml --role "$role" --wait
migration=$(mesos-actor apply migrate.toml --role "$role")
mesos-actor wait "$migration"
mesos-actor apply shop.toml --role "$role" --wait
if [ -n "${RESTIC_REPOSITORY:-}" ] || has_secret restic-repository; then
  mesos-actor apply backup.toml --role "$role"
else
  echo "The shop has no backups. Set RESTIC_REPOSITORY and RESTIC_PASSWORD, and run this again." >&2
fi
mesos-actor endpoints "proxy.${role%%/*}"
