"""`sbatch`, and the submission that `srun` shares with it."""

from __future__ import annotations

import base64
import os
import socket
import sys
import time
from pathlib import Path
from typing import Any

from ....protocol import passed_variables
from ....protocol.errors import InvalidInput
from ....protocol.ids import FrameworkId, Role, id_number
from ....protocol.messages.access import MAX_SECRET_BYTES, PutSecret, SecretValue
from ....protocol.messages.bounds import MAX_CARRIED_BYTES
from ....runtime.client import Client, new_id
from ...jobs.hosting.submission import Submission
from ...jobs.summary import is_over
from ..allocation import PACKED
from ..listing import COMPLETED, LIVE, JobId
from ..options import SBATCH, Options, directives, from_variables, merged
from ..planning import Origin, batch_of, parse_dependencies, plan
from ..request import LABEL
from ..scheduler import SlurmJob
from . import cluster, sandbox
from .inherited import passed, working_directory

OPTIONS = SBATCH


async def _dependencies(client: Client, text: str, name: str) -> list[tuple[str, FrameworkId]]:
    found = []
    for kind, word in parse_dependencies(text):
        if kind == "singleton":
            jobs = await cluster.read_jobs(client, age_s=60)
            same = (one for one in jobs if (one.request.name, one.request.user) == (name, cluster.user_name()))
            found += [("afterany", one.framework_id) for one in same if any(of.state in LIVE for of in one.entries)]
            continue
        jobs = await cluster.read_jobs(client, [JobId(int(word))])
        if not (ids := [one.framework_id for one in jobs if one.number == int(word)]):  # perhaps a batch of `submit`
            ids = [row["framework_id"] for row in await client.query("frameworks", {"number": str(int(word))})]
        if not ids:
            raise InvalidInput(f"Job dependency problem: there is no job {word}; give an id that sbatch has printed")
        found.append((kind, ids[0]))
    return found


async def submit(client: Client, options: Options, command: str, script: bytes = b"", packed: str = "") -> FrameworkId:
    """Submit a job, and return its id. Without a script it is for `srun`. Raises InvalidInput, Unavailable."""
    origin = Origin(cluster.user_name(), socket.gethostname(), working_directory({}), int(time.time()), command)
    warning = options.get("signal", "").upper().removeprefix("B:").partition("@")[0]
    options = options | {"chdir": working_directory(options)}
    signal = cluster.signal_number(warning) if "signal" in options else 0
    request, group, fits = plan(options, origin, await cluster.read_hosts(client), signal)
    after = await _dependencies(client, options.get("dependency", ""), request.name)
    accounts = await cluster.read_accounts(client)
    role = request.account if request.account in accounts else accounts[0]
    request = request._replace(
        account=request.account or role.strip("*"),
        dependencies=[(kind, id_number(other)) for kind, other in after],
        needs_any="?" in options.get("dependency", ""),
        begin_s=cluster.unix_time_s(options["begin"], is_future=True) if "begin" in options else 0,
        is_attended=not script,
        may_requeue=request.may_requeue and bool(script),
    )
    labels = {LABEL: request.encode()}
    secret = passed_variables.PREFIX + new_id()
    if script:
        group["files"] = [{"name": sandbox.SCRIPT, "data": base64.b64encode(script).decode(), "executable": True}]
    if client.keys is None:  # there are no secrets then
        group["env"] = {cluster.INSECURE: "1", PACKED: packed}
    elif packed:
        group["secrets"] = [secret]
        labels[passed_variables.SECRET_LABEL] = secret
    if len(variables := passed_variables.encode({PACKED: packed})) > MAX_SECRET_BYTES:
        raise InvalidInput("the environment and the arguments are too large; choose the variables with --export")
    spec: dict[str, Any] = batch_of(request, group, role, list(dict.fromkeys(other for _, other in after)))
    message = Submission("batch", spec, labels, "slurm").message(new_id(), SlurmJob(spec), len(request.indexes()))
    if "secrets" in group:
        await client.order(PutSecret(new_id(), Role(role), SecretValue(secret, variables)))
    framework_id = FrameworkId((await client.order(message)).data.decode())
    if not fits and "quiet" not in options:
        text = f"job {id_number(framework_id)} waits until the cluster has more or larger hosts; see: sinfo -Nl"
        print(f"{'sbatch' if script else 'srun'}: warning: {text}", file=sys.stderr)
    return framework_id


def _read_script(options: Options, words: list[str]) -> tuple[str, bytes]:
    """Return the script's name and content."""
    if "wrap" in options:
        if words:
            raise InvalidInput("Script arguments not permitted with --wrap option")
        return "wrap", os.fsencode(f"#!/bin/sh\n{options['wrap']}\n")
    try:
        with Path(words[0]).open("rb") if words else sys.stdin.buffer as file:
            script = file.read(MAX_CARRIED_BYTES + 1)
    except OSError as error:
        raise InvalidInput(f"Unable to open file {''.join(words[:1])}: {error.strerror}") from None
    problems = {
        "Batch script is empty!": not script.strip(),
        "This does not look like a batch script. Its first line must be like: #!/bin/sh": not script.startswith(b"#!"),
        "Batch script contains DOS line breaks (\\r\\n); convert it with dos2unix": b"\r\n" in script,
        f"Batch script is larger than {MAX_CARRIED_BYTES >> 20} MiB": len(script) > MAX_CARRIED_BYTES,
    }
    if problem := next((text for text, holds in problems.items() if holds), ""):
        raise InvalidInput(problem)
    return (os.path.abspath(words[0]) if words else "sbatch"), script  # noqa: PTH100 - a link keeps its name


async def wait(client: Client, framework_id: FrameworkId) -> int:
    """Wait for a job's end, and return the highest exit status of its tasks; 1 for any other way of not completing."""
    while (row := await client.wait_for(framework_id, "over", 3_600)) is not None and not is_over(row):
        pass
    ids = [JobId(id_number(framework_id))]
    entries = cluster.entries_of(await cluster.read_jobs(client, ids), ids)
    return max((int(one.exit_code.partition(":")[0]) or int(one.state != COMPLETED) for one in entries), default=1)


def main(given: Options, words: list[str]) -> int:
    """Submit a script."""
    command, script = _read_script(given, words)
    stronger = merged(from_variables(os.environ), given)
    own = directives(os.fsdecode(script), "ignore-pbs" not in stronger) if "wrap" not in given else {}
    if "wrap" in own:
        raise InvalidInput("--wrap is for the command line; write the command below the directives")
    options = merged(own, stronger)
    packed = passed(options, words[1:])
    framework_id = cluster.connection().ask(lambda client: submit(client, options, command, script, packed))
    if "quiet" not in options or "parsable" in options:
        print(f"{'' if 'parsable' in options else 'Submitted batch job '}{id_number(framework_id)}", flush=True)
    if "wait" not in options:
        return 0
    return cluster.connection(is_patient=True).ask(lambda client: wait(client, framework_id))
