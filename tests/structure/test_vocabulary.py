"""A word that could name many things has one meaning in the product, so that a search for it finds that thing."""

import ast
import re

from tests.structure.sources import PRODUCT, ROOT, modules, nodes

HOMES = {
    "Group": "features/user_actors/api.py",
    "Job": "features/job_client/shell/interface.py",
    "Lease": "protocol/messages/containers.py",
    "FreeCapacity": "actors/master_parts/scheduling/free_capacity.py",
    "Shape": "features/jobs/specs/task_shape.py",
}
LEASE = re.compile(r'(?<![A-Za-z"])(lease|LEASE)|Lease')
"""Not in quotes, where the word is an encoded name or Linux's capability."""
LAUNCH_PATH = (
    "actors/agent.py",
    "actors/agent_parts/checkpoints.py",
    "actors/agent_parts/executors.py",
    "actors/agent_parts/launches.py",
    "actors/agent_parts/registration.py",
    "actors/agent_parts/tasks.py",
    "features/jobs/batch/attempts.py",
    "isolation/",
    "protocol/errors.py",
    "protocol/messages/agents.py",
    "protocol/messages/containers.py",
    "simulation/world/containers.py",
)
GENERATED = "features/mesos_api/encoding/descriptor.py"


def test_each_common_noun_names_one_class() -> None:
    found = [
        (node.name, str(path.relative_to(ROOT)))
        for path in modules(*PRODUCT)
        for node in nodes(path)
        if isinstance(node, ast.ClassDef) and node.name.lstrip("_") in HOMES
    ]

    assert sorted(found) == sorted(HOMES.items())


def test_a_lease_is_only_the_time_in_which_a_host_may_start_tasks() -> None:
    users = [str(path.relative_to(ROOT)) for path in modules(*PRODUCT) if LEASE.search(path.read_text())]

    assert HOMES["Lease"] in users
    assert [name for name in users if name != GENERATED and not name.startswith(LAUNCH_PATH)] == []
