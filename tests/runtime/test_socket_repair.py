"""A program that embeds a master keeps a working `socket` module."""

import importlib
import socket


def test_the_registry_leaves_inet_ntop_working() -> None:
    importlib.import_module("mesos_actor.raft.pysyncobj_core")

    assert socket.inet_ntop(socket.AF_INET, bytes([127, 0, 0, 1])) == "127.0.0.1"
