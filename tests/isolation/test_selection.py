"""Which isolation an agent gets, and what it is told where it gets none."""

from typing import Literal

import pytest

from mesos_actor.isolation.cgroups.host import Missing
from mesos_actor.isolation.selection import Choice, choose
from mesos_actor.protocol.errors import ConfigError

MISSING = (Missing("this host has no cgroup v2", "boot another kernel"), Missing("x cannot be written", "be root"))
Asked = Literal["cgroups", "process"] | None


@pytest.mark.parametrize("may_fall_back", [True, False])
@pytest.mark.parametrize("asked", ["cgroups", None])
def test_cgroups_are_the_default_where_the_host_can(asked: Asked, may_fall_back: bool) -> None:
    assert choose(asked, may_fall_back=may_fall_back, missing=()) == Choice("cgroups")


@pytest.mark.parametrize("may_fall_back", [True, False])
@pytest.mark.parametrize("missing", [(), MISSING])
def test_explicit_process_isolation_gives_no_warning(may_fall_back: bool, missing: tuple[Missing, ...]) -> None:
    assert choose("process", may_fall_back=may_fall_back, missing=missing) == Choice("process")


@pytest.mark.parametrize(("asked", "may_fall_back"), [("cgroups", True), ("cgroups", False), (None, False)])
def test_a_host_without_cgroups_is_refused_with_all_causes(asked: Asked, may_fall_back: bool) -> None:
    with pytest.raises(ConfigError) as caught:
        choose(asked, may_fall_back=may_fall_back, missing=MISSING)
    assert str(caught.value) == (
        "isolation: cgroups cannot be used on this host: this host has no cgroup v2: boot another kernel; x cannot be "
        "written: be root; or start the agent with --isolation process, which enforces no limits"
    )


def test_a_one_host_cluster_runs_without_cgroups_and_warns() -> None:
    choice = choose(None, may_fall_back=True, missing=MISSING)

    assert choice.name == "process"
    assert choice.warning.startswith("tasks are not kept apart") and len(choice.warning) < 120
    assert "--isolation" not in choice.warning and choice.cause.startswith("this host has no cgroup v2")


def test_confinement_is_refused_where_it_would_have_no_effect() -> None:
    Choice("cgroups").require_confinement()
    with pytest.raises(ConfigError, match="confines no task"):
        choose(None, may_fall_back=True, missing=MISSING).require_confinement()
