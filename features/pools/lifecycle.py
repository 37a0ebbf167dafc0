"""The state machine of one pool's hosts: starting, running, stopping, forgotten.

These rules keep money safe:

1. A host is in the registry before its launch is asked for, and that is asked for again only if the provider has
   turned it away. So a new leader knows every instance that may exist. Until its turn, a host is queued.
2. Every recorded host counts towards `max`, also one whose launch has failed: it may exist all the same.
3. A host is stopped if it does not join in time, if its agent is gone, or if its instance has vanished.
4. A provider may list an instance late. That it knows no instance of a host is believed only from the host's
   `certain_us` on. Its word that it has ended the instance is believed at once.
5. A stopping host is terminated again and again, and forgotten when a later list lacks it.
6. A listed host without a record, as after a restore, is recorded. One whose name this cluster did not make is ignored.
7. Nothing is started while listing fails, or during the back-off after a failure.
8. A host that has joined is on probation for a minute. If it leaves unasked in that time, its launch has failed.

What the provider has answered is kept only in memory. A new leader asks again.
"""

from collections.abc import Mapping
from typing import NamedTuple, get_args

from msgspec.structs import replace

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.actors.master_parts.problems.obstacles import AnyAgent
from mesos_actor.actors.master_parts.state.entries import AgentEntry
from mesos_actor.features.pools.list_delay import list_delay_us
from mesos_actor.features.pools.names import is_own
from mesos_actor.features.pools.pacing import Pace
from mesos_actor.protocol.backoff import Backoff
from mesos_actor.protocol.durations import exact_text
from mesos_actor.protocol.messages.hosts import (
    CallProvider,
    Cordon,
    Pool,
    PoolHost,
    PoolState,
    ProviderAction,
    ProviderAnswer,
    ProviderVerdict,
)
from mesos_actor.protocol.messages.registry import PoolRecord
from mesos_actor.protocol.validation.hosts import MAX_POOL_HOSTS

FIRST_BACKOFF_US = 5 * SECOND_US
"""The back-off after the first failed launch of a host."""
MAX_BACKOFF_US = 1_800 * SECOND_US
"""The longest back-off after failed launches of hosts."""
BUSY_LIST_US = 5 * SECOND_US
"""The pause between two listings of a provider's hosts while hosts come or go, or after an error."""
CALM_LIST_US = 60 * SECOND_US
"""The pause between two listings of a provider's hosts while no host comes or goes."""
TERMINATE_AGAIN_US = 15 * SECOND_US
"""The pause before the termination of a stopping host is repeated."""
RECONNECT_US = 10 * SECOND_US
"""The time within which an agent that only looks for a new leader is back."""
PROBE_AFTER_FAILURES = 2
"""The number of failed launches from which only one host or gang is tried at a time."""
PROBATION_US = 60 * SECOND_US
"""How long a host that has joined is on probation, up to half of the pool's `lifetime`."""
LISTING: tuple[ProviderAction, str] = ("list", "")
"""The key of the provider call that lists all hosts, the only call that is about no single host."""


class Answer(NamedTuple):
    """The result of a call to a provider of hosts: when it was made and answered, and what `ProviderAnswer` says."""

    asked_us: int
    answered_us: int
    error: str
    verdict: ProviderVerdict
    instance_id: str = ""


