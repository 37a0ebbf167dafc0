"""A history that cannot be written says so to all its readers."""

from pathlib import Path

import pytest

from tests.features.history.old_cluster import batch, team_cluster, type_command
from tests.features.jobs.job_cluster import outcome, submit

pytestmark = pytest.mark.slow

READERS = ("history", "history batches", "history usage --json", "history --by job", "trace fit.0", "tasks fit")


def refuse_space() -> None:
    raise OSError("no space")


@pytest.mark.parametrize(("masters", "full"), [(1, "leader"), (3, "followers")])
def test_every_answer_says_so_and_an_export_fails(tmp_path: Path, masters: int, full: str) -> None:
    sim = team_cluster(masters)
    job_id = submit(sim, "batch", batch("fit", "sleep", "20"))
    sim.run(10)
    export = tmp_path / "tasks.csv"
    with pytest.MonkeyPatch.context() as patch:
        for master in sim.masters:
            if master.leads == (full == "leader"):
                patch.setattr(master._history, "check_space", refuse_space)
        outcome(sim, job_id)
        sim.run(10)

        for line in READERS:
            ended = type_command(sim, line)
            assert ended.status == 0 and "the history is behind" in ended.text, (line, ended.text)
        for target in (export, "-"):
            ended = type_command(sim, f"history --export {target}")
            assert ended.status != 0 and "the export would be incomplete" in ended.text and "fit" not in ended.text
        assert not list(tmp_path.iterdir())

    sim.run(30)
    assert not any("behind" in type_command(sim, line).text for line in READERS)
    assert type_command(sim, f"history --export {export}").status == 0
    assert "FINISHED" in export.read_text()


def test_one_follower_that_cannot_write_leaves_the_answers_whole(monkeypatch: pytest.MonkeyPatch) -> None:
    sim = team_cluster(3)
    follower = next(master for master in sim.masters if not master.leads)
    monkeypatch.setattr(follower._history, "check_space", refuse_space)
    outcome(sim, submit(sim, "batch", batch("fit", "true")))
    sim.run(10)
    ended = type_command(sim, "history --export -")

    assert ended.status == 0 and "FINISHED" in ended.text and "behind" not in ended.text
