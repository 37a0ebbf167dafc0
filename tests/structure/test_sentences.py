"""No decision reads a sentence that was written for users, so that anybody may improve a message."""

import ast
import re

import pytest

from tests.structure.sources import ROOT, modules, nodes

FOLDERS = ("protocol", "actors", "transport", "runtime", "isolation", "raft", "features", "apps")
SENTENCE = re.compile(r"(.*\.)?(message|error|refusal|why)|problem|.*\.text|.*\['(message|text)'\]|str\(error\)")
"""The expressions that hold sentences."""

FOREIGN = "another program or a library has written the text, and gives no code"
WORDING = "it only rewords the text"
STORED = "stored records or running launchers have only the text, which therefore must not change"
CODE = "the value is a code, and no sentence"
EXCEPTIONS = {
    "actors/agent.py": (1, WORDING),
    "features/workers/shell/building.py": (2, FOREIGN),
    "features/commands/reads.py": (1, CODE),
    "features/history/shell/port.py": (1, FOREIGN),
    "features/job_client/shell/submitting/job_file.py": (2, FOREIGN),
    "features/job_client/shell/sending/local_files.py": (1, "the text is the content of a lock file"),
    "features/jobs/batch/attempts.py": (2, STORED),
    "features/jobs/report/builder.py": (1, STORED),
    "features/jobs/report/sums.py": (1, STORED),
    "features/mesos_api/agent/nested_containers.py": (1, "this message is a JSON object"),
    "features/mesos_api/conversion/mesos_names.py": (2, WORDING),
    "features/mesos_api/scheduler/http_framework.py": (1, WORDING),
    "features/pools/shell/slurm.py": (2, FOREIGN),
    "features/results/workdirs.py": (1, CODE),
    "isolation/docker/engine.py": (1, FOREIGN),
    "isolation/pipeline/container_table.py": (1, STORED),
    "raft/backup.py": (1, FOREIGN),
}
"""A file -> how often it reads a sentence, and why it may."""


def is_fixed_text(node: ast.AST) -> bool:
    match node:
        case ast.Constant(value=str(text)):
            return bool(text)
        case ast.Tuple(elts=parts):
            return any(map(is_fixed_text, parts))
        case ast.Name(id=name):
            return name.isupper()
    return isinstance(node, ast.JoinedStr)


def reads_sentence(node: ast.AST) -> bool:
    match node:
        case ast.Compare(left=left, ops=[ast.Eq() | ast.NotEq() | ast.In() | ast.NotIn()], comparators=[right]):
            operands = [left, right]
        case ast.Call(
            func=ast.Attribute(value=subject, attr="startswith" | "endswith" | "search" | "match" | "fullmatch")
        ):
            operands = [subject, *node.args]
        case _:
            return False
    return any(map(is_fixed_text, operands)) and any(SENTENCE.fullmatch(ast.unparse(part)) for part in operands)


@pytest.mark.parametrize(
    "code", ['message.startswith("port ")', "FULL in result.text", "re.search('mem', why)", "status.message == LOST"]
)
def test_each_way_of_reading_is_recognized(code: str) -> None:
    assert reads_sentence(ast.parse(code, mode="eval").body)


@pytest.mark.slow
def test_no_decision_reads_a_sentence() -> None:
    counts = {str(path.relative_to(ROOT)): sum(map(reads_sentence, nodes(path))) for path in modules(*FOLDERS)}

    found = {name: count for name, count in counts.items() if count}
    assert found == {name: count for name, (count, _) in EXCEPTIONS.items()}, "send a typed value beside the text"