class Lifecycle:
    """The state machine of one pool, which derives the next state and the due provider calls from the committed
    `record`.
    """

    def __init__(self, cluster_id: str, record: PoolRecord) -> None:
        self.record = record
        self.list_delay_us = list_delay_us(record.pool)
        self.answers: dict[tuple[ProviderAction, str], Answer] = {}
        """(action, host) -> the latest answer"""
        self._cluster_id = cluster_id
        #: (action, host) -> when it was asked for
        self._pending: dict[tuple[ProviderAction, str], int] = {}
        self._paces = {action: Pace() for action in get_args(ProviderAction)}
        #: The latest list, and when it was asked for. None: there is none, or the provider cannot list.
        self._listed: frozenset[str] | None = None
        self._listed_us = 0
        self._away_since_us: dict[str, int] = {}
        #: When this leader first looked at the pool.
        self._first_pass_us = 0

    @property
    def pool(self) -> Pool:
        return self.record.pool

    @property
    def hosts(self) -> tuple[PoolHost, ...]:
        return self.record.state.hosts

    @property
    def is_calm(self) -> bool:
        """Whether no host comes or goes."""
        return not self._away_since_us and all(host.phase == "running" for host in self.hosts)

    def use_record(self, record: PoolRecord) -> None:
        """Follow a commit."""
        if record.revision != self.record.revision:  # what the old settings have listed proves nothing now
            self.answers.pop(LISTING, None)
            self._pending.pop(LISTING, None)
            self._listed = None
            self._listed_us = 0
            self.list_delay_us = list_delay_us(record.pool)

        self.record = record
        known = {"", *(host.name for host in self.hosts), *self._find_just_ended()}
        self.answers = {(action, host): answer for (action, host), answer in self.answers.items() if host in known}

    def _find_just_ended(self) -> set[str]:
        """Return the hosts whose instances the provider has ended, and which a lagging list may show all the same."""
        return {
            host
            for (action, host), answer in self.answers.items()
            if action == "terminate"
            and answer.instance_id
            and self._listed_us <= answer.answered_us + self.list_delay_us
        }

    # -- calls

    def begin_call(self, action: ProviderAction, host: str, now_us: int) -> CallProvider:
        """Return the message for the port, which answers each within the pool's `call_timeout`."""
        self._pending[action, host] = now_us
        if action == "launch":
            self.answers.pop((action, host), None)  # that an earlier call had no effect says nothing about this one

        launch = self.answers.get(("launch", host))
        instance_id = launch.instance_id if launch else ""
        return CallProvider(self._cluster_id, self.pool, action, host, now_us, instance_id=instance_id)

    def end_call(self, answer: ProviderAnswer, now_us: int) -> None:
        """Take the port's answer, unless the call was of an earlier term."""
        key = (answer.action, answer.host)
        if self._pending.get(key) != answer.asked_us:
            return

        del self._pending[key]
        pace = self._paces[answer.action]
        if answer.verdict == "busy":
            pace.slow_down(answer.asked_us, now_us)
        else:
            pace.speed_up()

        if answer.verdict == "busy" and pace.is_patient(now_us):
            if answer.action == "launch":  # any other call is simply still due
                self.answers[key] = Answer(answer.asked_us, now_us, "", answer.verdict)
            return

        self.answers[key] = Answer(answer.asked_us, now_us, answer.error, answer.verdict, answer.instance_id)
        if answer.action == "list" and not answer.error:
            self._listed_us = answer.asked_us
            self._listed = None
            if answer.listed is not None:
                self._listed = frozenset(filter(self.is_own, answer.listed))

    def is_own(self, name: str) -> bool:
        return is_own(self._cluster_id, self.pool.name, name)

    def count_allowed(self, action: ProviderAction, now_us: int) -> int:
        """How many more calls of this kind may begin now."""
        return self._paces[action].count_allowed(sum(pending == action for pending, _ in self._pending), now_us)

    def begin_due_calls(self, now_us: int) -> list[CallProvider]:
        """Return the terminations and the list that are due."""
        due = [host.name for host in self.hosts if self._needs_termination(host, now_us)]
        due.sort(key=self._last_termination_us)  # repeats must not keep the other hosts from their turn
        allowed_count = self.count_allowed("terminate", now_us)
        calls = [self.begin_call("terminate", name, now_us) for name in due[:allowed_count]]
        if LISTING not in self._pending and now_us >= self.next_list_us() and self.count_allowed("list", now_us):
            calls.append(self.begin_call("list", "", now_us))
        return calls

    def _last_termination_us(self, host: str) -> int:
        last = self.answers.get(("terminate", host))
        return last.asked_us if last else 0

    def next_list_us(self) -> int:
        last = self.answers.get(LISTING)
        if last is None:
            return 0

        terminations = (answer for (action, _), answer in self.answers.items() if action == "terminate")
        if any(answer.answered_us > last.asked_us for answer in terminations):
            return last.answered_us + SECOND_US
        return last.answered_us + (CALM_LIST_US if self.is_calm and not last.error else BUSY_LIST_US)

    def _needs_termination(self, host: PoolHost, now_us: int) -> bool:
        if host.phase != "stopping" or self._is_being_asked(host) or self.has_ended(host):
            return False

        last = self.answers.get(("terminate", host.name))
        if last is None or last.asked_us < host.certain_us <= now_us:
            return True
        return now_us >= last.answered_us + TERMINATE_AGAIN_US

    def _is_being_asked(self, host: PoolHost) -> bool:
        return ("launch", host.name) in self._pending or ("terminate", host.name) in self._pending

    def error_of(self, action: ProviderAction) -> str:
        """The error text of a call of this kind that has failed, and not succeeded since."""
        errors = (answer.error for (asked, _), answer in self.answers.items() if asked == action)
        return next(filter(None, errors), "")

    # -- the next state

    def count_startable(self, state: PoolState, now_us: int) -> int:
        """How many hosts may be added to `state` now."""
        if self.record.is_removed or not self._listed_us or self.error_of("list") or now_us < state.retry_us:
            return 0
        if state.failures >= PROBE_AFTER_FAILURES and any(_is_being_tried(state, host) for host in state.hosts):
            return 0
        return max(0, self.pool.max_hosts - len(state.hosts))

    def advance(self, agents: Mapping[str, AnyAgent], cordons: Mapping[str, Cordon], now_us: int) -> PoolState:
        """Return the state after what has happened. `agents` are those that are not gone, by their hosts' names.
        `cordons` are by those names too, and include the last ones of gone agents."""
        self._first_pass_us = self._first_pass_us or now_us
        away = (host.name for host in self.hosts if host.name in agents and not _is_connected(agents[host.name]))
        self._away_since_us = {name: self._away_since_us.get(name, now_us) for name in away}

        state = self.record.state
        hosts = []
        failed_gangs = set()
        for recorded in self.hosts:
            host = self._with_launch(recorded)
            agent = agents.get(host.name)
            if host.phase == "starting" and agent is None and host.name in cordons:
                host = replace(host, phase="running", is_refused=False, joined_us=now_us)  # and left between two passes
            if host.joined_us:
                host, state = self._judge_probation(host, state, agent, cordons.get(host.name), now_us)

            if host.phase == "starting" and agent is not None:
                host = replace(host, phase="running", is_refused=False, joined_us=now_us)
                if not state.has_early_exits:
                    state = _after_success(state, host)
            elif host.phase == "starting" and (error := self._find_failure(host, now_us)):
                host = replace(host, phase="stopping", stopped_us=now_us)
                state = _after_failure(state, host, error, now_us)
                failed_gangs.add(host.gang)
            elif host.phase == "running" and self._is_lost(host, agent, now_us):
                host = replace(host, phase="stopping", stopped_us=now_us)
            elif host.phase == "stopping" and agent is None and self.has_ended(host):
                state = replace(state, used_us=state.used_us + host.used_us(now_us))
                continue
            hosts.append(host)

        for place, host in enumerate(hosts):
            is_useless = self.record.is_removed or (host.gang and host.gang in failed_gangs)
            is_useless = is_useless or (host.is_queued and len(hosts) > self.pool.max_hosts)  # `max` has been lowered
            if host.phase == "starting" and is_useless:
                hosts[place] = replace(host, phase="stopping", stopped_us=now_us)
        return replace(state, hosts=(*hosts, *self.find_strays(agents, now_us)))

    def probation_end_us(self, host: PoolHost) -> int:
        """When a host that is on probation will have passed it."""
        half_life_us = self.pool.lifetime_ms * 1_000 // 2
        return host.joined_us + min(PROBATION_US, half_life_us or PROBATION_US)

    def _judge_probation(
        self, host: PoolHost, state: PoolState, agent: AnyAgent | None, cordon: Cordon | None, now_us: int
    ) -> tuple[PoolHost, PoolState]:
        """End the host's probation, if it has passed or failed."""
        end_us = self.probation_end_us(host)
        if cordon is not None and cordon.drain is not None and cordon.drain.mark_gone:
            # An agent that has a notice limits its tasks' grace periods. The pool and its operator have time.
            has_left = cordon.drain.max_grace_ms >= 0 and cordon.since_us < end_us
            why = f": {cordon.reason}"
        elif self._is_lost(host, agent, now_us):
            has_left = True
            why = ": its agent has stopped answering"
        elif agent is not None and _is_connected(agent) and now_us >= end_us:
            has_left = False
            why = ""
        else:
            return host, state

        if has_left:
            error = f"{host.name} left right after it had joined{why}"
            state = replace(_after_failure(state, host, error, now_us), has_early_exits=True)
        elif state.has_early_exits:
            state = _after_success(state, host)
        return replace(host, joined_us=0), state

    def _with_launch(self, host: PoolHost) -> PoolHost:
        """Return the host's record, updated with the provider's answer to its launch. An answered launch need not be
        given its whole timeout.
        """
        launch = self.answers.get(("launch", host.name))
        if launch is None:
            return host

        is_refused = host.is_refused or (host.phase == "starting" and bool(launch.error))
        certain_us = 0 if launch.verdict else launch.answered_us + self.list_delay_us
        return replace(host, certain_us=certain_us, is_refused=is_refused)

    def _find_failure(self, host: PoolHost, now_us: int) -> str:
        launch = self.answers.get(("launch", host.name))
        if launch is not None and launch.error:
            return launch.error
        if host.is_queued and not host.invitation_id:  # its time counts from its first call
            return ""
        if not host.is_queued and self.has_vanished(host):
            return f"{host.name} did not join, and the provider does not list it"

        deadline_us = host.since_us + self.pool.boot_timeout_ms * 1_000
        if host.since_us < self._first_pass_us:  # it may have booted while there was no leader to join
            deadline_us = max(deadline_us, self._first_pass_us + RECONNECT_US)
        if now_us >= deadline_us:
            return f"{host.name} did not join within {exact_text(self.pool.boot_timeout_ms)}"
        return ""

    def may_exist(self, host: PoolHost) -> bool:
        """Whether the latest list has the host, if there is one."""
        return self._listed is None or host.name in self._listed

    def has_vanished(self, host: PoolHost) -> bool:
        """Whether a list that can be believed lacks the host."""
        return not self.may_exist(host) and self._listed_us >= host.certain_us

    def _is_lost(self, host: PoolHost, agent: AnyAgent | None, now_us: int) -> bool:
        if agent is None:
            return True

        away_us = self._away_since_us.get(host.name)
        if away_us is None:  # a wrong list must not end its tasks
            return False
        if self.has_vanished(host) and self._listed_us >= away_us + RECONNECT_US:
            return True
        return not isinstance(agent, AgentEntry) and now_us >= away_us + self.pool.boot_timeout_ms * 1_000

    def has_ended(self, host: PoolHost) -> bool:
        """Whether a stopping host has no instance, and cannot get one any more."""
        if not host.certain_us:
            return True

        last = self.answers.get(("terminate", host.name))
        if last is None or self._is_being_asked(host) or self._listed_us < last.answered_us:
            return False
        if last.asked_us < host.certain_us and not last.instance_id:
            return False
        if self._listed is None:  # the provider cannot list, so its `terminate` is believed
            return not last.error
        return host.name not in self._listed

    def find_strays(self, agents: Mapping[str, AnyAgent], now_us: int) -> list[PoolHost]:
        """Return records for the listed hosts that have none. One whose agent may still return gets time for that."""
        unknown = sorted((self._listed or frozenset()) - {host.name for host in self.hosts} - self._find_just_ended())
        allowed_count = MAX_POOL_HOSTS - len(self.hosts)
        return [
            PoolHost(name, "running" if name in agents else "starting", now_us, now_us)
            for name in unknown[:allowed_count]
        ]


def _is_connected(agent: AnyAgent) -> bool:
    return isinstance(agent, AgentEntry) and agent.connected


def _is_being_tried(state: PoolState, host: PoolHost) -> bool:
    """Whether the host has yet to show that launches work again."""
    return host.phase == "starting" or (state.has_early_exits and host.joined_us > 0)


def _after_success(state: PoolState, host: PoolHost) -> PoolState:
    if host.since_us <= state.failed_us:  # it says nothing about how launches go now
        return state
    return replace(state, failures=0, error="", retry_us=0, has_early_exits=False)


def _after_failure(state: PoolState, host: PoolHost, error: str, now_us: int) -> PoolState:
    if host.since_us <= state.failed_us:  # hosts that were started together count once
        return state

    wait_us = Backoff(FIRST_BACKOFF_US, MAX_BACKOFF_US, state.failures).wait
    return replace(state, failures=state.failures + 1, error=error, failed_us=now_us, retry_us=now_us + wait_us)
