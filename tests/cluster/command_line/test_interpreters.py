"""A task or a step starts no interpreter that loads more than the standard library and a few modules of ours."""

import re
import shlex
import sys
import threading
from collections.abc import Iterator
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from tests.cluster.real_cluster import Cluster
from tests.cluster.slurm.table import read_table, run_case
from tests.features.workers.shell.wheels import write_wheel

MOST_MODULES = 85
"""For one interpreter, after `site`. One that imports ZeroMQ and asyncio has 300."""
ALLOWED = {"mesos_actor", "webencodings"}
"""Besides the standard library. The second has four small modules, and decodes a requirements file."""
RECORDER = '#!/bin/sh\nexec {python} -X importtime "$@" 2>{records}/$$\n'
"""Stands in for the agent's interpreter, and leaves a file with the imports of each start."""


@pytest.fixture
def web(tmp_path: Path) -> Iterator[str]:
    """The address of a server with the file `data`."""
    (tmp_path / "www").mkdir()
    (tmp_path / "www/data").write_text("word")
    with ThreadingHTTPServer(("127.0.0.1", 0), partial(SimpleHTTPRequestHandler, directory=tmp_path / "www")) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


def modules_of(record: Path) -> list[str]:
    """Return what an interpreter has imported, without what the installation loads at each start."""
    own_imports = record.read_text().rpartition("| site\n")[2]
    return re.findall(r"(?m)^import time: +\d+ \| +\d+ \| +(\S+)$", own_imports)


def test_the_second_task_of_each_sort_loads_few_modules(bare: Cluster, tmp_path: Path, web: str) -> None:
    records, hooks, wheels, code = folders = [tmp_path / name for name in ("records", "hooks", "wheels", "code")]
    for folder in folders:
        folder.mkdir()
    recorder = hooks / "python"
    recorder.write_text(RECORDER.format(python=shlex.quote(sys.executable), records=shlex.quote(str(records))))
    recorder.chmod(0o755)
    (hooks / "sitecustomize.py").write_text(f"import sys; sys.executable = {str(recorder)!r}")
    write_wheel(wheels)
    (code / "requirements.txt").write_text("solver")
    bare.start_master()
    bare.start_agent(env={"PYTHONPATH": str(hooks)})

    index = f'env = {{ PIP_NO_INDEX = "1", PIP_FIND_LINKS = "{wheels}" }}'
    #: The keys of a sort of task, and how many interpreters it starts.
    sorts = {
        "": 0,
        f'workdir = "{code}"': 0,
        f'uris = ["{web}/data"]': 0,
        'template = [{ path = "settings", text = "{{ 1 + 1 }}" }]': 0,
        f'packages = ["solver"]\n{index}': 1,
        f'packages = ["{code}/requirements.txt"]\n{index}': 1,
        "gang = true\ninstances = 2": 2,
    }
    for keys, interpreters in sorts.items():
        file = bare.write_file(
            "sort.toml", f'name = "sort"\n[[task]]\nname = "t"\ncommand = ["true"]\ncpus = 0.1\n{keys}'
        )
        bare.ok("wait", bare.ok("submit", file).strip())
        earlier = set(records.iterdir())
        bare.ok("wait", bare.ok("submit", file).strip())

        started = [modules_of(record) for record in set(records.iterdir()) - earlier]
        assert len(started) == interpreters, keys
        for modules in started:
            assert {name.partition(".")[0] for name in modules} - sys.stdlib_module_names <= ALLOWED, keys
            assert "mesos_actor" in modules, keys
            assert len(modules) <= MOST_MODULES, keys
            if "gang" in keys:
                assert not {"enum", "threading", "typing"} & set(modules)


STEPS = """
script task <<'END'
keeper=$(cut -d' ' -f4 /proc/$PPID/stat)
tail -zn1 /proc/$keeper/cmdline | xargs -0
if [ $SLURM_PROCID = 1 ]; then
    for file in $(grep -lsz "^MESOS_ACTOR_SLURM_KEEPER=" /proc/[0-9]*/environ); do
        grep -qsz "^MESOS_SANDBOX=$CLUSTER/" $file && echo $file $(tail -zn1 ${file%environ}cmdline | xargs -0)
    done >helpers.$SLURM_STEP_ID
fi
true
END
script <<'END'
srun ./task
"$MESOS_ACTOR_PYTHON" -X importtime "$(command -v srun)" ./task 2>imports
END
run -N2 job
cmp helpers.0 helpers.1 && grep -o '[a-z]*$' helpers.1 | sort
"""


def test_the_second_step_on_two_nodes_starts_only_srun_which_loads_no_client(bare: Cluster, tmp_path: Path) -> None:
    bare.start_master()
    for name in ("n1", "n2"):
        bare.start_agent(name)
    bare.ok("slurm", "install", str(tmp_path / "bin"))
    env = bare.environment()
    env["PATH"] = f"{tmp_path}/bin:{env['PATH']}"
    env["CLUSTER"] = str(bare.directory)
    functions, _ = read_table()

    output, errors = run_case(functions + STEPS, tmp_path / "case", env)

    # Each keeper is a fork of its node, and both steps have the same bridge and step server.
    assert output.split() == ["mesos_actor.slurm_node"] * 4 + ["bridge", "keeper"], errors
    packages = {name.partition(".")[0] for name in modules_of(tmp_path / "case/imports")}
    assert packages - sys.stdlib_module_names - {"sitecustomize"} == {"mesos_actor"}
    assert "asyncio" not in packages
