"""`reload`, SIGHUP and `start --check` on a real one-host cluster."""

import os
import signal
import socket
from pathlib import Path

from tests.cluster.real_cluster import Cluster, until
from tests.patience import UNTIL_REFUSED


def test_a_changed_file_is_applied_in_part_and_a_wrong_one_not_at_all(bare: Cluster) -> None:
    file = Path(bare.write_file("c.toml", "[master]\nmax_frameworks = 5\nelection_timeout_ms = 600\n"))
    options = ("--config", str(file), "--port", "0", "--work-dir", str(bare.directory / "w"), "--hostname", "h")
    process = bare.start("one", *options, "--isolation", "process")
    bare.masters = bare.ready("one")["address"]

    file.write_text(
        'hostname = "other"\n[master]\nmax_frameworks = 1\nhistory_max_age_ms = 0\n[agent]\ngc_delay = "1s"\n'
    )
    assert {row["setting"]: (row["old"], row["new"], row["result"]) for row in bare.json("reload")} == {
        "master.max_frameworks": ("5", "1", "applied"),
        "agent.gc_delay_ms": ("604800000", "1000", "applied"),
        "master.election_timeout_ms": ("600", "0", "applied"),
        "master.history_max_age_ms": ("34560000000", "0", "needs restart"),
        "hostname": ("h", "other", "overridden"),
    }
    services = [bare.write_file(f"{name}.toml", f'name = "{name}"\ncommand = ["sleep", "86400"]\n') for name in "ab"]
    bare.ok("service", "apply", services[0])
    second = bare.cli("service", "apply", *UNTIL_REFUSED, services[1])
    assert second.status != 0 and "frameworks" in second.err, second
    third = bare.cli("run", "--no-env", *UNTIL_REFUSED, "--", "true")
    assert third.status == 69 and "(max_frameworks): cancel one, or raise the limit; trying" in third.err, third

    file.write_text("[master]\nmax_framewroks = 9\n")
    for wrong in (bare.cli("reload"), bare.cli("start", *options, "--check")):
        assert wrong.status != 0 and "did you mean 'max_frameworks'?" in wrong.out + wrong.err, wrong

    file.write_text("[master]\nmax_frameworks = 9\n")
    os.kill(bare.ready("one")["pid"], signal.SIGHUP)
    until(lambda: "setting=master.max_frameworks old=1 new=9" in process.err(), "the signal reloads")
    bare.ok("run", "--no-env", "--cpus", "0.1", "--", "true")

    bare.ok("registry", "export", str(bare.directory / "saved.json"))  # a read must not change the registry
    lines = [(row["principal"], row["order"].split(), row["answer"].partition(":")[0]) for row in bare.json("audit")]
    assert [(who, words[0], sorted(words[2:]), answer) for who, words, answer in lines] == [
        (
            "cluster",
            "ReloadSettings",
            ["agent.gc_delay_ms=1000", "master.election_timeout_ms=0", "master.max_frameworks=1"],
            "ok",
        ),
        ("cluster", "ReloadSettings", [], "invalid"),
        ("local", "ReloadSettings", ["agent.gc_delay_ms=604800000", "master.max_frameworks=9"], "ok"),
    ]


def test_the_ports_use_reloaded_settings(bare: Cluster) -> None:
    file, work_dir = Path(bare.write_file("c.toml", "")), bare.directory / "w"
    bare.start("one", "--config", str(file), "--port", "0", "--work-dir", str(work_dir), "--isolation", "process")
    bare.masters = bare.ready("one")["address"]
    file.write_text(f'[agent]\nfetcher_stall_timeout = "50ms"\noutput_file_bytes = {1 << 20}\n')
    bare.ok("reload")

    bare.batch("loud", shell=f"head -c {2 << 20} /dev/zero; sleep 86400")
    with socket.create_server(("127.0.0.1", 0)) as silent:
        ended = bare.cli("run", "--cpus", "0.1", "--uri", f"http://127.0.0.1:{silent.getsockname()[1]}/a", "--", "true")
    assert "(fetcher_stall_timeout)" in ended.err, ended
    until(lambda: list(work_dir.rglob("stdout.1")), "the output is rotated")
