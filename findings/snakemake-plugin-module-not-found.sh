#!/usr/bin/env bash
# Snakemake 9.27.2 does not find an installed executor plugin that is a single module, or that is an editable install of
# a flat layout, although Python imports both.
#
# Plugins have no entry point. snakemake-interface-common 1.23.0 lists the directories of sys.path, and takes only
# packages with the prefix. setuptools makes an editable flat layout importable by an import hook, which lists nothing.
# There is no warning: `--executor NAME` is an invalid choice.
#
# Seen: of four plugins that can all be imported, the package and the editable src layout are found.
set -euo pipefail
dir=$(mktemp -d); trap 'rm -rf "$dir"' EXIT; cd "$dir"
python3 -m venv venv

# plugin NAME PATH: writes a project whose only source file is PATH, with % for the plugin's module.
plugin() {
  local file=projects/$1/${2//%/snakemake_executor_plugin_$1}
  mkdir -p "$(dirname "$file")"
  cat > "$file" <<'P'
from snakemake_interface_executor_plugins.executors.remote import RemoteExecutor as Executor
from snakemake_interface_executor_plugins.settings import CommonSettings

common_settings = CommonSettings(non_local_exec=True, implies_no_shared_fs=False, job_deploy_sources=False)
P
  printf '[build-system]\nrequires = ["setuptools>=77"]\n[project]\nname = "snakemake-executor-plugin-%s"\nversion = "1"\n' \
    "$1" > "projects/$1/pyproject.toml"
}
plugin package %/__init__.py
plugin module %.py
plugin flat %/__init__.py
plugin src src/%/__init__.py
venv/bin/pip install --quiet --disable-pip-version-check snakemake==9.27.2 snakemake-interface-common==1.23.0 \
  snakemake-interface-executor-plugins==9.4.0 projects/package projects/module -e projects/flat -e projects/src

for name in package module flat src; do venv/bin/python -c "import snakemake_executor_plugin_$name"; done
choices=$(venv/bin/snakemake --executor module 2>&1 | grep "invalid choice" || true)
found=$(grep -oE 'package|module|flat|src' <<< "${choices#*choose from}" | sort | xargs)
echo "all four can be imported; Snakemake finds: $found"
[ "$found" = "package src" ] || { echo "this behaves in another way now" >&2; exit 1; }
