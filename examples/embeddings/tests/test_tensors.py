"""A tensor arrives as it was and without the rest of its storage, as an argument, a result or in an exception."""

import io
import pickle
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
import torch

from mesos_actor.features.calls.shell.results import opened, raised, returned
from mesos_actor.features.calls.wire import WorkerSettings
from mesos_actor.features.workers.shell.parcels import CallPickler

CUTS: dict[str, Callable[[Any], Any]] = {
    "row": lambda whole: whole[7],
    "column": lambda whole: whole[:, 7],
    "number": lambda whole: whole[7, 7],
    "nothing": lambda whole: whole[:0],
    "repeated": lambda whole: whole[7].expand(2, -1),
    "uint16": lambda whole: whole.to(torch.uint16)[7],
    "no uint16": lambda whole: whole.to(torch.uint16)[:0],
    "float8": lambda whole: (whole % 8).to(torch.float8_e4m3fn)[7],
    "conjugate": lambda whole: (whole * 1j)[7].conj(),
    "with a gradient": lambda whole: whole.requires_grad_()[7],
    "parameter": lambda whole: torch.nn.Parameter(whole[7]),
    "sparse": lambda whole: whole[7].to_sparse(),
}


def send(way: str, value: Any, path: Path) -> tuple[Any, int]:
    if way == "argument":
        file = io.BytesIO()
        CallPickler(file, protocol=5).dump(value)
        return pickle.loads(file.getvalue()), file.tell()  # noqa: S301

    settings = WorkerSettings((3, 11), 1, inline_result_bytes=1 << 24)
    data = returned(value, path, settings) if way == "result" else raised(ValueError(value), path, settings)[0]
    result, error = opened([data])
    return error.args[0] if error else result, len(data)


@pytest.mark.parametrize("cut", CUTS)
@pytest.mark.parametrize("way", ["argument", "result", "exception"])
def test_a_slice_travels_alone(tmp_path: Path, way: str, cut: str) -> None:
    sent = CUTS[cut](torch.arange(250_000.0).reshape(500, 500))
    (arrived, again), size_bytes = send(way, (sent, sent), tmp_path / "result")

    assert size_bytes < 50_000
    assert arrived is again and type(arrived) is type(sent)
    assert arrived.dtype == sent.dtype
    assert arrived.shape == sent.shape
    assert arrived.requires_grad == sent.requires_grad
    assert arrived.to_dense().tolist() == sent.to_dense().tolist()
