"""The operator chooses the cards, and one that has gone is neither given out nor replaced by one that was left out."""

from pathlib import Path

import pytest

from mesos_actor.isolation.devices.discovery import NVIDIA, Gpu
from mesos_actor.isolation.devices.isolator import GPU_VARIABLE, DevicesIsolator
from mesos_actor.isolation.devices.selection import GpuSelection
from mesos_actor.isolation.pipeline.isolator import IsolatorError
from mesos_actor.protocol.ids import ContainerId, FrameworkId
from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.protocol.messages.health import GpusCounted
from mesos_actor.protocol.messages.values import Command
from mesos_actor.protocol.resources.bundle import Resources

A, B, C = (Gpu(f"0000:{bus}:00.0", NVIDIA, "", (), uuid=f"GPU-{bus}-1") for bus in ("3b", "5e", "af"))


@pytest.mark.parametrize("name", ["1", "0000:5E:00.0", "GPU-5e"])
def test_any_card_can_be_chosen_and_no_other_takes_its_place(name: str) -> None:
    cards = [C, A, B]
    selection = GpuSelection(1, [name], lambda: cards)
    assert selection.present() == (B,)

    cards.remove(B)
    assert selection.count() == GpusCounted(0, (B.address,), lost=(name,))

    cards.append(B)
    assert selection.count() == GpusCounted(1, present={name: name})


@pytest.mark.parametrize(
    ("names", "present"),
    [
        ((), {"1": B.uuid}),
        (("0", "2"), {"2": C.uuid}),
        (("GPU-3b", "GPU-af"), {"GPU-af": "GPU-af"}),
    ],
)
def test_the_count_names_the_cards_that_are_left(names: tuple[str, ...], present: dict[str, str]) -> None:
    cards = [A, B, C]
    selection = GpuSelection(2, names, lambda: cards)
    selection.count()

    cards.remove(A)
    assert selection.count().present == present


def test_without_names_the_first_cards_are_chosen_also_if_their_driver_comes_late() -> None:
    cards: list[Gpu] = []
    selection = GpuSelection(2, (), lambda: cards)
    assert selection.count() == GpusCounted(0)

    cards += A, B, C
    assert selection.present() == (A, B)

    cards.remove(A)
    assert selection.present() == (B,)


def test_a_card_that_has_gone_is_not_given_out_and_its_lack_is_the_hosts_fault(tmp_path: Path) -> None:
    cards = [A, B]
    (tmp_path / "gpus").mkdir()
    isolator = DevicesIsolator(str, tmp_path / "gpus", (), lambda: cards, lambda *_: None)

    def give_one(name: str) -> str:
        launch = LaunchContainer(ContainerId(name), FrameworkId("f"), Command(("true",)), Resources.of(gpus=1))
        return isolator.prepare(launch, "/box").env[GPU_VARIABLE]

    cards.remove(A)
    assert give_one("first") == B.address
    with pytest.raises(IsolatorError) as caught:
        give_one("second")
    assert caught.value.reason == "host"

    cards.append(A)
    assert give_one("third") == A.address


def started_in(work_dir: Path, count: int, *cards: Gpu) -> GpusCounted:
    selection = GpuSelection(count, (), lambda: cards)
    selection.remember_in(work_dir)
    return selection.count()


def test_a_restarted_agent_knows_which_card_has_gone(tmp_path: Path) -> None:
    started_in(tmp_path, 2, A, B, C)

    assert started_in(tmp_path, 2, B, C) == GpusCounted(1, (A.address,), present={"1": B.uuid}, lost=("0",))


def test_the_cards_are_chosen_anew_for_another_declaration(tmp_path: Path) -> None:
    started_in(tmp_path, 3, A, B, C)

    assert started_in(tmp_path, 2, B, C).count == 2


def test_the_cards_are_chosen_anew_after_a_reboot(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    started_in(tmp_path, 2, A, B)
    monkeypatch.setattr("mesos_actor.isolation.devices.selection.boot_id", lambda: "the next")

    assert started_in(tmp_path, 2, B, C).count == 2
