"""The real cluster that the tests of an integration share."""

import os
import signal
from collections.abc import Iterator

import pytest

from mesos_actor.testing import LocalCluster

AGENT_RESOURCES = "cpus:4;mem:8192"
"""What each agent declares. The agents use process isolation, so the host need not have as much."""
IN_VM = bool(os.environ.get("MESOS_ACTOR_IN_VM"))
"""Read at import, because `two_agents` removes the variable."""
STOP_SIGNALS = (signal.SIGTERM, signal.SIGHUP)


def pytest_configure() -> None:
    """Treat SIGTERM and SIGHUP like Ctrl-C, so that the fixtures stop their clusters."""

    def interrupt(*_: object) -> None:
        for number in STOP_SIGNALS:  # a second signal must not interrupt the clean-up
            signal.signal(number, lambda *_: None)
        raise KeyboardInterrupt

    for number in STOP_SIGNALS:
        signal.signal(number, interrupt)


@pytest.fixture(scope="session")
def two_agents(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalCluster]:
    """A master and the agents `agent0` and `agent1`, which run in this Python environment.

    The environment of the tests names the cluster and its key, so `ClusterExecutor()`, `mesos-actor` and child
    processes find it without arguments. HOME is an empty directory, so no tool reads or writes the user's files. A test
    that stops an agent must start it again.
    """
    directory = tmp_path_factory.mktemp("two_agents")
    with LocalCluster(directory, resources=AGENT_RESOURCES) as cluster, pytest.MonkeyPatch.context() as patch:
        for name in [name for name in os.environ if name.startswith(("MESOS_ACTOR_", "XDG_"))]:
            patch.delenv(name)
        patch.setenv("HOME", str(tmp_path_factory.mktemp("home")))
        patch.setenv("MESOS_ACTOR_MASTERS", cluster.masters)
        patch.setenv("MESOS_ACTOR_KEY_DIR", str(cluster.key_dir))
        yield cluster


@pytest.fixture
def limiting_agent(two_agents: LocalCluster) -> Iterator[str]:
    """A third agent, which enforces memory limits. Yields the constraint that selects it. Needs cgroup v2:

    pytest=".venv/integration-NAME/bin/pytest -c integrations/pytest.ini"
    scripts/vm --user-mode -- $pytest integrations/NAME/tests -k out_of_memory
    """
    if not IN_VM:
        pytest.skip("needs cgroup v2; see limiting_agent in integrations/conftest.py")
    agent = two_agents.start_agent("limiting", "--isolation", "cgroups")
    try:
        yield "isolation==cgroups"
    finally:
        agent.stop()
        del two_agents.members["limiting"]
