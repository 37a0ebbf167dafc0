"""Checks that the files of finished tasks stay for the stated time, and that any loss is explained."""

from collections.abc import Iterator

from mesos_actor.simulation.judge.facts import RECONNECT_S, Facts
from mesos_actor.simulation.judge.promises import Breach, Exemption, Promise
from mesos_actor.simulation.judge.record import NEVER, FileLoss, Process


def check_results(facts: Facts) -> Iterator[Breach]:
    """Yield a breach for each task that was reported as finished, and has lost its files silently or too early."""
    for process in facts.record.processes:
        loss = process.file_loss
        if loss is None or process.finished_s == NEVER:
            continue

        whose = f"{process.task_id} was reported as finished on {process.host}, and its files"
        if not loss.explanation:
            text = f"{whose} are damaged or gone, while a reader is told no reason"
            yield Breach(Promise.RESULTS_ARE_KEPT, max(loss.time_s, process.finished_s), text)
        elif _is_early(facts, process, loss) and _excuse_of_loss(loss) is None:
            text = f"{whose} were removed only {loss.time_s - process.end_s:.0f} s after its end"
            yield Breach(Promise.RESULTS_ARE_KEPT, loss.time_s, text)


def _is_early(facts: Facts, process: Process, loss: FileLoss) -> bool:
    return loss.time_s < process.end_s + facts.hosts[process.host].keeps_files_s


def _excuse_of_loss(loss: FileLoss) -> Exemption | None:
    if loss.was_requested:
        return Exemption.FILES_WERE_DELETED
    return Exemption.DISK_WAS_FULL if loss.was_disk_full else None


def check_returns(facts: Facts) -> Iterator[Breach]:
    """Yield a breach for each permanent host that is turned away after a long absence, and with it all its files."""
    for silence in facts.calm.silences:
        host = facts.hosts[silence.host]
        is_removed = any(cordon.is_removal for cordon in facts.cordons(host.name, 0, host.quit_s))
        if silence.end_s <= host.quit_s < silence.end_s + RECONNECT_S and not is_removed and not facts.record.restores:
            text = f"{host.name} has returned, and was shut out with its files, although nobody had removed it"
            yield Breach(Promise.RESULTS_ARE_KEPT, host.quit_s, text)
