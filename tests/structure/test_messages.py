"""One registry of messages: everything declared is frozen, documented and has a name of its own."""

from __future__ import annotations

import runpy
from pathlib import Path
from typing import get_args

import pytest

from mesos_actor.actors.composition import marked
from mesos_actor.actors.leader_term import PARTS
from mesos_actor.features.extensions import MASTER_EXTENSIONS
from mesos_actor.protocol.access import ORDER_RIGHTS
from mesos_actor.protocol.messages import MESSAGES, RECORDS
from mesos_actor.protocol.messages.base import Message, Record
from mesos_actor.protocol.messages.clients import Order
from mesos_actor.protocol.messages.registry import RECORD_KINDS
from mesos_actor.protocol.senders import Sender

ALL: list[type[Message] | type[Record]] = [*MESSAGES.values(), *RECORDS.values()]


@pytest.mark.parametrize("cls", ALL, ids=lambda cls: cls.__name__)
def test_declared_class_is_frozen_and_documented(cls: type[Message] | type[Record]) -> None:
    assert cls.__struct_config__.frozen
    assert cls.__struct_config__.tag == cls.__name__
    assert cls.__doc__ and cls.__doc__.strip()


def test_no_name_is_used_twice() -> None:
    assert len(ALL) == len({cls.__name__ for cls in ALL})


def test_it_is_declared_who_may_send_each_message() -> None:
    """A handler that names no sender, or a message that nobody takes, would be a hole that nobody sees."""
    receivers = runpy.run_path(str(Path(__file__).resolve().parents[2] / "scripts/generate/reference"))["receivers"]()

    assert set(MESSAGES) - set(receivers) == set()


def test_a_new_leader_takes_in_every_kind_of_record() -> None:
    """One that nobody recovers would be forgotten with the leader that wrote it."""
    recovered = {
        method.__recovers__
        for part in (*PARTS, *MASTER_EXTENSIONS)
        for _, method in marked(part)
        if hasattr(method, "__recovers__")
    }

    assert recovered == set(RECORD_KINDS)


def test_every_order_is_authorized_as_one() -> None:
    """Named operators, the gateway and the audit log all depend on an order's sender and on its place in `Order`."""
    handlers = [
        method for part in (*PARTS, *MASTER_EXTENSIONS) for _, method in marked(part) if hasattr(method, "__handles__")
    ]
    orders = {kind for one in handlers if one.__sender__ in (Sender.OPERATOR, Sender.OWNER) for kind in one.__handles__}

    assert orders == set(get_args(Order)), "list an order in Order; declare Sender.OPERATOR or OWNER (CONTRIBUTING.md)"
    assert set(ORDER_RIGHTS) <= {kind.__name__ for kind in orders}
