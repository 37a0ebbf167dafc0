"""Which heterogeneous jobs are a gang, and which are refused."""

import pytest

from mesos_actor.features.slurm.heterogeneous import inherit_options, join_plans, split_script
from mesos_actor.features.slurm.options import BadOption, directives
from tests.features.slurm.jobs import planned


def test_a_component_inherits_all_but_its_size() -> None:
    script = "#!/bin/sh\n#SBATCH -t5 -n2\n#SBATCH hetjob\n#SBATCH -c2\ntrue\n#SBATCH hetjob\n"
    components = [directives(section, reads_foreign=False) for section in split_script(script)]

    assert inherit_options(components) == [{"time": "5", "ntasks": "2"}, {"time": "5", "cpus-per-task": "2"}]


@pytest.mark.parametrize("name", ["time", "dependency", "account", "array", "nodelist"])
def test_what_a_gang_has_only_once_is_refused_for_a_later_component(name: str) -> None:
    with pytest.raises(BadOption, match=f"--{name}"):
        inherit_options([{}, {name: "1"}])


@pytest.mark.parametrize(("line", "key"), [("-c2", "cpus"), ("--mem=9", "mem"), ("--exclusive", "exclusive")])
def test_components_of_different_sizes_are_refused_by_name(line: str, key: str) -> None:
    with pytest.raises(BadOption, match=f"heterogeneous.*component 1 has {key}="):
        join_plans([planned(""), planned(line)], host_count=2)


def test_each_component_needs_hosts_of_its_own() -> None:
    plan = join_plans([planned("-N2"), planned("")], host_count=2)

    assert plan.request.layout == [1, 1, 1]
    assert plan.fits is False
