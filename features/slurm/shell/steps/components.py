"""Steps in a heterogeneous job. `srun A : B` is one step, whose ranks count through all its components."""

from collections.abc import Sequence
from typing import NamedTuple

from mesos_actor.features.jobs.specs.fields import parse_indexes
from mesos_actor.features.slurm.allocation import Allocation
from mesos_actor.features.slurm.heterogeneous import inherited_from
from mesos_actor.features.slurm.known_options.jobs import SRUN
from mesos_actor.features.slurm.options import BadOption, Options, merged, parse
from mesos_actor.features.slurm.shell import inherited
from mesos_actor.features.slurm.steps import StepShape, step_shape
from mesos_actor.protocol.errors import InvalidInput

_NOT_INHERITED = ("het-group", "nodelist", "nodefile", "relative")
_OF_THE_WHOLE_STEP = (
    *("kill-on-bad-exit", "label", "mpi", "open-mode", "overlap", "preserve-env", "propagate", "task-epilog"),
    *("task-prolog", "time", "unbuffered", "wait"),
)


class Section(NamedTuple):
    """One section of a command line `srun A : B`: the options and the command between two colons."""

    options: Options
    argv: list[str]


class ComponentSection(NamedTuple):
    """A section of a command line `srun A : B`, placed on one component of a heterogeneous job. `shape` has the
    positions of its nodes in the whole job.
    """

    section: Section
    shape: StepShape
    env: dict[str, str]


def split_sections(options: Options, words: list[str]) -> list[Section]:
    """Read a line whose first options are parsed. A section without a command has the next one's. Raises BadOption."""
    sections = []
    while ":" in words:
        colon = words.index(":")
        sections.append(Section(options, words[:colon]))
        own, words = parse(SRUN, words[colon + 1 :], is_for_job=True)
        passed_on = {name: value for name, value in inherited_from(options).items() if name not in _NOT_INHERITED}
        for name in _OF_THE_WHOLE_STEP:
            if name in own and own[name] != options.get(name):
                raise BadOption(f"--{name} holds for all of a heterogeneous step; give it before the first colon")

        options = merged(passed_on, own)
        inherited.refuse_overwritten_input(options)

    if not words:
        raise BadOption("No command given to execute after the last colon.")
    complete = [Section(options, words)]
    for section in reversed(sections):
        complete.insert(0, Section(section.options, section.argv or complete[0].argv))
    return complete


def job_components(options: Options, words: list[str]) -> tuple[list[Options], str]:
    """Return the components and the command of the job that `srun` makes for this line. Raises BadOption."""
    first, *others = split_sections(options, words)
    components = [first.options]
    for section in others:
        components.append({name: value for name, value in section.options.items() if name not in ("export", "chdir")})
    return components, first.argv[0]


def plan_parts(job: Allocation, options: Options, words: list[str], env: dict[str, str]) -> list[ComponentSection]:
    """Return the parts of a step. Without `--het-group`, the sections take the components in turn. Raises
    InvalidInput."""
    count = len(job.request.components)
    if not count:
        raise InvalidInput(f"job {job.job_id} is not heterogeneous, as ':' and --het-group need; see srun --multi-prog")

    parts: dict[int, ComponentSection] = {}
    for position, section in enumerate(split_sections(options, words)):
        groups = section.options.get("het-group", str(position)).strip("[]")
        for number in parse_indexes(tuple(groups.split(",")), "--het-group"):
            if number >= count or number in parts:
                raise InvalidInput(f"het group {number}: a step may use each of the groups 0 to {count - 1} once")
            parts[number] = _plan_part(job, number, section, env)
    return [parts[number] for number in sorted(parts)]


def _plan_part(job: Allocation, number: int, section: Section, env: dict[str, str]) -> ComponentSection:
    component = job.component(number)
    if number:  # the script's variables describe the first
        env = {name: value for name, value in env.items() if name not in job.request.variables}
        env |= component.variables()

    _, nodes = job.request.component(number)
    shape = step_shape(component, section.options, env)
    return ComponentSection(section, shape._replace(candidates=[nodes.start + node for node in shape.candidates]), env)


def join_shapes(parts: Sequence[ComponentSection]) -> StepShape:
    """Return the shape of the whole step. Raises BadOption."""
    shapes = [part.shape for part in parts]
    if len(parts) == 1:
        return shapes[0]

    if any(name in part.section.options for part in parts for name in ("multi-prog", "pty")):
        raise BadOption("--multi-prog and --pty are not supported for a heterogeneous step; choose one --het-group")
    if len({(shape.gpus_per_task, shape.gpus_per_node, shape.tasks_per_gpu) for shape in shapes}) > 1:
        raise BadOption("a heterogeneous step whose components differ in their GPUs is not supported; ask for the same")

    return shapes[0]._replace(
        candidates=[node for shape in shapes for node in shape.candidates[: len(shape.tasks)]],
        tasks=[tasks for shape in shapes for tasks in shape.tasks],
        cpus_per_task=min(shape.cpus_per_task for shape in shapes),
    )
