"""Which job a word means, among colleagues and in the history."""

import pytest

from tests.features.history.old_cluster import batch, let_the_registry_forget, team_cluster, type_command
from tests.features.jobs.job_cluster import outcome, submit

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("forgotten", ["none", "own", "both"])
def test_a_name_means_ones_own_job_however_old(forgotten: str) -> None:
    sim = team_cluster()
    outcome(sim, submit(sim, "batch", batch("train", "echo", "of-ann") | {"role": "ads"}))
    if forgotten == "own":
        let_the_registry_forget(sim)
    type_command(sim, "submit --name train -- echo of-abe", "abe")
    sim.run(10)
    if forgotten == "both":
        let_the_registry_forget(sim)

    for line in ("show --definition train", "show train", "show train.ads", "show train.0"):
        text = type_command(sim, line).text
        assert "of-ann" in text and "is a job of" not in text, line


def test_a_command_that_takes_a_colleagues_job_says_whose_it_is() -> None:
    sim = team_cluster()
    outcome(sim, submit(sim, "batch", batch("train", "true") | {"role": "ads"}))

    for line in ("wait train", "wait 0", "logs train", "logs train.0", "logs 0.0", "show 0"):
        assert type_command(sim, line, "abe").text.count("train (0) is a job of ann") == 1, line


COMMANDS = ("wait", "show", "logs", "why", "cancel", "kill", "events --job", "tasks --job", "submit --again")


def test_a_part_of_a_name_or_id_means_nothing() -> None:
    sim = team_cluster()
    job_id = submit(sim, "batch", batch("train-small", "true"))
    outcome(sim, job_id)

    for verb in COMMANDS:
        for word in ("train", "'train small'"):
            ended = type_command(sim, f"{verb} {word}")
            assert ended.status != 0 and "if you mean 'train-small'" in ended.text, (verb, word)
        assert "there is no job" in type_command(sim, f"{verb} {job_id[:-1]}").text, verb


@pytest.mark.parametrize("is_forgotten", [False, True])
def test_a_number_that_is_also_a_name_is_refused(is_forgotten: bool) -> None:
    sim = team_cluster()
    ids = []
    for name, command in (("1", "true"), ("42", "false")):
        ids.append(submit(sim, "batch", batch(name, command)))
        outcome(sim, ids[-1])
    if is_forgotten:
        let_the_registry_forget(sim)

    for line in (*(f"{verb} 1" for verb in COMMANDS), "logs 1.0"):
        ended = type_command(sim, line)
        assert ended.status != 0 and "can mean 2 jobs" in ended.text and all(map(ended.text.count, ids)), line
    assert [type_command(sim, f"wait {word}").status for word in (0, *ids)] == [0, 0, 1]
    assert "for a job of that name, give its number: 1" in type_command(sim, "wait 42").text


def test_a_colleagues_names_do_not_block_ones_own_jobs() -> None:
    sim = team_cluster()
    outcome(sim, submit(sim, "batch", batch("fit.0", "echo", "of-ann") | {"role": "ads"}))
    for name in ("0", "fit"):
        type_command(sim, f"submit --name {name} -- sleep 1000", "abe")
    sim.run(10)

    for word in ("0", "fit.0"):
        assert "of-ann" in type_command(sim, f"show {word}").text, word


@pytest.mark.parametrize("word", ["fit.0", "fit.ads"])
def test_a_name_that_is_also_a_part_of_another_job_is_refused(word: str) -> None:
    sim = team_cluster()
    for name in ("fit", word):
        type_command(sim, f"submit --name {name} -- sleep 1000")
    sim.run(10)

    for verb in ("show", "logs", "cancel"):
        assert "can mean 2 jobs" in type_command(sim, f"{verb} {word}").text, verb
    assert type_command(sim, "jobs").text.count("running") == 2
