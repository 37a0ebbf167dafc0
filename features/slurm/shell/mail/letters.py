"""Writes the mails that Slurm would give its MailProg: a subject and variables. Unlike Slurm's, they have a body."""

import json
import signal
import sys
from collections import Counter
from collections.abc import Iterator
from itertools import islice

import msgspec

from mesos_actor.features.jobs.hosting.outbox import MAX_WAITING, Letter
from mesos_actor.features.jobs.specs.notify import are_addresses
from mesos_actor.features.slurm.allocation import CLUSTER_NAME
from mesos_actor.features.slurm.listing import SlurmJobRow
from mesos_actor.features.slurm.mail import JOB_TIMEOUT_S, Mail, mails_due
from mesos_actor.features.slurm.shell import formats
from mesos_actor.protocol.ids import id_number
from mesos_actor.protocol.suggestions import command

MAX_MAILS = 1_000
"""The most mails for one change of one job, so that a large array does not hold up the mail of others."""
MAX_NAME_CHARS = 200
"""Limit on the job's name in a mail's subject."""


def subject_of(mail: Mail) -> str:
    """Return the subject in Slurm's form, which programs such as Slurm-Mail parse."""
    entry = mail.entry
    job = entry.job
    if mail.is_summary:
        title = f"Array Summary Job_id={job.number}_* ({job.number})"
    elif job.request.array:
        title = f"Array Task Job_id={entry.id} ({entry.raw_id})"
    else:
        title = f"Job_id={job.number}"

    name = formats.text_of(job.request.name)[:MAX_NAME_CHARS]
    details = _summary_details(mail) if mail.is_summary else _details(mail)
    return ", ".join([f"Slurm {title} Name={name} {mail.event}", *details])


def _details(mail: Mail) -> list[str]:
    entry = mail.entry
    if mail.event == "Invalid dependency":
        return []
    if mail.event == "Began":
        queued_s = (formats.started_s(entry) or entry.job.now_s) - entry.job.request.submitted_s
        return [f"Queued time {formats.duration(max(0, queued_s))}"]

    details = [f"Run time {formats.duration(formats.elapsed_s(entry))}"]
    if mail.event in ("Ended", "Failed"):
        details += [formats.accounted_state(mail.entry), f"ExitCode {entry.exit_code.partition(':')[0]}"]
    return details


def _summary_details(mail: Mail) -> list[str]:
    if mail.event not in ("Ended", "Failed"):
        return []

    entries = mail.entry.job.entries
    is_mixed = any(entry.state != mail.entry.state for entry in entries)
    codes = [int(entry.exit_code.partition(":")[0]) for entry in entries]
    return ["Mixed" if is_mixed else formats.accounted_state(mail.entry), f"ExitCode [{min(codes)}-{max(codes)}]"]


def _variables(mail: Mail) -> dict[str, str]:
    job = mail.entry.job
    job_id = job.number if mail.is_summary else mail.entry.raw_id
    values: dict[str, object] = {
        "SLURM_CLUSTER_NAME": CLUSTER_NAME,
        "SLURM_JOB_ID": job_id,
        "SLURM_JOBID": job_id,
        "SLURM_JOB_NAME": job.request.name,
        "SLURM_JOB_USER": job.user,
        "SLURM_JOB_STATE": formats.accounted_state(mail.entry),
        "SLURM_JOB_MAIL_TYPE": mail.event,
    }
    return {name: formats.text_of(value) for name, value in values.items()}


def _write_letters(before: SlurmJobRow, after: SlurmJobRow) -> Iterator[Letter]:
    """Raises ValueError."""
    recipients = after.request.mail_user or after.user
    if not are_addresses(recipients):
        raise ValueError("its --mail-user is no list of addresses")

    due = mails_due(before, after)
    for mail in islice(due, MAX_MAILS):
        subject = formats.text_of(subject_of(mail))
        body = f"{subject}\n\nFor more, see:\n$ {command('show', after.number)}\n"
        yield Letter(after.owner, after.number, recipients, subject, body, _variables(mail))

    if next(due, None):
        raise ValueError(f"only {MAX_MAILS} of its mails were sent")


def _give_up(_signal: int, _frame: object) -> None:
    raise TimeoutError(f"its mails took more than {JOB_TIMEOUT_S} s")


def main() -> int:
    """Print a line of JSON for each mail of `SendMail.changes`, which are the lines of the input."""
    counts: Counter[str] = Counter()
    signal.signal(signal.SIGALRM, _give_up)
    for line in sys.stdin.buffer:
        before, after = json.loads(line)
        signal.alarm(JOB_TIMEOUT_S)
        try:
            for letter in _write_letters(SlurmJobRow(before), SlurmJobRow(after)):
                counts[letter.owner] += 1
                if counts[letter.owner] > MAX_WAITING:  # the master reads all of them into its memory
                    raise ValueError(f"more than {MAX_WAITING:,} mails of its owner are due at once")
                sys.stdout.buffer.write(msgspec.json.encode(letter) + b"\n")
        except Exception as error:  # noqa: BLE001 - whatever one user's job holds, the others must get their mail
            print(f"job {id_number(after['framework_id'])}: {error}", file=sys.stderr)
        signal.alarm(0)
    return 0
