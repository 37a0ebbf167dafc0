"""One registry of messages: everything declared is frozen, documented and has a name of its own."""

import importlib
import re
from collections.abc import Iterator
from types import MethodType, ModuleType
from typing import get_args

import pytest

from mesos_actor.actors import agent, executor, master
from mesos_actor.actors.composition import marked
from mesos_actor.actors.framework import Framework
from mesos_actor.actors.framework_parts import driver
from mesos_actor.actors.master_parts.leader_term import PARTS
from mesos_actor.features.agent_extensions import AGENT_EXTENSIONS
from mesos_actor.features.extensions import MASTER_EXTENSIONS
from mesos_actor.features.jobs.hosting.hosted import HostedScheduler
from mesos_actor.features.jobs.hosting.mail_problems import MailProblems
from mesos_actor.features.jobs.hosting.runner import SchedulerRunner
from mesos_actor.features.mesos_api import gateway, http_agent
from mesos_actor.features.mesos_api.scheduler.http_framework import HttpFramework
from mesos_actor.features.slurm.mailer import Mailer
from mesos_actor.protocol.access import REQUEST_RIGHTS
from mesos_actor.protocol.messages import MESSAGES, RECORDS
from mesos_actor.protocol.messages.base import Message, Record
from mesos_actor.protocol.messages.clients import ChangeRequest
from mesos_actor.protocol.messages.registry import RECORD_KINDS, Command
from mesos_actor.protocol.senders import Sender
from tests.actors.agent_bench import SETTINGS
from tests.structure.sources import ROOT

ALL: list[type[Message] | type[Record]] = [*MESSAGES.values(), *RECORDS.values()]


@pytest.mark.parametrize("cls", ALL, ids=lambda cls: cls.__name__)
def test_declared_class_is_frozen_and_documented(cls: type[Message] | type[Record]) -> None:
    assert cls.__struct_config__.frozen
    assert cls.__struct_config__.tag == cls.__name__
    assert cls.__doc__ and cls.__doc__.strip()


def test_no_name_is_used_twice() -> None:
    assert len(ALL) == len({cls.__name__ for cls in ALL})


def _port_modules() -> Iterator[ModuleType]:
    for folder in (ROOT / "mesos_actor").iterdir():
        for path in folder.rglob("*.py"):
            if re.search(r"^ACCEPTS\b", path.read_text(), re.MULTILINE):
                yield importlib.import_module(".".join(path.relative_to(ROOT).with_suffix("").parts))


def test_it_is_declared_who_may_send_each_message() -> None:
    """A handler that names no sender, or a message that nobody takes, would be a hole that nobody sees."""
    master_parts = (master.Master, *PARTS, *MASTER_EXTENSIONS, Mailer, MailProblems)
    framework = driver.FrameworkActor(Framework(), SETTINGS.masters)
    handlers = [*agent.Agent(SETTINGS)._parts.messages.values(), *framework._parts.messages.values()]
    composed = [type(handler.__self__) for _, handler in handlers if isinstance(handler, MethodType)]
    agent_parts = (*http_agent.PARTS, *AGENT_EXTENSIONS)
    framework_parts = (driver.FrameworkActor, executor.ExecutorActor, SchedulerRunner, HostedScheduler)
    gateway_parts = (gateway.MasterGateway, *gateway.PARTS, HttpFramework)

    senders = dict.fromkeys(get_args(Command), Sender.PORT)  # these reach the registry inside Propose
    for part in (*master_parts, *composed, *agent_parts, *framework_parts, *gateway_parts):
        for _, method in marked(part):
            for kind in getattr(method, "__handles__", ()):
                senders[kind] = method.__sender__
    for port in _port_modules():
        senders.update(port.ACCEPTS)

    assert [name for name, kind in MESSAGES.items() if not isinstance(senders.get(kind), Sender)] == []


def test_a_new_leader_takes_in_every_kind_of_record() -> None:
    """One that nobody recovers would be forgotten with the leader that wrote it."""
    recovered = {
        method.__recovers__
        for part in (*PARTS, *MASTER_EXTENSIONS)
        for _, method in marked(part)
        if hasattr(method, "__recovers__")
    }

    assert recovered == set(RECORD_KINDS)


def test_every_request_is_authorized_as_one() -> None:
    """Named operators, the gateway and the audit log all depend on a request's sender and on its place in
    `ChangeRequest`."""
    handlers = [
        method for part in (*PARTS, *MASTER_EXTENSIONS) for _, method in marked(part) if hasattr(method, "__handles__")
    ]
    requests = {
        kind for one in handlers if one.__sender__ in (Sender.OPERATOR, Sender.OWNER) for kind in one.__handles__
    }

    assert requests == set(get_args(ChangeRequest)), (
        "list a request in ChangeRequest; declare Sender.OPERATOR or OWNER (docs/internals/recipes.md)"
    )
    assert set(REQUEST_RIGHTS) <= {kind.__name__ for kind in requests}
