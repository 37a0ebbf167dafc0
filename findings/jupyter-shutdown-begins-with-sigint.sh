#!/usr/bin/env bash
# jupyter_client 8.10.0: an orderly `shutdown_kernel()` first sends SIGINT, also to an idle kernel.
#
# The method's docstring names two steps: a shutdown message, and a signal only "if that fails". In fact the provisioner's
# `send_signal(SIGINT)` comes before the message. A provisioner that cancels its job for any signal, or cannot deliver
# signals, thus makes every shutdown and restart a kill or an error.
#
# Seen with an idle ipykernel 7.4.0, which exits with status 0: ['SIGINT', 'shutdown_request'].
set -euo pipefail
dir=$(mktemp -d); trap 'rm -rf "$dir"' EXIT
python3 -m venv "$dir/venv"
"$dir/venv/bin/pip" install --quiet --disable-pip-version-check jupyter-client==8.10.0 ipykernel==7.4.0
cat > "$dir/order.py" <<'P'
import signal

from jupyter_client.manager import start_new_kernel

manager, client = start_new_kernel()
manager.shutdown_wait_time = 60
provisioner, steps = manager.provisioner, []
process, send_signal = provisioner.process, provisioner.send_signal


async def signalled(number):
    steps.append(signal.Signals(number).name)
    await send_signal(number)


async def requested(restart):
    steps.append("shutdown_request")


provisioner.send_signal, provisioner.shutdown_requested = signalled, requested
client.stop_channels()
manager.shutdown_kernel()
print(steps, "exit status", process.returncode)
assert (steps, process.returncode) == (["SIGINT", "shutdown_request"], 0), "this behaves in another way now"
P
HOME="$dir" timeout 200 "$dir/venv/bin/python" "$dir/order.py"
