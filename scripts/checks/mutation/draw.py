"""Draws mutants with the operators of Cosmic Ray."""

import ast
import difflib
import hashlib
import random
import sys
from collections import Counter, defaultdict
from collections.abc import Iterator
from itertools import chain
from pathlib import Path
from typing import Any, NamedTuple

from cosmic_ray.ast import ast_nodes, get_ast
from cosmic_ray.mutating import mutate_code
from cosmic_ray.plugins import get_operator, operator_names

AREAS = {
    "access rules": "protocol/access.py protocol/ownership.py protocol/validation/access.py"
    " actors/agent_parts/agent_access.py actors/master_parts/access/authorizer.py"
    " actors/master_parts/access/visibility.py",
    "registry": (
        "raft/rules/registry_state.py raft/state_machine.py raft/rules/command_rules.py "
        "raft/rules/key_rules.py raft/rules/accounts.py raft/disk_status.py"
    ),
    "stores": "runtime/store.py runtime/commits.py runtime/storage/checksummed.py runtime/storage/high_water.py"
    " raft/log.py raft/segment.py raft/snapshot.py",
    "launches": "actors/master_parts/launches.py actors/agent_parts/launches.py actors/agent_parts/tasks.py"
    " actors/agent_parts/task_queues.py",
    "status updates": "actors/agent_parts/status_updates.py actors/agent_parts/update_streams.py"
    " actors/master_parts/tasks.py actors/framework_parts/update_dedup.py",
    "batch state": "features/jobs/batch/state.py features/jobs/batch/records.py features/jobs/batch/attempts.py",
    "service state": "features/jobs/service/state.py features/jobs/service/desired.py "
    "features/jobs/service/instances.py",
    "queue": "actors/master_parts/scheduling/offers/backfill.py actors/master_parts/scheduling/offers/placement.py"
    " actors/master_parts/scheduling/planning.py actors/master_parts/scheduling/plans.py"
    " actors/master_parts/scheduling/queue/usage.py actors/master_parts/sharing/host_facts.py"
    " actors/master_parts/sharing/past_use.py actors/master_parts/scheduling/forecast.py"
    " actors/master_parts/scheduling/timeline.py actors/master_parts/scheduling/fit.py"
    " actors/master_parts/scheduling/diagnosis.py",
    "reuse": "isolation/reuse/*.py",
    "scaling": "features/jobs/service/autoscaler.py features/jobs/service/probe_task.py features/jobs/specs/scale.py"
    " features/jobs/hosting/sampling.py actors/agent_parts/samples.py actors/master_parts/scheduling/elastic.py"
    " actors/master_parts/scheduling/preemption/elastic_victims.py",
    "pools": "features/pools/*.py",
    "steps": "features/slurm/link.py features/slurm/step_log.py features/slurm/shell/steps/*.py"
    " features/slurm/shell/nodes/bridge.py features/slurm/shell/nodes/keeper.py features/slurm/shell/nodes/step.py",
}


def list_files(root: Path, *areas: str) -> list[str]:
    patterns = [pattern for area in areas for pattern in AREAS[area].split()]
    return [str(path.relative_to(root)) for path in find_paths(root, patterns)]


def find_paths(root: Path, patterns: list[str]) -> Iterator[Path]:
    """Exits at a pattern without a match, or a renamed file would drop out unnoticed."""
    for pattern in patterns:
        yield from sorted(root.glob(pattern)) or sys.exit(f"scripts/checks/mutants: there is no {pattern}")


class Mutant(NamedTuple):
    """One change of one file."""

    file: str
    line: int
    function: str
    body_line: int
    """The first line of the function, if the change is in its body; otherwise 0: it takes effect at the import."""
    repeat: int
    """How many equal lines stand before it in the function."""
    diff: str
    """The changed lines, without their indentation and numbers."""
    source: str

    @property
    def key(self) -> str:
        """Names the mutant, also after its line has moved."""
        return f"{self.file} {self.function}{f' {self.repeat + 1}' if self.repeat else ''}\n{self.diff}"


def draw(root: Path, files: list[str], seed: int) -> Iterator[Mutant]:
    """Yield one random mutant for each place of the files, in a random order that edits elsewhere do not change.

    Places are drawn first, or the eleven replacements of each `+`, which mostly raise at once, would flatter the tests.
    """
    places = [place for file in files for place in _places(root, file)]
    for name, place, changes in sorted(places, key=lambda one: hashlib.sha256(f"{seed} {one[0]}".encode()).digest()):
        after = mutate_code(place.source, *random.Random(f"{seed} {name}").choice(changes))
        try:
            compile(after, place.file, "exec")
        except SyntaxError:  # such as `not problem := ...`
            continue
        lines = list(difflib.unified_diff(place.source.splitlines(), after.splitlines(), n=0))[2:]
        diff = "\n".join(f"{one[0]} {one[1:].strip()}" for one in lines if one[0] != "@" and one[1:].strip())
        yield place._replace(diff=diff, source=after)


def _places(root: Path, file: str) -> Iterator[tuple[str, Mutant, list[tuple[Any, int]]]]:
    """Yield each place outside type annotations: a stable name, the unchanged file, and operators with occurrences."""
    source = (root / file).read_text()
    nodes = [node for node in ast_nodes(get_ast(source)) if node.type not in ("name", "string", "newline")]
    changes = defaultdict(list)
    for kind in map(get_operator, sorted(operator_names())):
        if not kind.arguments():
            operator = kind()
            for occurrence, span in enumerate(chain.from_iterable(map(operator.mutation_positions, nodes))):
                changes[span].append((operator, occurrence))
    tree, lines = list(ast.walk(ast.parse(source))), [line.strip() for line in source.splitlines()]
    annotations = [one for node in tree if (one := getattr(node, "annotation", None) or getattr(node, "returns", None))]
    functions = [node for node in tree if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)]
    seen: Counter[str] = Counter()
    for (start, _), own in sorted(changes.items()):
        if any((one.lineno, one.col_offset) <= start < (one.end_lineno, one.end_col_offset) for one in annotations):
            continue
        line, function, first, is_in_body = start[0], "-", 1, False
        if outermost := next((one for one in functions if _first_line(one) <= line <= (one.end_lineno or 0)), None):
            function, first, is_in_body = outermost.name, _first_line(outermost), line >= outermost.body[0].lineno
        name, repeat = f"{file} {function} {lines[line - 1]}", lines[first - 1 : line - 1].count(lines[line - 1])
        seen[name] += 1
        yield f"{name} {seen[name]}", Mutant(file, line, function, first * is_in_body, repeat, "", source), own


def _first_line(function: ast.FunctionDef | ast.AsyncFunctionDef) -> int:
    return min(one.lineno for one in (function, *function.decorator_list))
