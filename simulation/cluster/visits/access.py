"""Simulated command-line sessions (visits) that need an access right: `exec` in a task, and the life cycles of a
guest's key and of a secret.
"""

import hashlib

from mesos_actor.protocol.ids import Address, ContainerId, FrameworkId, Principal, Role
from mesos_actor.protocol.keys import key_id
from mesos_actor.protocol.messages.access import (
    Invite,
    Join,
    PutSecret,
    RemoveSecret,
    RevokeKeys,
    SecretValue,
    SetHttpSecret,
    SignIn,
)
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.exec_sessions import (
    AttachContainer,
    ControlExec,
    ExecResult,
    ReadExec,
    StartExec,
    StartForward,
    WriteExec,
)
from mesos_actor.protocol.messages.values import Command
from mesos_actor.protocol.ownership import INVITED_PRINCIPAL
from mesos_actor.simulation.cluster import workload
from mesos_actor.simulation.cluster.visits.terminal import GaveUp, Terminal, expect, is_done

OTHER_USER = "stranger"
"""A user with a valid key, who owns no job and is in no team."""
INVITATION_MS = 600_000
"""The time for which a guest's invitation is valid."""
KEY_CHARS = 40
"""The length of a simulated key or token."""


async def enter_task(owner: Terminal, job_id: FrameworkId, step: workload.EnterTask) -> None:
    """Open a session in a running task, which echoes its input. Another user must get neither a session nor output."""
    tasks = await owner.query("tasks", {"framework_id": job_id, "state": "RUNNING"})
    if not tasks or not tasks[0].get("agent_address"):
        return
    agent: Address = tasks[0]["agent_address"]
    container_id: ContainerId = tasks[0]["container_id"]

    other_user = Terminal(owner.sim, OTHER_USER)
    answer = await other_user.ask(_opening(other_user, step, other_user.new_id(), container_id), agent)
    expect(not isinstance(answer, ExecResult), f"another user's {step.how} in {tasks[0]['task_id']} was not refused")

    session = owner.new_id()
    await _use_session(owner, _opening(owner, step, session, container_id), agent)
    if step.how != "attach":
        await _use_session(owner, WriteExec(owner.new_id(), session, 0, session.encode()), agent)
        answer = await other_user.ask(ReadExec(other_user.new_id(), session, 0), agent)
        expect(not isinstance(answer, ExecResult), f"another user has read from the session {session}")
        echo = await _use_session(owner, ReadExec(owner.new_id(), session, 0), agent)
        expect(echo.data == session.encode() or echo.wait_status is not None, f"{session} has echoed {echo.data!r}")
    if step.hangs_up:
        await _use_session(owner, ControlExec(owner.new_id(), session, hang_up=True), agent)


def _opening(terminal: Terminal, step: workload.EnterTask, session: str, container_id: ContainerId) -> Message:
    match step.how:
        case "exec":
            return StartExec(terminal.new_id(), session, container_id, Command(("cat",), input=True))
        case "attach":
            return AttachContainer(terminal.new_id(), session, container_id)
        case "forward":
            return StartForward(terminal.new_id(), session, container_id)


async def _use_session(terminal: Terminal, request: Message, agent: Address) -> ExecResult:
    answer = await terminal.ask(request, agent)
    if not isinstance(answer, ExecResult) or answer.error:
        raise GaveUp  # the task has ended or has no port, or its owner has left the team
    return answer


async def invite_guest(operator: Terminal, step: workload.InviteGuest) -> None:
    """An invitation for one key must admit one key, and after a revocation nothing of the guest may be left."""
    guest = f"guest-{operator.new_id()}"

    def digest_of(purpose: str) -> str:
        return hashlib.sha256(f"{guest} {purpose}".encode()).hexdigest()

    token = digest_of("token")[:KEY_CHARS]
    invitation = Invite(operator.new_id(), token, guest, 1, INVITATION_MS, step.valid_ms)
    if not (await operator.query("access"))[0]["enforced"]:
        expect(not is_done(await operator.ask(invitation)), f"{guest} was invited, and there is no access table")
        return

    await _request(operator, invitation)
    holder = Terminal(operator.sim, INVITED_PRINCIPAL + key_id(token))
    await _request(holder, Join(holder.new_id(), digest_of("key")[:KEY_CHARS], "laptop"))
    second = await holder.ask(Join(holder.new_id(), digest_of("second key")[:KEY_CHARS], "laptop"))
    expect(not is_done(second), f"an invitation for one key of {guest} has admitted two")

    await _request(
        operator, SetHttpSecret(operator.new_id(), digest_of("http"), Principal(guest), "http", step.valid_ms)
    )
    browser = Terminal(operator.sim, guest)
    session = await browser.ask(SignIn(browser.new_id(), digest_of("session"), link=digest_of("link")))
    expect(not is_done(session), f"{guest} has signed in with a link that was never made")
    ended = await operator.ask(SignIn(operator.new_id(), "", signs_out=digest_of("http")))
    expect(step.valid_ms or not is_done(ended), f"a sign-out has ended the HTTP secret of {guest}")

    if not step.valid_ms:
        expect(await operator.query("keys", {"name": guest}), f"{guest} has joined, and is not listed")
        await _request(operator, RevokeKeys(operator.new_id(), guest))
        left = await operator.query("keys", {"name": guest})
        expect(not left, f"{guest} was revoked, and still has {left}")


async def use_secret(terminal: Terminal, role: Role) -> None:
    """A secret must be listed from when it is set until it is removed."""
    name = f"secret-of-{terminal.new_id()}"
    for value in (b"the first value", b"the second value"):
        await _request(terminal, PutSecret(terminal.new_id(), role, SecretValue(name, value)))
        rows = await terminal.query("secrets", {"name": name})
        expect(len(rows) == 1, f"the secret {name} was set, and is listed as {rows}")

    await _request(terminal, RemoveSecret(terminal.new_id(), role, name))
    expect(not await terminal.query("secrets", {"name": name}), f"the secret {name} was removed, and is still listed")


async def _request(terminal: Terminal, request: Message) -> None:
    answer = await terminal.ask(request)
    expect(is_done(answer), f"{terminal.user} has sent {request!r}, and got {answer!r}")
