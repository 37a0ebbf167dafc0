"""Every id that the product makes can be pasted into a shell as it is."""

import shlex
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from mesos_actor.apps.cli.submission.task_options import _of_image
from mesos_actor.features.jobs.batch.state import BatchState
from mesos_actor.features.jobs.service.state import ServiceState
from mesos_actor.features.jobs.specs.fields import program_name
from mesos_actor.features.jobs.specs.jobs import batch_spec
from mesos_actor.features.jobs.specs.services import service_spec
from mesos_actor.isolation.pipeline.paths import sandbox_of
from mesos_actor.protocol import ids
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import (
    CONTAINER_NAME_BYTES,
    AgentId,
    ClusterId,
    ContainerId,
    MasterId,
    OfferId,
    Role,
    run_id,
)
from mesos_actor.protocol.messages.values import Offer
from mesos_actor.protocol.ownership import id_token
from mesos_actor.protocol.resources.bundle import Resources

WORDS = st.one_of(st.text(max_size=80), st.text("ab-.;$'=/ ~@!#*", max_size=12))
NUMBERS = st.integers(0, 1 << 40)


def offer() -> Offer:
    resources = Resources.parse("cpus:9;mem:9999")
    return Offer(offer_id=OfferId("o"), agent_id=AgentId("a"), hostname="h", role=Role("*"), resources=resources)


def assert_plain(name: str) -> None:
    assert shlex.quote(name) == name
    assert not name.startswith("-")


@given(WORDS)
def test_names_made_from_commands_and_images_need_no_quotes(words: str) -> None:
    assert_plain(program_name(words))
    assert_plain(_of_image(words))


@given(WORDS, st.integers(0, (1 << 48) - 1))
def test_container_ids_need_no_quotes_whatever_the_task_is_called(task_id: str, bits: int) -> None:
    name = run_id(task_id, bits)

    assert_plain(name)
    assert_plain(ids.update_id(name, 3))
    assert len(name) <= CONTAINER_NAME_BYTES + 13


@given(NUMBERS, NUMBERS)
def test_ids_of_agents_frameworks_and_offers_need_no_quotes(cluster: int, number: int) -> None:
    name = f"{cluster:016x}"
    assert_plain(ids.agent_id(ClusterId(name), number))
    assert_plain(ids.framework_id(ClusterId(name), number))
    assert_plain(ids.offer_id(MasterId(name), number))


@given(WORDS)
def test_task_ids_of_what_may_be_submitted_need_no_quotes(name: str) -> None:
    group = {"name": name, "command": ["x"], "mem": 0}
    try:
        batch, service = batch_spec({"name": "b", "task": [group]}), service_spec(group)
        batch.check_names()
        service.check_names()
    except InvalidInput:
        return
    tasks = BatchState(batch).place(offer()) + ServiceState(service).place(offer(), 0)
    for task in tasks:
        assert_plain(task.task_id)
        assert_plain(run_id(task.task_id, 1))
    assert len(tasks) == 2


def test_a_name_that_needs_quotes_is_refused_with_one_that_does_not() -> None:
    spec = batch_spec({"name": "b", "task": [{"name": "my job; rm", "command": ["x"]}]})

    with pytest.raises(InvalidInput, match="would need quotes in a shell; call it 'my-job-rm'"):
        spec.check_names()


def test_a_plain_name_stays_as_it_is() -> None:
    assert run_id("count.0", 10) == ContainerId("count.0.00000000000a")
    assert program_name("/usr/bin/python3 -c x") == "python3"
    assert program_name("hostname; true") == "hostname"


@given(WORDS)
def test_a_unix_socket_fits_into_the_sandbox_whatever_the_task_is_called(name: str) -> None:
    framework = ids.framework_id(ids.ClusterId("0" * 16), 9_999, id_token(b"", 0))
    sandbox = sandbox_of(Path("/var/lib/mesos-actor/agent"), framework, run_id(name * 64, 0))

    assert len(f"{sandbox}/.s.PGSQL.31000") <= 107
