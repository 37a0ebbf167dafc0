"""Plans with the faults that `fault_plans` draws during a run."""

from mesos_actor.testing import Plan, cluster, fault_plans, workload


def _after_a_run(plan: Plan) -> Plan:
    sim = cluster(plan=plan, invariants=False)
    sim.play([workload.RunJob(0, workload.sleepers(4, 0.1), attached=True)])
    sim.run(for_s=10)
    return plan.copy()


played_plans = fault_plans().map(_after_a_run)
