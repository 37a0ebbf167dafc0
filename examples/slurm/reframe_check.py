"""A ReFrame test on two nodes. It prints late, so it fails if ReFrame takes the running job for complete."""

import reframe
from reframe.utility import sanity


@reframe.simple_test
class Ranks(reframe.RunOnlyRegressionTest):
    valid_systems = ["*"]
    valid_prog_environs = ["*"]
    num_tasks = 4
    num_tasks_per_node = 2
    executable = "sh -c 'sleep 10; echo rank $SLURM_PROCID'"

    @reframe.core.builtins.sanity_function
    def has_all_ranks(self) -> object:
        ranks = sanity.extractall(r"rank (\d)", self.stdout, 1, int)
        return sanity.assert_eq(sanity.sorted(ranks), [0, 1, 2, 3])
