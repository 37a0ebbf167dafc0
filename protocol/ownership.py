"""Ownership rules: which principals may act on an owner's behalf."""

import random
from _blake2 import blake2b  # hashlib's, without loading OpenSSL

from mesos_actor.protocol.ids import Principal

LOCAL = Principal("local")
"""The principal of the actors in the same process."""
TRUSTED = frozenset({Principal("cluster"), LOCAL, Principal("anonymous")})
"""Principals that may be agents and operators: holders of the cluster's key, actors of this process, and everybody
when the cluster runs without keys."""
AGENT_PRINCIPAL = "agent:"
"""The prefix, before a host, of the principal of an agent that has a key of its own. It may do only what an
agent does.
"""
INVITED_PRINCIPAL = "invited:"
"""The prefix, before an invitation's id, of the principal of the invitation's holder. The transport delivers nothing
from it but Join.
"""
RETIRED_PRINCIPAL = "retired:"
"""The prefix, before a key's id, of the principal of a host that was removed. The transport delivers nothing from it,
and answers each message with the news of the removal.
"""
BANNED = Principal("/banned")
"""The placeholder principal of a key that is refused, whatever a file says. No key file can have this name."""
GONE = "gone"
"""The reason with which an agent is refused because it was removed. It then ends its tasks."""
GONE_TEXT = (
    "Agent has been marked gone, which cannot be taken back; to use its host again, start it with an empty work"
    " directory (--work-dir): it joins as a new agent. A host that was invited needs a new invitation"
)
JOB_PRINCIPAL = "job:"
"""The prefix, before the owner's name, of the principal of a job's key. See job_keys.py."""
SCHEDULERS_PRINCIPAL = "/schedulers/"
"""The prefix, before a number, of the principal of a scheduler process for users' jobs. It has no rights: each
scheduler in it counts as the owner of the job that the leader has assigned to its mailbox.
"""
EXECUTOR_PRINCIPAL = "executor:"
"""The prefix, before a container id, of the principal of a custom executor at its agent."""
DRAIN = Principal("/drain")
"""`Status.killed_by` of a task that a drain evicted. No key file can have this name."""
PREEMPTION = Principal("/preemption")
"""`Status.killed_by` of a task that was preempted."""
SHUTDOWN = Principal("/shutdown")
"""`Status.killed_by` of a task whose host was shut down gracefully, as for a reboot."""
VOLUME_MOVE = Principal("/volume-move")
"""`Status.killed_by` of a task whose volume is being moved to another host."""
EVICTORS = (DRAIN, PREEMPTION, SHUTDOWN, VOLUME_MOVE)
"""The values of `Status.killed_by` that mean an eviction. Such a task was not at fault, and nobody wanted it to stay
stopped.
"""
KEY_BYTES = 32
"""The size of the secret from which the unguessable parts of ids are derived."""
TOKEN_BYTES = 5
"""The size of the unguessable part of an id."""


def may_act_for(owner: Principal, principal: Principal) -> bool:
    """Whether `principal` may act for `owner`: it is the owner, or holds the cluster's key."""
    return principal == owner or principal in TRUSTED


def is_joined_agent(principal: str) -> bool:
    """Whether this is `agent:HOSTNAME/KEY`, whose key is not bound to an address. No key file can have such a name."""
    return principal.startswith(AGENT_PRINCIPAL) and "/" in principal


def id_key(rng: random.Random) -> bytes:
    """A secret for `id_token`: a digest of the generator's whole state. Does not advance the generator."""
    return blake2b(repr(rng.getstate()).encode(), digest_size=KEY_BYTES).digest()


def id_token(key: bytes, number: int) -> str:
    """The unguessable part of an id: 10 hex digits of a keyed hash of `number`. (Raw generator output could be
    predicted from enough ids.)"""
    return blake2b(str(number).encode(), digest_size=TOKEN_BYTES, key=key).hexdigest()
