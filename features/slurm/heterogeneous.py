"""Planning of Slurm's heterogeneous jobs, which have several components. If all components ask for the same on each
node, the job is one gang with their nodes in turn.
"""

import re
from collections.abc import Sequence

from mesos_actor.features.slurm.options import BadOption, Options, merged
from mesos_actor.features.slurm.planning import JobPlan
from mesos_actor.features.slurm.request import Component
from mesos_actor.protocol.messages.bounds import MAX_GANG_TASKS

_SEPARATOR = re.compile(r"#SBATCH\s*(hetjob|packjob)\s*(#.*)?", re.IGNORECASE)
_is_reset = re.compile(
    r"nodes|ntasks.*|cpus-per-.*|mincpus|mem-per-.*|gpus.*|gres|tmp|exclusive|overcommit|partition|constraint"
).fullmatch
"""Tests for the options that a component does not inherit from the one before it."""
_MAY_DIFFER = ("job-name", "mem", "comment", "input", "output", "error")
"""The options that may differ between components. The files are the script's, so as in Slurm only those of the first
component count.
"""


def split_script(script: str) -> list[str]:
    """Return a script with the directives of each component. Lines keep their numbers, for messages."""
    lines = script.split("\n")
    sections = []
    start = 0
    for position, line in enumerate(lines):
        if line.strip() and not line.lstrip().startswith("#"):
            break
        if _SEPARATOR.fullmatch(line):
            sections.append("\n" * start + "\n".join(lines[start:position]))
            start = position + 1
    return [*sections, "\n" * start + "\n".join(lines[start:])]


def inherited_from(options: Options) -> Options:
    """Return those of a component's options that hold for the next one too."""
    return {name: value for name, value in options.items() if not _is_reset(name)}


def inherit_options(components: Sequence[Options]) -> list[Options]:
    """Return each component's options with those that it inherits. Raises BadOption."""
    complete = [components[0]]
    for number, own in enumerate(components[1:], start=1):
        inherited = inherited_from(complete[-1])
        options = merged(inherited, own)
        for name, value in options.items():
            if name in ("array", "nodelist", "nodefile"):
                raise BadOption(f"--{name} is not supported in a heterogeneous job; leave it out")
            if inherited.get(name) != value and name not in _MAY_DIFFER and not _is_reset(name):
                raise BadOption(
                    f"heterogeneous job: component {number} has its own --{name}; give it to the first only"
                )
        complete.append(options)
    return complete


def join_plans(plans: Sequence[JobPlan], host_count: int) -> JobPlan:
    """Return the plan of the job that has these components. Raises BadOption."""
    first, *others = plans
    if not others:
        return first

    for number, other in enumerate(others, start=1):
        for key in first.group | other.group:
            if first.group.get(key) != other.group.get(key):
                raise BadOption(
                    f"a heterogeneous job whose components differ is not supported: for each node, component 0 has "
                    f"{key}={first.group.get(key)} and component {number} has {key}={other.group.get(key)}; "
                    f"ask for the same in all, or submit separate jobs"
                )

    requests = [plan.request for plan in plans]
    layout = [tasks for request in requests for tasks in request.layout]
    if len(layout) > MAX_GANG_TASKS:
        raise BadOption(f"heterogeneous job: it has {len(layout)} nodes, and a job has at most {MAX_GANG_TASKS}")

    components = [Component(request.name, len(request.layout), request.variables) for request in requests]
    fits = len(layout) <= host_count and all(plan.fits for plan in plans)
    return first._replace(request=first.request._replace(layout=layout, components=components), fits=fits)
