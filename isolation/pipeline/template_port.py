"""The port `templates`: renders a task's file templates in a helper process, and replaces the task's files."""

import io
import os
import threading
from functools import partial
from pathlib import Path

import msgspec

from mesos_actor.isolation.launcher.output_note import files_of
from mesos_actor.isolation.pipeline.command import owner_of
from mesos_actor.isolation.pipeline.fetch_target import FetchTarget, relative_parts
from mesos_actor.isolation.pipeline.helper_process import FetchError, run_in_helper, zygote_with
from mesos_actor.isolation.pipeline.paths import sandbox_of
from mesos_actor.isolation.pipeline.volumes import sandbox_owner
from mesos_actor.protocol.errors import MesosActorError
from mesos_actor.protocol.ids import Address, Principal
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.bounds import MAX_CARRIED_BYTES
from mesos_actor.protocol.messages.containers import LaunchContainer, RenderTemplates, TemplatesRendered
from mesos_actor.protocol.ports import BasePort
from mesos_actor.protocol.senders import Sender, may_send
from mesos_actor.runtime.system.portable_calls import memfd_create
from mesos_actor.runtime.system.threads import Threads

ACCEPTS: dict[type[Message], Sender] = {RenderTemplates: Sender.PORT}
"""The messages that this port accepts, and who may send each."""
MAX_WAIT_S = 30
"""The wall-clock limit for rendering a task's templates."""
NOBODY = 65_534
"""The id of the user and group `nobody`, as whom a root agent renders templates."""
_PROGRAM = "from mesos_actor.isolation.pipeline.template_process import main; main()"
_ZYGOTE = zygote_with("mesos_actor.isolation.pipeline.template_process")


def render_files(work_dir: Path, request: RenderTemplates) -> TemplatesRendered:
    """Carry out `request`. Blocks, and never raises."""
    launch = request.launch
    try:
        texts = _rendered(launch, request.facts)
        if request.is_running:
            _replace_files(sandbox_of(work_dir, launch.framework_id, launch.container_id), launch, texts)
    except (FetchError, MesosActorError, OSError, msgspec.ValidationError) as error:
        return TemplatesRendered(launch.container_id, error=f"template: {error}")
    return TemplatesRendered(launch.container_id, texts)


def _rendered(launch: LaunchContainer, facts: bytes) -> tuple[str, ...]:
    owner = None if launch.command.image else owner_of(launch.command.user)
    user = None if owner is None else (owner.user_id, owner.group_id, [owner.group_id])
    if user is None and os.geteuid() == 0:  # root could lift its limits, and the host does not know an image's user
        user = (NOBODY, NOBODY, [NOBODY])
    templates = [(template.path, template.text) for template in launch.command.templates]
    is_late = threading.Event()
    timer = threading.Timer(MAX_WAIT_S, is_late.set)
    timer.daemon = True
    with os.fdopen(memfd_create("templates"), "w+b") as source:
        source.write(msgspec.json.encode([templates, msgspec.Raw(facts)]))
        source.seek(0)
        timer.start()
        try:
            reply = run_in_helper(_PROGRAM, user, source, "/", is_late, is_file=True, zygote=_ZYGOTE)
            texts = msgspec.convert(reply, tuple[str, ...])
        except FetchError as error:
            raise FetchError(f"it takes more than {MAX_WAIT_S} s") if is_late.is_set() else error from None
        finally:
            timer.cancel()
    if len(texts) != len(templates):
        raise FetchError("the process that rendered it has left some out")
    return texts


def _replace_files(sandbox: str, launch: LaunchContainer, texts: tuple[str, ...]) -> None:
    """Each file is replaced at once, so that the program never reads half of it."""
    with FetchTarget(files_of(sandbox), MAX_CARRIED_BYTES, lambda: None, sandbox_owner(sandbox)) as target:
        for template, text in zip(launch.command.templates, texts, strict=True):
            if not template.restarts and template.with_digest_of(text) != template:
                *above, name = relative_parts(template.path, "path")
                target.write((*above, ".template.new"), io.BytesIO(text.encode()), 0o644)
                folder = target.directory(tuple(above))
                os.rename(".template.new", name, src_dir_fd=folder, dst_dir_fd=folder)


class TemplatesPort(BasePort):
    """The port (I/O adapter) that renders tasks' file templates, in answer to RenderTemplates. The agent has at most
    one open request for each task, and each tenant has its own threads.
    """

    def __init__(self, work_dir: Path) -> None:
        self._work_dir = work_dir.absolute()
        self._threads = Threads(2, "templates")

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        if isinstance(message, RenderTemplates) and may_send(ACCEPTS, principal, message):
            work = partial(render_files, self._work_dir, message)
            self._threads.run(work, lambda done: self._outlet.send(sender, done, cause), message.launch.tenant)
        else:
            self._outlet.log("unexpected_message", "warning", kind=type(message).__name__, sender=sender)

    def close(self) -> None:
        self._threads.close()
