#!/usr/bin/env bash
# Installs what the example needs, and runs it. The arguments go to main.py.
set -euo pipefail
root=$(cd "$(dirname "$0")/../.." && pwd)
venvs=$(cd "$root" && realpath -m "${MESOS_ACTOR_VENVS:-.venv}")
missing() { echo "$0: $1" >&2; exit 3; }

case $venvs in
  /tmp/* | /var/tmp/*) missing "a team's tasks cannot see $venvs; set MESOS_ACTOR_VENVS to a directory elsewhere" ;;
esac

export WEED=${WEED:-$venvs/seaweedfs/bin/weed}
conda=$(command -v micromamba || command -v mamba || command -v conda) ||
  missing "SeaweedFS and Flink's Python come from conda-forge: install micromamba"
if [ ! -x "$WEED" ]; then
  echo "setting up $venvs/seaweedfs ..." >&2
  "$conda" create --quiet --yes --prefix "$venvs/seaweedfs" --override-channels -c conda-forge seaweedfs=4.18 >&2
  WEED=$venvs/seaweedfs/bin/weed
fi

if ! command -v java >/dev/null; then
  "$root/scripts/lib/may-install" || missing "missing: sudo apt-get install default-jre-headless"
  echo "installing default-jre-headless ..." >&2
  apt-get update -qq
  apt-get install -y -qq --no-install-recommends default-jre-headless >/dev/null
fi

bin=$("$root/scripts/release/try-integrations" --environment data)/bin
export PATH=$bin:$PATH

# Flink needs an older Python and protobuf than mesos-actor, and so an environment of its own.
export FLINK_VENV=$venvs/flink
if [ ! -d "$FLINK_VENV" ]; then
  echo "setting up $FLINK_VENV ..." >&2
  "$conda" create --quiet --yes --prefix "$FLINK_VENV" --override-channels -c conda-forge python=3.12 >&2
fi
uv pip install --quiet --python "$FLINK_VENV/bin/python" apache-flink==2.3.0

PYTHONPATH=$root exec python "$root/examples/data/main.py" "$@"
