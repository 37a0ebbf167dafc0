"""`sbatch`, and the submission that `srun` shares with it."""

from __future__ import annotations

import base64
import os
import socket
import sys
import time
from pathlib import Path

from ....protocol import passed_variables
from ....protocol.errors import InvalidInput
from ....protocol.ids import FrameworkId, Role, id_number
from ....protocol.messages.access import MAX_SECRET_BYTES, PutSecret, SecretValue
from ....protocol.messages.bounds import MAX_CARRIED_BYTES
from ....runtime.client import Client, new_id
from ...jobs.hosting.submission import Submission
from ...jobs.summary import is_over
from ..allocation import PACKED
from ..hosts import partitions_of
from ..listing import COMPLETED, LIVE, Entry, JobId
from ..options import Options, directives, hint_warnings, merged, parse_time_limit
from ..planning import Origin, Plan, batch_of, parse_dependencies, plan
from ..request import LABEL
from ..scheduler import SlurmJob
from ..tables.jobs import SBATCH
from . import cluster, sandbox
from .inherited import passed, refuse_overwritten_input, working_directory

OPTIONS = SBATCH


async def _resolve_dependencies(client: Client, text: str, job_name: str) -> list[tuple[str, FrameworkId]]:
    """Return the kind and the framework of each job that a value of `--dependency` waits for."""
    dependencies = []
    for kind, job_id in parse_dependencies(text):
        if kind == "singleton":
            namesakes = await _live_jobs_named(client, job_name)
            dependencies += [("afterany", framework_id) for framework_id in namesakes]
        else:
            dependencies.append((kind, await _find_framework(client, job_id)))
    return dependencies


async def _live_jobs_named(client: Client, name: str) -> list[FrameworkId]:
    user = cluster.user_name()
    jobs = await cluster.read_jobs(client, age_s=cluster.COMPLETING_AGE_S)
    namesakes = [job for job in jobs if job.request.name == name and job.request.user == user]
    return [job.framework_id for job in namesakes if any(entry.state in LIVE for entry in job.entries)]


async def _find_framework(client: Client, job_id: str) -> FrameworkId:
    number = int(job_id)
    for job in await cluster.read_jobs(client, [JobId(number)]):
        if job.number == number:
            return job.framework_id

    # It may be a batch of `mesos-actor submit`.
    rows = await client.query("frameworks", {"number": str(number)})
    if not rows:
        raise InvalidInput(f"Job dependency problem: there is no job {job_id}; give an id that sbatch has printed")
    return FrameworkId(rows[0]["framework_id"])


async def _plan_job(client: Client, options: Options, command: str, role: str) -> Plan:
    origin = Origin(
        user=cluster.user_name(),
        submit_host=socket.gethostname(),
        submit_dir=working_directory({}),
        submitted_s=int(time.time()),
        command=command,
    )
    options = options | {"chdir": working_directory(options)}
    refuse_overwritten_input(options)

    signal = 0
    if "signal" in options:
        name, _, _ = options["signal"].upper().removeprefix("B:").partition("@")
        signal = cluster.signal_number(name)

    hosts = await cluster.read_hosts(client)
    asked_s = parse_time_limit(options["time"]) if "time" in options else None
    partition = options.get("partition", partitions_of(hosts)[0])
    limit_s = await cluster.ask_time_limit_s(client, asked_s, partition, role=role)
    return plan(options, origin, hosts, signal, limit_s)


