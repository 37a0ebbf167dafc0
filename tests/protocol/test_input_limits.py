"""Each way in refuses an endless, huge or deep input in words, before it has expanded that input."""

import itertools
from collections.abc import Callable
from functools import reduce
from pathlib import Path

import pytest

from mesos_actor import Framework, Jobs
from mesos_actor.apps.daemon.agent_health import gpus_of
from mesos_actor.apps.daemon.config import load_config
from mesos_actor.features.job_client.shell.submitting.job_file import JobFile
from mesos_actor.protocol.errors import ConfigError, InvalidInput, LocalError, MesosActorError
from mesos_actor.protocol.input_limits import check_nesting, take_all
from mesos_actor.testing import FrameworkHarness


def nested(levels: int) -> object:
    return reduce(lambda inner, _: {"a": inner}, range(levels), 1)


def test_the_limits_themselves_are_allowed() -> None:
    items = itertools.count()
    assert take_all(range(3), "items", 3) == [0, 1, 2]
    with pytest.raises(InvalidInput, match="items: has more than 3 items"):
        take_all(items, "items", 3)
    assert next(items) == 4

    check_nesting(nested(32), "key")
    with pytest.raises(InvalidInput, match="key: is nested more than 32 levels"):
        check_nesting(nested(33), "key")


def test_a_value_that_contains_itself_is_refused() -> None:
    loop: list[object] = []
    loop += [loop] * 100

    with pytest.raises(InvalidInput, match="nested more than 32"):
        check_nesting(loop, "key")


@pytest.mark.parametrize(
    ("call", "words"),
    [
        (lambda jobs: jobs.submit(["echo"], each=itertools.repeat("a")), "each: has more than 1,000,000 items"),
        (lambda jobs: jobs.submit(["echo"], after=itertools.repeat("a")), "after: has more than"),
        (lambda jobs: jobs.submit(itertools.repeat("a")), "command: has more than"),
        (lambda jobs: jobs.submit(["echo"], indexes=range(10**30)), "indexes: has more than"),
        (lambda jobs: jobs.submit(["echo"], env=nested(100_000)), "env: is nested more than 32"),
        (lambda jobs: jobs.apply({"task": [{"each": range(10**12)}]}), "task: has more than"),
        (lambda jobs: jobs.apply({"task": nested(100_000)}), "task: is nested more than 32"),
    ],
)
def test_jobs_refuse_before_they_ask_the_cluster(call: Callable[[Jobs], object], words: str) -> None:
    with pytest.raises(InvalidInput, match=words):
        call(Jobs(insecure=True))


@pytest.mark.parametrize("action", ["revive", "suppress", "reconcile", "request_demand", "watch_gang", "accept_gang"])
def test_a_framework_refuses_an_endless_iterable(action: str) -> None:
    class Endless(Framework):
        def on_registered(self, framework_id: str) -> None:
            with pytest.raises(LocalError, match="has more than 1,000,000 items"):
                getattr(self, action)(itertools.repeat("a"))
            refused.append(action)

    refused: list[str] = []
    FrameworkHarness(Endless())

    assert refused == [action]


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("\n" + "a." * 500 + "a = 1", "nested more than 32 levels"),
        ("\n[[ " + "\"a.\" . 'b'." * 250 + "a]]", "nested more than 32 levels"),
        ("\na = " + "[" * 5_000, "nested more than 32 levels"),
        ('\nname\N{NO-BREAK SPACE}= "a"', "column 5 has U[+]00A0 NO-BREAK SPACE"),
        ("\nname = “a”", "column 8 has U[+]201C LEFT DOUBLE QUOTATION MARK"),
    ],
    ids=lambda text: text[:12],
)
def test_job_files_and_settings_share_their_parser(tmp_path: Path, text: str, words: str) -> None:
    (path := tmp_path / "a.toml").write_text(text)

    for read in (JobFile, lambda path: load_config({}, {}, path)):
        with pytest.raises(MesosActorError, match=words):
            read(path)


def test_a_host_cannot_declare_millions_of_gpus() -> None:
    with pytest.raises(ConfigError, match="is more than 4,096 GPUs"):
        gpus_of(load_config({"resources": "gpus:99999999"}, {}), "process")
