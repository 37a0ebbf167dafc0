#!/usr/bin/env bash
# Parsl 2026.10.26: if the only block of an executor fails, even after it has done work, all apps fail for good.
# `retries` and `max_blocks` do not help.
#
# simple_error_handler has the parameter threshold=3, but replaces it by max(1, init_blocks). With one initial block, the
# first FAILED block puts the executor in its bad state, and every retry fails at once without a new block. So a provider
# should not report the loss of a host as FAILED.
#
# Seen: one app succeeds, then the block's worker pool is ended once. With retries=5 and max_blocks=4 the next app raises
# TooManyJobFailuresError, and no second block starts. With block_error_handler=False the app succeeds in a second block.
set -euo pipefail
dir=$(mktemp -d); trap 'rm -rf "$dir"' EXIT; cd "$dir"
python3 -m venv venv
venv/bin/pip install --quiet --disable-pip-version-check parsl==2026.10.26
cat > once.py <<'P'
import parsl
from parsl import Config, HighThroughputExecutor, python_app
from parsl.providers import LocalProvider


@python_app
def pool_pid():
    import os

    return os.getppid()


def after_a_failed_block(handler):
    import psutil

    provider = LocalProvider(init_blocks=1, max_blocks=4)
    executor = HighThroughputExecutor(
        provider=provider, address="127.0.0.1", max_workers_per_node=1, block_error_handler=handler,
        heartbeat_period=1, heartbeat_threshold=15,
    )
    with parsl.load(Config(executors=[executor], retries=5, strategy_period=1)):
        pool = psutil.Process(pool_pid().result(120))
        for process in [pool, *pool.children()]:
            process.kill()
        error = pool_pid().exception(120)
        return type(error).__name__ if error else "succeeds", len(provider.resources)


if __name__ == "__main__":
    default, without = after_a_failed_block(True), after_a_failed_block(False)
    print(f"(the next app, blocks started): by default {default}; with block_error_handler=False {without}")
    assert (default, without) == (("TooManyJobFailuresError", 1), ("succeeds", 2)), "this behaves in another way now"
P
PATH=$dir/venv/bin:$PATH python once.py
