"""Real agents hand the files of one step on to the next."""

import hashlib
import json

from tests.cluster.real_cluster import Cluster

STEPS = '''
name = "steps"

[defaults]
hand_on = "out"
cpus = 0.1
env = {{ NOTES = "{notes}" }}

[[task]]
name = "extract"
shell = "seq 6000 >out/rows; echo ran >>$NOTES/extracted"

[[task]]
name = "part"
instances = 6
placement = "spread"
after = ["extract"]
files_from = ["extract"]
env = {{ SIZE = "1000" }}
shell = """
echo spoilt >>from/extract/0/rows && exit 3
mkdir out/deep; tail -n +$((MESOS_ACTOR_INDEX * SIZE + 1)) from/extract/0/rows | head -n $SIZE >out/deep/rows
"""

[[task]]
name = "merge"
after = ["part"]
files_from = ["part"]
shell = "test -e $NOTES/mended && cat from/part/*/deep/rows | sha256sum >$NOTES/digest"
'''


def test_files_fan_out_and_in_and_outlast_a_failure_and_the_removal_of_their_host(cluster: Cluster, tmp_path) -> None:
    cluster.start_agent("h2")
    (tmp_path / "steps.toml").write_text(STEPS.format(notes=tmp_path))
    assert cluster.cli("wait", cluster.submit(str(tmp_path / "steps.toml"))).status == 1

    cluster.ok("drain", "h1", "--mark-gone", "--watch")
    (tmp_path / "mended").touch()
    cluster.ok("wait", cluster.submit("--again", "steps"))

    rows = "".join(f"{number}\n" for number in range(1, 6_001))
    assert (tmp_path / "digest").read_text().split()[0] == hashlib.sha256(rows.encode()).hexdigest()
    assert (tmp_path / "extracted").read_text() == "ran\n"


def test_on_one_host_a_step_reads_the_very_file_of_the_step_before(cluster: Cluster, tmp_path) -> None:
    (tmp_path / "chain.toml").write_text(f"""
        name = "chain"
        [[task]]
        name = "write"
        shell = "echo rows >out/rows; stat -c %i out/rows >>{tmp_path}/inodes"
        hand_on = "out"
        [[task]]
        name = "read"
        shell = "stat -c %i from/write/0/rows >>{tmp_path}/inodes"
        after = ["write"]
        files_from = ["write"]
    """)

    cluster.ok("wait", cluster.submit(str(tmp_path / "chain.toml")))

    written, read = (tmp_path / "inodes").read_text().split()
    assert read == written


def test_a_step_that_replaces_its_folder_fails_and_does_not_hand_on_an_empty_one(cluster: Cluster) -> None:
    cluster.file("code").mkdir()
    cluster.write_file("code/rows", "1")
    steps = {
        "remade": {"shell": "rm -rf out; mkdir out; echo 1 >out/rows"},
        "removed": {"shell": "echo 1 >out/rows; rm -rf out"},
        "relinked": {"shell": "ln -sfn . out", "workdir": "code"},
        "kept": {"shell": "cp rows out", "workdir": "code"},
        "beside": {"shell": "mkdir -p work/out; echo 1 >out/rows"},
    }
    groups = [{"name": name, "cpus": 0.1, "mem": 32, "hand_on": "out"} | keys for name, keys in steps.items()]
    file = cluster.write_file("steps.json", json.dumps({"name": "steps", "task": groups}))

    assert cluster.cli("wait", cluster.submit(str(file))).status == 1

    assert "has removed or replaced `out`" in cluster.cli("show", "steps").out
    states = {task["task_id"].partition(".")[0]: task["state"] for task in cluster.json("tasks", "steps", "--all")}
    assert states == {name: "FINISHED" if name in ("kept", "beside") else "FAILED" for name in steps}
