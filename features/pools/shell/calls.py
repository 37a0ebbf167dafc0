"""Carries out one call to a provider of hosts: chooses the provider, and writes the script with which a host joins."""

import shlex

import msgspec
from msgspec.structs import replace

from mesos_actor.features.pools.shell.commands import CommandProvider
from mesos_actor.features.pools.shell.provider import PoolFacts, Provider, ProviderRefused
from mesos_actor.features.pools.shell.slurm import SlurmProvider
from mesos_actor.features.pools.spec import CommandTable, Ec2Table, PoolFile, SlurmTable
from mesos_actor.features.pools.survey import describe_host
from mesos_actor.protocol.messages.hosts import CallProvider, Pool, ProviderAnswer
from mesos_actor.transport.invitations import Token
lazy from mesos_actor.features.pools.shell.ec2 import Ec2Provider


def make_provider(file: PoolFile, facts: PoolFacts) -> Provider:
    """Return the provider that the file names."""
    _, table = file.provider()
    if isinstance(table, CommandTable):
        return CommandProvider(table, facts)
    if isinstance(table, SlurmTable):
        return SlurmProvider(table, facts)

    assert isinstance(table, Ec2Table)
    try:
        return Ec2Provider(table, facts)
    except ImportError as error:
        raise ProviderRefused(f"{error}; on every master, in a checkout, run: pip install '.[ec2]'") from None


def write_script(pool: Pool, file: PoolFile, host: str, token: Token) -> str:
    """Return the shell script that makes a machine this host. Its arguments are further options of `join`."""
    token = replace(token, masters=file.masters or token.masters)
    words = ["join", str(token), "--ephemeral", "--hostname", host, "--isolation", pool.isolation]
    words += ["--resources", str(pool.resources), "--attributes", str(describe_host(pool).attributes)]
    if pool.lifetime_ms:
        words += ["--ends-in", f"{pool.lifetime_ms // 1_000}s"]
    return f'#!/bin/sh\nset -e\n{file.setup}\nexec {file.program} {shlex.join(words)} "$@"\n'


def perform(call: CallProvider, token: Token, timeout_s: float) -> ProviderAnswer:
    """Call the provider, and wait for it. Raises ProviderError."""
    pool = call.pool
    file = msgspec.json.decode(pool.file, type=PoolFile)
    facts = PoolFacts(call.cluster_id, pool.name, pool.resources, pool.lifetime_ms // 1_000, timeout_s)
    provider = make_provider(file, facts)

    if call.action == "list":
        listed = provider.list_hosts()
        return replace(call.answer(), listed=None if listed is None else tuple(listed))

    if call.action == "launch":
        instance_id = provider.launch(call.host, write_script(pool, file, call.host, token))
    else:
        instance_id = provider.terminate(call.host, call.instance_id)
    return replace(call.answer(), instance_id=instance_id or "")
