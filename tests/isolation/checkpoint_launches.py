"""Launches with a checkpoint folder, as an agent makes them."""

from msgspec.structs import replace

from mesos_actor.isolation.disk.merging import link_folders
from mesos_actor.isolation.pipeline.volumes import directory_of as path_of
from mesos_actor.isolation.sandbox import read_piece
from mesos_actor.protocol.ids import ContainerId
from mesos_actor.protocol.messages.checkpoints import directory_of
from mesos_actor.protocol.messages.containers import ContainerExited, LaunchContainer
from mesos_actor.protocol.messages.operations import BoundVolume
from mesos_actor.protocol.messages.values import Command
from mesos_actor.protocol.messages.values.commands import HANDED, Checkpoint
from mesos_actor.protocol.resources.bundle import Resources
from tests.isolation.benches import FRAMEWORK, RealBench

FOLDER = BoundVolume(directory_of("key"), "out")
WRITE_STEP = 'cd "$MESOS_SANDBOX" && umask 077 && echo step >out/steps'
READ_STEP = 'cd "$MESOS_SANDBOX" && ! (echo spoilt >>from/a/0/steps) && ! touch from/a/new && cat from/a/0/steps'
ADD_STEP = 'cd "$MESOS_SANDBOX" && echo step >>out/steps'


def with_checkpoint(launch: LaunchContainer) -> LaunchContainer:
    command = replace(launch.command, checkpoint=Checkpoint(FOLDER.path, "line", 1))
    return replace(launch, command=command, volumes=(FOLDER,))


def check_attempts_share_the_folder(bench: RealBench, command: Command) -> None:
    """Run a team's `command`, whose script is ADD_STEP, twice. Then read the folder as `--output-file` does."""
    path_of(bench.work_dir, FOLDER.directory).mkdir(mode=0o700, parents=True)
    for name in map(ContainerId, ("first", "second")):
        bench.send(with_checkpoint(LaunchContainer(name, FRAMEWORK, command, Resources.of(mem=200), private=True)))
        assert bench.expect(ContainerExited, name).exit_status == 0, (bench.sandbox(name) / "stderr").read_text()

    assert read_piece(str(bench.sandbox("second")), "out/steps", 0, 100).data == b"step\nstep\n"


def check_the_folder_is_handed_on(bench: RealBench, writer: LaunchContainer, reader: LaunchContainer) -> None:
    """Run `writer`, whose script is WRITE_STEP, and then `reader`, whose script is READ_STEP."""
    folder = path_of(bench.work_dir, FOLDER.directory)
    folder.mkdir(mode=0o700, parents=True)
    empty = Checkpoint(FOLDER.path, "line", 1, is_handed_on=True, is_resumable=False)
    bench.send(replace(writer, command=replace(writer.command, checkpoint=empty), volumes=(FOLDER,)))
    assert bench.expect(ContainerExited, writer.container_id).exit_status == 0

    links = BoundVolume(directory_of("reader", "links"), HANDED, read_only=True)
    path_of(bench.work_dir, links.directory).mkdir(mode=0o700)
    link_folders(path_of(bench.work_dir, links.directory), {"a/0": folder}, protects_files=False)
    bench.send(replace(reader, command=replace(reader.command, handed=()), volumes=(links,)))

    sandbox = bench.sandbox(reader.container_id)
    assert bench.expect(ContainerExited, reader.container_id).exit_status == 0, (sandbox / "stderr").read_text()
    assert (sandbox / "stdout").read_text() == "step\n"
