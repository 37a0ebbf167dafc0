"""A backup has no saved results. `wait` says so, and `submit --again` makes the files anew."""

import pytest

from tests.cluster.real_cluster import Cluster, until


@pytest.mark.parametrize(
    ("options", "cause"), [([], "the masters have no copy"), (["--no-history"], "as after a restore")]
)
def test_after_a_restore_only_the_instances_whose_files_are_missing_run_again(
    bare: Cluster, options: list[str], cause: str
) -> None:
    bare.start_master()
    bare.start_agent("h1")
    out = bare.directory / "out"

    def finish(name: str) -> None:
        options = ("--name", name, "--instances", "2", "--output-file", f"r={out}/{name}%a")
        job = bare.submit(*options, "--shell", "--", "echo 42 >r")
        until(lambda: bare.framework(job).get("outcome") == "finished", "the batch's end")

    finish("fetched")
    bare.ok("wait", "fetched")
    finish("saved")
    bare.ok("drain", "h1", "--mark-gone", "--watch", "--timeout", "60")
    assert "masters have saved of these is kept until" in bare.ok("show", "saved")

    backup = str(bare.directory / "backup.json")
    bare.ok("registry", "export", backup, *options)
    bare.master.stop()
    work = bare.directory / "master"
    work.rename(bare.directory / "master.old")
    port = bare.masters.rpartition(":")[2]
    bare.ok("registry", "import", backup, "--work-dir", str(work), "--masters", bare.masters, "--port", port)
    bare.start_master()
    bare.start_agent("h2")

    bare.ok("wait", "fetched")
    assert "every instance has finished" in bare.cli("submit", "--again", "fetched").err

    waited = bare.cli("wait", "saved")
    assert waited.status == 74
    assert cause in waited.err and "--again" in waited.err and "cancelled" not in waited.err
    assert "those of 2 instances" in bare.ok("show", "saved")

    bare.ok("wait", bare.ok("submit", "--again", "saved").strip())
    assert [(out / name).read_text() for name in ("saved0", "saved1")] == ["42\n", "42\n"]
