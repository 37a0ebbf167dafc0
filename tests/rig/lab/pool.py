"""The provider of the lab's pool, whose hosts are separate hosts like all others."""

import tomllib
from pathlib import Path

from mesos_actor.features.pools.spec import read_pool
from mesos_actor.simulation.judge.record import (
    PoolRequest,
    Rental,
)
from tests.rig.premises import Premises, describe_machine


def open_pool(premises: Premises) -> None:
    premises.operator.run('mkdir -m 700 rack; sed -i "s,RACK,$PWD/rack,g" pool.toml')
    premises.operator.run("mesos-actor pool apply pool.toml")
    pool = read_pool(tomllib.loads((premises.shared / "pool.toml").read_text()))
    request = PoolRequest(
        sent_s=0, done_s=premises.now_s(), name=pool.name, pool=pool, template=describe_machine("", 0)
    )
    premises.record.pools.append(request)


def serve_pool(premises: Premises) -> None:
    """Keep a host running for each script that the pool's commands have put into `rack`."""
    running: dict[Path, Rental] = {}
    while not premises.is_over.wait(1):
        ordered = set(premises.shared.glob("rack/[!.]*"))
        for script in running.keys() - ordered:
            rental = running.pop(script)
            rental.end_s = premises.machines[rental.host].gone_s = premises.now_s()
            premises.network.hosts[rental.host].switch_off()

        for script in ordered - running.keys():
            running[script] = _rent_host(premises, script)


def _rent_host(premises: Premises, script: Path) -> Rental:
    pool = premises.record.pools[0].pool
    assert pool is not None
    name = premises.rented_names[script.name] = f"p{len(premises.rented_names) + 1}"
    machine = premises.add_machine(name)
    machine.attributes = {**machine.attributes, "pool": pool.name}
    machine.is_ephemeral = True
    machine.ends_s = machine.since_s + pool.lifetime_ms / 1_000

    rental = Rental(pool=pool.name, host=name, start_s=machine.since_s)
    premises.record.rentals.append(rental)
    premises.add_host(name).spawn("sh", str(script))
    return rental