async def submit(client: Client, options: Options, command: str, script: bytes = b"", packed: str = "") -> FrameworkId:
    """Submit a job, and return its id. Without a script it is for `srun`. Raises InvalidInput, Unavailable."""
    # An account that is no role here is only recorded, and the job gets the default role.
    accounts = await cluster.read_accounts(client)
    role = accounts[0]
    if options.get("account") in accounts:
        role = options["account"]

    request, group, fits = await _plan_job(client, options, command, role)
    dependencies = await _resolve_dependencies(client, options.get("dependency", ""), request.name)

    begin_s = 0
    if "begin" in options:
        begin_s = cluster.unix_time_s(options["begin"], is_future=True)

    request = request._replace(
        account=request.account or role.strip("*"),
        dependencies=[(kind, id_number(awaited_id)) for kind, awaited_id in dependencies],
        needs_any="?" in options.get("dependency", ""),
        begin_s=begin_s,
        is_attended=not script,
        may_requeue=request.may_requeue and bool(script),
    )
    labels = {LABEL: request.encode()}
    if script:
        group["files"] = [{"name": sandbox.SCRIPT, "data": base64.b64encode(script).decode(), "executable": True}]

    # The submitter's environment may hold passwords, so it travels as a secret.
    secret = passed_variables.PREFIX + new_id()
    if client.keys is None:  # there are no secrets then
        group["env"] = {cluster.INSECURE: "1", PACKED: packed}
    elif packed:
        group["secrets"] = [secret]
        labels[passed_variables.SECRET_LABEL] = secret
    variables = passed_variables.encode({PACKED: packed})
    if len(variables) > MAX_SECRET_BYTES:
        raise InvalidInput("the environment and the arguments are too large; choose the variables with --export")

    awaited_ids = list(dict.fromkeys(awaited_id for _, awaited_id in dependencies))
    spec = batch_of(request, group, role, awaited_ids)
    message = Submission("batch", spec, labels, "slurm").message(new_id(), SlurmJob(spec), len(request.indexes()))
    if "secrets" in group:
        await client.order(PutSecret(new_id(), Role(role), SecretValue(secret, variables)))
    result = await client.order(message)
    framework_id = FrameworkId(result.data.decode())

    if not fits and "quiet" not in options:
        text = f"job {id_number(framework_id)} waits until the cluster has more or larger hosts; see: sinfo -Nl"
        program = "sbatch" if script else "srun"
        print(f"{program}: warning: {text}", file=sys.stderr)
    return framework_id


def _read_script(options: Options, words: list[str]) -> tuple[str, bytes]:
    """Return the script's name and content."""
    if "wrap" in options:
        if words:
            raise InvalidInput("Script arguments not permitted with --wrap option")
        return "wrap", os.fsencode(f"#!/bin/sh\n{options['wrap']}\n")

    read_limit = MAX_CARRIED_BYTES + 1  # one more shows that it is too large
    try:
        if words:
            name = os.path.abspath(words[0])  # noqa: PTH100 - a link keeps its name
            with Path(words[0]).open("rb") as file:
                script = file.read(read_limit)
        else:
            name = "sbatch"
            script = sys.stdin.buffer.read(read_limit)
    except OSError as error:
        raise InvalidInput(f"Unable to open file {''.join(words[:1])}: {error.strerror}") from None

    _check_script(script)
    return name, script


def _check_script(script: bytes) -> None:
    if not script.strip():
        raise InvalidInput("Batch script is empty!")
    if not script.startswith(b"#!"):
        raise InvalidInput("This does not look like a batch script. Its first line must be like: #!/bin/sh")
    if b"\r\n" in script:
        raise InvalidInput("Batch script contains DOS line breaks (\\r\\n); convert it with dos2unix")
    if len(script) > MAX_CARRIED_BYTES:
        raise InvalidInput(f"Batch script is larger than {MAX_CARRIED_BYTES >> 20} MiB")


async def wait(client: Client, framework_id: FrameworkId) -> int:
    """Wait for a job's end, and return the highest exit status of its tasks; 1 for any other way of not completing."""
    while True:
        row = await client.wait_for(framework_id, "over", 3_600)
        if row is None or is_over(row):
            break

    ids = [JobId(id_number(framework_id))]
    jobs = await cluster.read_jobs(client, ids)
    return max(map(_exit_status, cluster.entries_of(jobs, ids)), default=1)


def _exit_status(entry: Entry) -> int:
    if entry.state == COMPLETED:
        return 0
    status, _, _signal = entry.exit_code.partition(":")
    return int(status) or 1


def main(command_line: Options, words: list[str]) -> int:
    """Submit a script."""
    command, script = _read_script(command_line, words)

    in_script: Options = {}
    if "wrap" not in command_line:
        in_script = directives(os.fsdecode(script), reads_foreign="ignore-pbs" not in command_line)
    if "wrap" in in_script:
        raise InvalidInput("--wrap is for the command line; write the command below the directives")
    options = merged(in_script, command_line)
    for warning in hint_warnings(SBATCH, options):
        print(f"sbatch: warning: {warning}", file=sys.stderr)

    packed = passed(options, words[1:])
    framework_id = cluster.connection().ask(lambda client: submit(client, options, command, script, packed))
    if "parsable" in options:
        print(id_number(framework_id), flush=True)
    elif "quiet" not in options:
        print(f"Submitted batch job {id_number(framework_id)}", flush=True)

    if "wait" not in options:
        return 0
    return cluster.connection(is_patient=True).ask(lambda client: wait(client, framework_id))
