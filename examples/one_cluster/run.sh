#!/usr/bin/env bash
# Installs what the example needs, and runs it. The arguments go to main.py.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
bin=$("$here/../../scripts/release/try-integrations" --environment one_cluster)/bin
export PATH=$bin:$PATH

if ! command -v redis-server >/dev/null; then
  # Debian's package redis-server would start a system service. Its program is only a link to this one of redis-tools.
  if ! command -v redis-check-rdb >/dev/null; then
    if [ "$(id -u)" != 0 ] || ! command -v apt-get >/dev/null; then
      echo "$0: missing: sudo apt-get install --no-install-recommends redis-tools" >&2
      exit 3
    fi
    echo "installing redis-tools ..." >&2
    { apt-get update -q && apt-get install -y -q --no-install-recommends redis-tools; } >/dev/null
  fi
  ln -sf "$(command -v redis-check-rdb)" "$bin/redis-server"
fi
exec python "$here/main.py" "$@"
