"""Bugs to plant in the product, as the measure of the search: see search.py.

Each replaces one piece of a module's source. When a change of the product moves that piece, write the bug anew so that
users would suffer the same.
"""

from typing import NamedTuple


class Bug(NamedTuple):
    """A small mistake that a maintainer could make."""

    name: str
    area: str
    harm: str
    module: str
    """Its name below `mesos_actor`."""
    old: str
    new: str


BLIND = (
    Bug(
        "compaction-drops-submission",
        "registry",
        "Compacting a job's log (after some 8 KiB of changes) drops its spec, so the job is lost at the next failover.",
        "raft.rules.command_rules",
        old=(
            "    start = max(job.submitted_chunks, command.first_index - job.first_index)\n"
            "    chunks = (*job.chunks[: job.submitted_chunks], *job.chunks[start:], command.chunk)\n"
        ),
        new=(
            "    start = max(0, command.first_index - job.first_index)\n"
            "    chunks = (*job.chunks[start:], command.chunk)\n"
        ),
    ),
    Bug(
        "removed-quota-stays-stored",
        "registry",
        "A quota that was removed is back after a failover, and the role's work no longer starts.",
        "raft.rules.registry_state",
        old="(*map(state.drop, cleared), *state.make_space())",
        new="(*map(key_of, cleared), *state.make_space())",
    ),
    Bug(
        "time-limit-not-resumed",
        "recovery",
        "A task that survives a restart of its agent runs beyond its time limit.",
        "actors.agent_parts.recovery",
        old="        if run.stream.running_since_us:\n",
        new="        if not run.stream.running_since_us:\n",
    ),
    Bug(
        "split-range-tail-not-logged",
        "recovery",
        "A batch's scheduler that is restored from its log has forgotten some launched instances, and runs them again.",
        "features.jobs.batch.records",
        old="                self._changed.setdefault(position, False)\n",
        new="",
    ),
    Bug(
        "update-numbers-restart",
        "update streams",
        "After an agent's restart a task's end reuses an acknowledged update id and is swallowed, so its batch hangs.",
        "actors.agent_parts.update_streams",
        old="stream.next_number = record.next_number",
        new="stream.next_number = len(record.pending)",
    ),
    Bug(
        "any-ack-closes-ended-stream",
        "update streams",
        "The acknowledgement of RUNNING discards a task's pending end; if that was lost, the result never arrives.",
        "actors.agent_parts.status_updates",
        old="        if stream.closed:\n",
        new="        if stream.terminal:\n",
    ),
    Bug(
        "unlimited-tasks-backfill",
        "planner",
        "Later tasks without a time limit take the capacity kept for a large job, which starves.",
        "actors.master_parts.scheduling.plans",
        old="return pending is None or not pending.time_limit_us or now_us + pending.time_limit_us > self.start_us",
        new="return pending is None or now_us + pending.time_limit_us > self.start_us",
    ),
    Bug(
        "quota-admits-partial-capacity",
        "planner",
        "A role with any capacity left below its limit gets a whole offer, and runs more than its limit.",
        "actors.master_parts.scheduling.queue.quota_book",
        old="if not capacity or capacity < amount:",
        new="if not capacity:",
    ),
    Bug(
        "equal-priority-is-victim",
        "preemption",
        "A job that outranks one running job also kills tasks of equal priority, and other users' tasks.",
        "actors.master_parts.scheduling.preemption.victims",
        old="return self._yields_to_priority(holder) or",
        new="return self._state.priority_of(self._job) >= self._state.priority_of(holder) or",
    ),
    Bug(
        "preempts-for-partial-gang",
        "preemption",
        "Tasks are killed for a gang that cannot start even without them.",
        "actors.master_parts.scheduling.preemption.search",
        old="if needed and placed == count:",
        new="if needed and placed:",
    ),
    Bug(
        "quick-reboot-counts-as-failure",
        "jobs",
        "A host's quick reboot is charged to its tasks as their own failure, and fails a batch without retries.",
        "features.jobs.ends",
        old="if state is TaskState.UNREACHABLE or status.reason is Reason.EXIT_STATUS_UNKNOWN:",
        new="if state is TaskState.UNREACHABLE:",
    ),
    Bug(
        "returned-attempt-not-killed",
        "jobs",
        "When a host returns from a partition, its replaced task is not killed, so the instance runs twice to its end.",
        "features.jobs.batch.state",
        old="            self._forgive_agent_loss(status)\n            return False\n",
        new=(
            "            was_lost = status.task_id in self.lost\n"
            "            self._forgive_agent_loss(status)\n"
            "            return was_lost\n"
        ),
    ),
    Bug(
        "returned-attempt-not-taken-back",
        "jobs",
        "A task whose host was cut off for half a minute is killed at the host's return, and begins again from zero.",
        "features.jobs.batch.state",
        old="        return status.patience_ms > 0 or self.is_replaceable(group, index, status)\n",
        new="        return status.patience_ms > 0 and not self.is_replaceable(group, index, status)\n",
    ),
    Bug(
        "returned-instance-not-taken-back",
        "jobs",
        "A service's instance whose host was cut off for half a minute is killed at the host's return.",
        "features.jobs.service.returns",
        old="is_wanted = is_alive and is_welcome and not self.removing",
        new="is_wanted = is_alive and is_welcome and self.removing",
    ),
    Bug(
        "outage-not-suspected",
        "recovery",
        "After a switch has restarted, the first host that returns gets the work of the others, which begins again.",
        "actors.master_parts.state.failure_detector",
        old="silent >= MIN_OUTAGE_AGENTS and 2 * silent > agents",
        new="silent >= MIN_OUTAGE_AGENTS and silent > 2 * agents",
    ),
    Bug(
        "dead-host-awaited-by-new-leader",
        "recovery",
        "A host that dies together with the leader is missed only after ten minutes, and its services stay down.",
        "actors.master_parts.membership.agent_failures",
        old="if are_neighbours(",
        new="if not are_neighbours(",
    ),
    Bug(
        "short-outage-ends-host",
        "pools",
        "A rented host whose agent is away for some 15 seconds is terminated with its running tasks.",
        "features.pools.lifecycle",
        old="if self.has_vanished(host) and self._listed_us >= away_us + RECONNECT_US:",
        new="if self.has_vanished(host) or self._listed_us >= away_us + RECONNECT_US:",
    ),
    Bug(
        "boot-timeout-needs-launch-answer",
        "pools",
        "After a failover, a host that never joins is paid for for ever, and the work that waits for it never starts.",
        "features.pools.lifecycle",
        old="        if now_us >= deadline_us:\n",
        new="        if launch is not None and now_us >= launch.asked_us + self.pool.boot_timeout_ms * 1_000:\n",
    ),
    Bug(
        "returned-agent-stays-unreachable",
        "registry",
        "A host that came back stays stored as unreachable; if it is slow to rejoin after a failover, its tasks rerun.",
        "raft.rules.registry_state",
        old='if record.state == "admitted" and record.info == command.info and record.key_id == command.key_id:',
        new="if record.info == command.info and record.key_id == command.key_id:",
    ),
    Bug(
        "removed-pool-forgets-hosts",
        "registry",
        "Removing a pool that still has hosts forgets them, and they are paid for for ever.",
        "raft.rules.registry_state",
        old="    if record.is_removed and not record.state.hosts:\n",
        new="    if record.is_removed:\n",
    ),
    Bug(
        "exit-while-agent-down-is-lost",
        "recovery",
        "A task that finishes while its agent is down is reported as lost, and runs a second time.",
        "actors.agent_parts.recovery",
        old="            elif recovered is None:\n",
        new="            elif recovered is None or not recovered.running:\n",
    ),
    Bug(
        "reconciles-before-agent-returns",
        "recovery",
        "After a failover, the tasks of an agent that is slow to register again are declared gone, and run twice.",
        "actors.master_parts.reconciliation",
        old="if agent is not None and not agent.registered:",
        new="if False:",
    ),
    Bug(
        "postponed-retry-is-dropped",
        "update streams",
        "If the end of a short task is lost once, the agent never sends it again, and the batch hangs.",
        "actors.agent_parts.update_streams",
        old="                self._push(stream)\n                continue\n",
        new="                continue\n",
    ),
    Bug(
        "started-job-ignores-plans",
        "planner",
        "A later batch that has started one task takes all capacity kept for a large job, which starves behind it.",
        "actors.master_parts.scheduling.plans",
        old="return job.preferences.is_service and job.has_run and not job.is_elastic",
        new="return job.has_run and not job.is_elastic",
    ),
    Bug(
        "needless-victims-not-spared",
        "preemption",
        "A preemption kills small tasks too, although the large victim alone frees enough capacity.",
        "actors.master_parts.scheduling.preemption.victims",
        old="        return self._needed(candidate, request, chosen)\n",
        new="        return chosen\n",
    ),
    Bug(
        "retry-still-awaits-retry",
        "jobs",
        "After a failover, an instance that is on its second attempt is started again although it still runs.",
        "features.jobs.batch.state",
        old="agent_id=agent_id, awaits_retry=False)",
        new="agent_id=agent_id)",
    ),
    Bug(
        "stop-first-ignores-minimum",
        "jobs",
        "A stop-first update stops several instances at once, and takes the service below its min_instances.",
        "features.jobs.specs.services",
        old="            return min(self.min_instances, self.instances)\n",
        new="            return min(self.min_instances, self.instances - self.update.parallel_of(self.instances))\n",
    ),
    Bug(
        "booting-hosts-not-counted",
        "pools",
        "Hosts that still boot do not count towards a pool's max, so a long queue rents more hosts than allowed.",
        "features.pools.lifecycle",
        old="self.pool.max_hosts - len(state.hosts))",
        new='self.pool.max_hosts - sum(host.phase == "running" for host in state.hosts))',
    ),
)
"""Written from the product's code alone, by somebody who had not seen what the search draws."""

SIGHTED = (
    Bug(
        "no-log-matching",
        "registry",
        "A follower keeps entries of a deposed leader, so masters disagree on what was accepted.",
        "raft.replica",
        old="elif journal.term_at(previous) != message.prev_term:",
        new="elif False:",
    ),
    Bug(
        "submitted-twice",
        "registry",
        "A submission that is repeated after a lost answer makes a second job.",
        "raft.rules.registry_records",
        old="self.by_operation[self.operation(record.info, record.operation_id)] = record.framework_id",
        new="pass",
    ),
    Bug(
        "limit-forgotten",
        "recovery",
        "A task that an agent has recovered has no time limit.",
        "actors.agent_parts.recovery",
        old="        if run.stream.running_since_us:\n            self._tasks.start_time_limit(ctx, run)\n",
        new="",
    ),
    Bug(
        "numbers-restart",
        "update streams",
        "The numbers of a task's updates begin anew after an agent's restart.",
        "actors.agent_parts.update_streams",
        old="        stream.next_number = record.next_number\n",
        new="",
    ),
    Bug(
        "never-idle",
        "pools",
        "A rented host that has had a task is never given back.",
        "features.pools.autoscaler",
        old="idle[name] = max(self._idle_since_us.get(name, now_us), agent.launched_us)",
        new="idle[name] = now_us if agent.launched_us else self._idle_since_us.get(name, now_us)",
    ),
    Bug(
        "plan-recedes",
        "planner",
        "A running task's limit counts from now, so a planned start recedes and later jobs pass.",
        "actors.master_parts.scheduling.planning",
        old="1_000):\n            return end_by_limit_us(occupant, self._now_us)\n",
        new=(
            "1_000):\n            elapsed_us = 0 if occupant.is_preempted else self._now_us - occupant.since_us\n"
            "            return end_by_limit_us(occupant, self._now_us) + elapsed_us\n"
        ),
    ),
    Bug(
        "pool-above-max",
        "pools",
        "A pool rents one host more than its max.",
        "features.pools.lifecycle",
        old="return max(0, self.pool.max_hosts - len(state.hosts))",
        new="return max(0, self.pool.max_hosts + 1 - len(state.hosts))",
    ),
    Bug(
        "guarantee-is-no-shield",
        "preemption",
        "A task within its own guarantee is preempted for another guarantee.",
        "actors.master_parts.scheduling.preemption.victims",
        old="return all(self._is_above_guarantee(outer, by_use=by_use) for outer in separate)",
        new="return bool(list(separate)) or True",
    ),
    Bug(
        "cut-off-instance-is-replaced",
        "jobs",
        "An instance with at_most_one is replaced while its host is only cut off.",
        "features.jobs.service.state",
        old="if self.spec.at_most_one and not self.spec.every_host and status.state is TaskState.UNREACHABLE:",
        new="if False:",
    ),
    Bug(
        "one-retry-too-many",
        "jobs",
        "A failing instance runs once more than its retries allow.",
        "features.jobs.batch.attempts",
        old="runs_again = record.failures <= spec.retries and",
        new="runs_again = record.failures <= spec.retries + 1 and",
    ),
    Bug(
        "eviction-costs-a-retry",
        "jobs",
        "A preemption or a drain fails a batch that has no retries.",
        "features.jobs.batch.attempts",
        old="elif end in (AttemptEnd.UNFINISHED, AttemptEnd.FAILED, AttemptEnd.INVALID):",
        new="elif end in (AttemptEnd.UNFINISHED, AttemptEnd.FAILED, AttemptEnd.INVALID, AttemptEnd.EVICTED):",
    ),
    Bug(
        "max-running-off-by-one",
        "jobs",
        "A group runs one instance more than its max_running.",
        "features.jobs.batch.group",
        old="max(0, self.spec.max_running - busy_slots)",
        new="max(0, self.spec.max_running + 1 - busy_slots)",
    ),
    Bug(
        "capacity-is-not-kept-until-heard",
        "planner",
        "The capacity of a crashed instance goes to the queue before its scheduler has heard of the crash.",
        "actors.master_parts.sharing.ended_instances",
        old="        self.scheduling.keep_further_capacity(task.framework_id, capacity)\n",
        new="",
    ),
    Bug(
        "capacity-is-not-kept-in-back-off",
        "jobs",
        "A waiting batch takes the capacity of an instance during that instance's back-off.",
        "features.jobs.service.demands",
        old="if capacity is not None and capacity.agent_id and capacity.agent_id not in state.draining:",
        new="if capacity is not None and instance.index in due and capacity.agent_id not in state.draining:",
    ),
    Bug(
        "replacement-waits-its-turn",
        "planner",
        "All capacity that comes free goes to batches, and an update never starts.",
        "actors.master_parts.scheduling.offers.run",
        old="            yield from (_Turn(job, is_for_replacements=True) for job in state.replacing)\n",
        new="",
    ),
    Bug(
        "fit-ignores-taken-ports",
        "preemption",
        "Tasks are killed for a job whose fixed port is taken, and no capacity is planned for such a job.",
        "actors.master_parts.scheduling.fit",
        old="        if taken:\n",
        new="        if False:\n",
    ),
    Bug(
        "fit-ignores-relations",
        "preemption",
        "Tasks are killed for an instance that a relation such as rack:UNIQUE keeps from their host.",
        "actors.master_parts.scheduling.fit",
        old="    if peers is not None:\n",
        new="    if False:\n",
    ),
    Bug(
        "reboot-signals-no-task",
        "recovery",
        "At an orderly reboot, tasks get neither their signal nor their grace period before the power goes.",
        "actors.agent_parts.leaving.shutdown",
        old="if run.executor is None and not _serves_another(framework, run):",
        new="if run.executor is None and _serves_another(framework, run):",
    ),
    Bug(
        "reboot-fails-tasks",
        "recovery",
        "A task that an orderly reboot has stopped counts as failed, and so fails its batch.",
        "actors.agent_parts.leaving.shutdown",
        old="            run.killed_by = SHUTDOWN\n            # A sidecar",
        new="            run.overdue = True\n            # A sidecar",
    ),
    Bug(
        "hanging-health-check-passes",
        "recovery",
        "A host whose health check hangs, as on a dead file system, looks healthy and goes on taking work.",
        "isolation.health.port",
        old='self._report_health(f"the health check has not ended within {exact_text(check.timeout_ms)}")',
        new='self._report_health("")',
    ),
    Bug(
        "sick-host-takes-work",
        "recovery",
        "A host whose health check fails says so, and still gets new tasks.",
        "isolation.health.port",
        old="ReportCondition(HEALTH_CHECK, problem, blocks_launches=True)",
        new="ReportCondition(HEALTH_CHECK, problem)",
    ),
    Bug(
        "lost-host-wakes-no-job",
        "jobs",
        "A batch whose tasks only ran is not told that their host is lost, and never runs them again.",
        "actors.master_parts.state.cluster_state",
        old="if entry.is_dormant:\n",
        new="if entry.is_dormant and all(task.state is not TaskState.UNREACHABLE for task in entry.tasks.values()):\n",
    ),
    Bug(
        "missing-task-wakes-no-job",
        "jobs",
        "A host dies with the leader or returns empty, and the batch that only ran there runs for ever.",
        "actors.master_parts.state.cluster_state",
        old="        for framework_id, _ in agent.expected_tasks:\n",
        new="        for framework_id, _ in ():\n",
    ),
    Bug(
        "volume-copied-while-in-use",
        "jobs",
        "A volume is copied while its database still shuts down, so the last rows stay behind.",
        "actors.agent_parts.agent_resources",
        old="RunTransfer(move, directories, message.peer, is_unused, users)",
        new="RunTransfer(move, directories, message.peer, message.peer.is_ready, users)",
    ),
    Bug(
        "priority-kills-a-colleague",
        "preemption",
        "Any member's priority ends a colleague's running training.",
        "actors.master_parts.scheduling.preemption.victims",
        old="return owner == holder.preferences.principal or self._state.facts.may_kill_for_team(owner)",
        new="return True",
    ),
    Bug(
        "sub-role-evades-user-limit",
        "planner",
        "A member exceeds the limit for each user by also working in a role below the team's that has a quota.",
        "actors.master_parts.scheduling.queue.quota_book",
        old="for account in shared.chain if account.role in self._user_limits]",
        new="for account in shared.chain[-1:] if account.role in self._user_limits]",
    ),
    Bug(
        "quotas-of-a-file-only-stored",
        "planner",
        "The quotas in a file of teams limit nobody until the next change of leader.",
        "actors.master_parts.sharing.teams",
        old="        self._quotas.change_quotas(ctx, operation, committed)\n",
        new="        self.cluster.quotas = {quota.role: quota for quota in operation.command.teams.quotas}\n",
    ),
    Bug(
        "restore-holds-nothing",
        "recovery",
        "After a restore, batches start tasks that may have run since the backup, and nobody has released them.",
        "raft.offline",
        old="is_restore_held=True",
        new="is_restore_held=record.is_restore_held",
    ),
)
"""Written by people who knew the search."""

BUGS = {bug.name: bug for bug in (*BLIND, *SIGHTED)}
"""The measure of the search."""

OF_RESULTS = (
    Bug(
        "handover-counts-as-success",
        "recovery",
        "A power cut empties the files of short tasks, which were reported as finished when their successors started.",
        "actors.agent_parts.tasks",
        old="        self._syncs.after_sync(ctx, run, finish)\n",
        new='        finish(ctx, "") if run.handed_over_us else self._syncs.after_sync(ctx, run, finish)\n',
    ),
    Bug(
        "success-before-sync",
        "recovery",
        "A power cut empties the files of a task that was reported as finished.",
        "actors.agent_parts.tasks",
        old="        self._syncs.after_sync(ctx, run, finish)\n",
        new='        finish(ctx, "")\n',
    ),
    Bug(
        "warned-exit-counts-as-success",
        "recovery",
        "A training that saves and exits with 0 on a drain's warning is delivered as finished, with half a model.",
        "actors.agent_parts.tasks",
        old="if entry.task.warning is not None and stream.state is TaskState.KILLING:",
        new="if False:",
    ),
    Bug(
        "success-of-earlier-boot-believed",
        "recovery",
        "A task that exited just before a power cut is reported as finished afterwards, with empty files.",
        "actors.agent_parts.file_syncs",
        old="        return ContainersRecovered(tuple(map(_without_success, recovered.containers)))\n",
        new="        return recovered\n",
    ),
    Bug(
        "sandbox-deleted-early",
        "recovery",
        "A finished task's files are deleted after half of the time for which they were promised.",
        "actors.agent",
        old="CollectGarbage(max_age_ms,",
        new="CollectGarbage(max_age_ms // 2,",
    ),
)
"""These show that `results-are-kept` can break. They were written with that promise, so they are no measure."""

OF_SWEEPS = (
    Bug(
        "capacity-gathers-only-for-known-sizes",
        "planner",
        "Beside a sweep, a framework with larger tasks and no declared demand never gets its first task.",
        "actors.master_parts.scheduling.gathering",
        old="if not ((is_trusted and sizes) or self._may_guess(",
        new="if not ((is_trusted and sizes) and self._may_guess(",
    ),
    Bug(
        "sweep-fails-like-a-gang",
        "jobs",
        "One failed instance ends a sweep.",
        "features.jobs.batch.order",
        old="        if group.spec.gang:\n            return group.failed > 0\n",
        new="        if group.spec.instances > 1:\n            return group.failed > 0\n",
    ),
)
"""The same for `sweeps-go-on`."""

OF_PULLS = (
    Bug(
        "gang-times-out-in-a-pull",
        "jobs",
        "A gang whose image takes longer than its start_timeout is killed again and again.",
        "actors.framework_parts.tracked_tasks",
        old="        self.gangs.await_fetch(ctx, message.task_ids)\n",
        new="",
    ),
    Bug(
        "pull-gives-up-in-seconds",
        "jobs",
        "A registry's restart fails the tasks that wait for their image.",
        "protocol.fetching",
        old="self._advanced_s < self._stall_timeout_s:",
        new="self._advanced_s < self._stall_timeout_s / 60:",
    ),
)
"""The same for `pulls-are-awaited`."""

OF_GUARANTEES = (
    Bug(
        "guarantee-preempts-nothing",
        "preemption",
        "A role below its guarantee waits until the tasks of other roles end by themselves.",
        "actors.master_parts.scheduling.preemption.victims",
        old="return self._yields_to_priority(holder) or self._yields_to_guarantee(holder, by_use=by_use)",
        new="return self._yields_to_priority(holder)",
    ),
)
"""The same for the guarantees in `work-starts`."""

OF_INTERFACES = (
    Bug(
        "slurm-hides-exit-code",
        "jobs",
        "sacct shows 1 for every exit status.",
        "features.slurm.scheduler",
        old="{status.exit_status or 1}:0",
        new="1:0",
    ),
    Bug(
        "cut-step-counts-as-completed",
        "jobs",
        "A job is COMPLETED although a node has lost power under one of its steps.",
        "features.slurm.scheduler",
        old="if _has_script_finished(group) and _was_released(status, end):",
        new="if _has_script_finished(group):",
    ),
    Bug(
        "aftercorr-ignores-failure",
        "jobs",
        "A task starts although its counterpart in the awaited array has failed.",
        "features.slurm.verdicts",
        old='kind in ("after", "afterany") or',
        new='kind in ("after", "afterany", "aftercorr") or',
    ),
    Bug(
        "no-requeue-is-ignored",
        "jobs",
        "A script with --no-requeue runs again after a reboot.",
        "features.slurm.scheduler",
        old="record.restarts > 0",
        new="record.restarts > 1",
    ),
    Bug(
        "task-comment-hides-the-arrays",
        "jobs",
        "A task keeps its own comment although the whole array has got a newer one.",
        "features.slurm.descriptions",
        old="records | dict.fromkeys(of_tasks) |",
        new="records |",
    ),
    Bug(
        "requeued-job-gets-a-new-id",
        "jobs",
        "A failed job that is requeued reads another SLURM_JOB_ID, and so misses its checkpoint.",
        "features.slurm.request",
        old="self.earlier_ids[0] if self.earlier_ids else framework_id",
        new="framework_id",
    ),
    Bug(
        "requeue-repeats-completed-tasks",
        "jobs",
        "Requeueing one task of an ended array runs its completed tasks again too.",
        "features.slurm.reopening",
        old="reopened_records(request, result, chosen, attempt)",
        new="reopened_records(request, result, request.indexes(), attempt)",
    ),
    Bug(
        "cron-catches-up-after-resume",
        "jobs",
        "A time at which a cron job was suspended runs after `cron resume`.",
        "features.jobs.cron",
        old="self._advance_cursor()  # the times in between were not missed",
        new="self._store_cursor()",
    ),
    Bug(
        "cron-ignores-rerun",
        "jobs",
        "A cron job whose runs must not overlap starts a run beside a user's rerun.",
        "features.jobs.cron",
        old="if rerun_id in scheduled_s:",
        new="if run_id in scheduled_s:",
    ),
    Bug(
        "started-call-is-taken-back",
        "jobs",
        "A call without retries runs again after its worker's crash.",
        "features.calls.lane",
        old="self.finished + self.journal.started",
        new="self.finished",
    ),
    Bug(
        "call-loses-a-retry",
        "jobs",
        "A call fails with a retry left.",
        "features.calls.tracker",
        old="call.evictions < self.retries",
        new="call.evictions + 1 < self.retries",
    ),
    Bug(
        "recomputed-value-is-not-compared",
        "jobs",
        "A lost value that comes out differently the second time is passed on as if it were the first.",
        "features.workers.values",
        old="zlib.crc32(data) if self.is_checked else 0",
        new="0",
    ),
    Bug(
        "drain-takes-kept-values",
        "jobs",
        "A drained worker exits before another worker has its kept values.",
        "features.calls.workers",
        old="RETIRE_TICKS and is_needed(worker)",
        new="RETIRE_TICKS and is_needed(worker) and not worker.is_leaving",
    ),
    Bug(
        "update-drops-offer-constraints",
        "jobs",
        "After UPDATE_FRAMEWORK, a framework is offered hosts that it has excluded.",
        "features.mesos_api.scheduler.http_framework",
        old="OfferConstraints(update, ",
        new="OfferConstraints({}, ",
    ),
)
"""The same for the promises about Slurm jobs, schedules, calls and Mesos' API."""

OF_LASTING_FAULTS = (
    Bug(
        "hanging-disk-keeps-its-tasks",
        "recovery",
        "The work of a host whose disk hangs never moves.",
        "protocol.messages.health",
        old="DISK_HANGS: 150_000_000",
        new="DISK_HANGS: 150_000_000_000",
    ),
    Bug(
        "slow-disk-attracts-work",
        "planner",
        "A sweep stays on a host whose disk is slow, beside an empty one.",
        "actors.master_parts.sharing.host_facts",
        old="if self._cluster.speeds.has_slow_disk(agent_id):",
        new="if False:",
    ),
    Bug(
        "slow-disk-is-not-named",
        "recovery",
        "`status` has no problem, although a host's disk is slow.",
        "actors.master_parts.problems.hosts",
        old="    yield from _slow_hosts(view)\n",
        new="",
    ),
    Bug(
        "hanging-launcher-keeps-its-tasks",
        "recovery",
        "The work of a host whose launcher waits for a disk never moves.",
        "protocol.messages.health",
        old=", LAUNCHER: 245_000_000",
        new="",
    ),
    Bug(
        "lease-never-ends",
        "recovery",
        "A host that is cut off finishes a pull, and starts a task that has run elsewhere.",
        "isolation.pipeline.leases",
        old=" and now_us < newest.until_us",
        new="",
    ),
    Bug(
        "crashing-host-never-rests",
        "recovery",
        "A task returns again and again to the host that crashes under it.",
        "actors.agent_parts.uptime",
        old="blocks_launches=not self._registration.is_only_host",
        new="blocks_launches=False",
    ),
    Bug(
        "one-host-counts-thrice",
        "jobs",
        "The third crash of one host fails a batch.",
        "features.jobs.lost_hosts",
        old="(*without_host(lost, agent_id), agent_id)",
        new="(*lost, agent_id)",
    ),
    Bug(
        "lasting-host-forgotten",
        "registry",
        "A host that was away for long is shut out, and loses its tasks.",
        "raft.rules.registry_state",
        old=" and agent.info.ephemeral",
        new="",
    ),
    Bug(
        "ready-before-first-probe",
        "jobs",
        "An update or a drain stops an instance whose replacement cannot serve yet.",
        "features.jobs.service.state",
        old="TaskState.RUNNING and status.healthy is False",
        new="TaskState.RUNNING and status.healthy is False and 'failed' in status.message",
    ),
)
"""The same for the promises beside a lasting fault, and for readiness."""

FIRST_CONTACT = (
    Bug(
        "leader-ready-at-old-commit",
        "registry",
        "A new leader reads the registry before the last term's final writes apply, and forgets or repeats work.",
        "raft.leader",
        old="engine.applied_index >= self.first_index",
        new="engine.applied_index >= min(self.first_index, engine.commit_index)",
    ),
    Bug(
        "restart-forgets-start-time",
        "agent",
        "A task that survives its agent's restart is never ended at its time limit.",
        "actors.agent_parts.update_streams",
        old="        stream.running_since_us = record.running_since_us\n",
        new="",
    ),
    Bug(
        "restart-reuses-update-ids",
        "agent",
        "After an agent's restart, a task's end reuses the id of its start and is discarded as a duplicate.",
        "actors.agent_parts.update_streams",
        old="stream.next_number = record.next_number",
        new="stream.next_number = len(record.pending)",
    ),
    Bug(
        "recovered-exit-counts-as-absent",
        "agent",
        "A task that ends while its agent is down loses its exit status, so finished work runs again.",
        "actors.agent_parts.recovery",
        old="            elif recovered is None:\n",
        new="            elif recovered is None or not (recovered.running or recovered.killed):\n",
    ),
    Bug(
        "expected-agent-answers-gone",
        "leader",
        "A new leader calls the tasks of an agent that has not yet returned gone, so they run again or fail.",
        "actors.master_parts.reconciliation",
        old="if agent is not None and not agent.registered:",
        new="if agent is not None and agent.connected and not agent.registered:",
    ),
    Bug(
        "silent-drained-host-is-banned",
        "leader",
        "A host that falls silent during an ordinary drain is banned for ever, and its tasks are killed.",
        "actors.master_parts.membership.agent_failures",
        old="if agent is None or drain is None or not drain.mark_gone:",
        new="if agent is None or drain is None:",
    ),
    Bug(
        "elastic-minimum-yields",
        "planner",
        "Preemption for a fair share also kills the instances that make up an elastic service's minimum.",
        "actors.master_parts.scheduling.preemption.elastic_victims",
        old="return holding.occupant.subject not in self._unyielding[job]",
        new="return holding.occupant not in self._unyielding[job]",
    ),
    Bug(
        "preemption-grace-in-wrong-unit",
        "planner",
        "Preempted tasks are killed outright long before their grace period ends, and lose their checkpoints.",
        "actors.master_parts.sharing.preemption",
        old="self._tables.settings.preemption_max_grace_ms * 1_000",
        new="self._tables.settings.preemption_max_grace_ms",
    ),
    Bug(
        "returned-attempt-stays-ready",
        "jobs",
        "An instance whose unreachable host returns stays in the queue, and is launched a second time.",
        "features.jobs.batch.state",
        old="        group.withdraw(index)\n        self.pending.update(group)\n        return True",
        new="        self.pending.update(group)\n        return True",
    ),
    Bug(
        "retry-keeps-awaiting-flag",
        "jobs",
        "After a failover, a batch takes a running retry for one that still waits, and runs it again.",
        "features.jobs.batch.state",
        old="agent_id=agent_id, awaits_retry=False)",
        new="agent_id=agent_id)",
    ),
    Bug(
        "restart-forgets-successors",
        "jobs",
        "A failover during a rolling update disowns the new instances, so a good update stalls or fails.",
        "features.jobs.service.instances",
        old="for holder in (instance, instance.successor):",
        new="for holder in (instance,):",
    ),
    Bug(
        "cron-submission-id-has-time",
        "jobs",
        "A cron run whose submission is slow or interrupted by a failover is submitted and run twice.",
        "features.jobs.cron",
        old="run-{self.framework_id}-{run.number}",
        new="run-{self.framework_id}-{run.number}-{int(self.now_s)}",
    ),
    Bug(
        "stopping-hosts-escape-max",
        "pools",
        "A pool starts hosts while those that it stops still exist, and so rents more than its maximum.",
        "features.pools.lifecycle",
        old="self.pool.max_hosts - len(state.hosts)",
        new="self.pool.max_hosts - sum(host.phase != 'stopping' for host in state.hosts)",
    ),
    Bug(
        "no-requeue-runs-twice",
        "slurm",
        "A job with --no-requeue runs a second time after its node fails or it is preempted.",
        "features.slurm.scheduler",
        old="record.awaits_retry and record.restarts > 0",
        new="record.awaits_retry and record.attempt > 0",
    ),
    Bug(
        "evicted-call-repeats-unasked",
        "calls",
        "A call without retries runs again after a drain or a preemption, and repeats its side effects.",
        "features.calls.tracker",
        old="status.killed_by in EVICTORS and self.retries > 0",
        new="status.killed_by in EVICTORS",
    ),
    Bug(
        "revive-of-all-not-remembered",
        "mesos-api",
        "A framework that has revived all its roles is suppressed again by a failover, and gets no offers.",
        "features.mesos_api.scheduler.http_framework",
        old="else before - named))",
        new="else before - set(roles)))",
    ),
)
"""Written from the product's code alone, after the drawing of 0.5.0. The search was not tuned on them."""

OF_EXECUTORS = (
    Bug(
        "busy-executor-is-ended",
        "executors",
        "An update of a scheduler kills the tasks that its old executors still run.",
        "features.workers.outdated_executors",
        old="if (framework_id, executor_id) not in busy:",
        new="if executor_id not in busy:",
    ),
    Bug(
        "outdated-executors-are-sought-once",
        "executors",
        "An old executor that is busy at the update keeps its resources for good.",
        "features.workers.outdated_executors",
        old='self._tables.timers.arm(ctx, "outdated-executors", LOOK_EVERY_US)\n        for agent',
        new="for agent",
    ),
)
"""These were written with test_executor_updates.py, so they are no measure."""

OF_STORES = (
    Bug(
        "member-restarts-empty",
        "jobs",
        "A shard whose host is gone starts on an empty volume, and tells its clients that their keys do not exist.",
        "features.jobs.service.volumes",
        old="        lost = needed.intersection(instance.used_volumes) - found\n",
        new="        lost = set()\n",
    ),
    Bug(
        "member-forgets-its-ports",
        "jobs",
        "An update moves a store's members to the lowest free ports, where their peers do not find them.",
        "features.jobs.service.identities",
        old="        own = self._identity_on(agent_id, index)\n",
        new="        own = Identity(index, agent_id)\n",
    ),
    Bug(
        "silent-host-counts",
        "jobs",
        "An update stops a second member seconds after the first has lost its power.",
        "actors.master_parts.state.disruption_budget",
        old="instance.isdecimal() and is_heard and ",
        new="instance.isdecimal() and ",
    ),
    Bug(
        "move-ignores-minimum",
        "jobs",
        "The move of a volume stops a member while another is down.",
        "actors.master_parts.volume_moves",
        old="minimum = minimum_of(self.cluster, service)",
        new="minimum = 0",
    ),
)

OF_CHECKPOINTS = (
    Bug(
        "absent-host-has-no-checkpoint",
        "jobs",
        "After a power cut, a training starts on another host from nothing.",
        "actors.master_parts.state.checkpoint_rules",
        old="(part.has_run or not is_heard(part.agent_id))",
        new="(part.has_run and is_heard(part.agent_id))",
    ),
    Bug(
        "rank-gets-one-part",
        "jobs",
        "After a gang has moved, its ranks find the files of only one host.",
        "actors.master_parts.state.checkpoint_rules",
        old="{holding.part.origin: holding for holding in own_last}",
        new="{holding.part.number: holding for holding in own_last}",
    ),
)

OF_HANDED_FILES = (
    Bug(
        "step-starts-with-the-files-at-hand",
        "jobs",
        "A merge starts as soon as some of its parts are on its host, and finishes with a wrong sum.",
        "actors.agent_parts.handed_folders",
        old="if not (waiting.missing or container_id in self._linking):",
        new="if (waiting.found or not waiting.missing) and container_id not in self._linking:",
    ),
    Bug(
        "same-index-gets-all-folders",
        "jobs",
        "An instance that waits for one instance alone finds the folders of whichever others have finished too.",
        "features.jobs.batch.order",
        old="            if name in group.same_index:\n",
        new="            if False:\n",
    ),
)

OF_RESTARTS = (
    Bug(
        "back-off-never-starts-anew",
        "jobs",
        "An instance that once was in a crash loop waits for the longest back-off after each crash, even days later.",
        "features.jobs.service.instances",
        old="if not instance.failures or _uptime_us(instance, now_us) > self.backoff_max_us:",
        new="if not instance.failures:",
    ),
    Bug(
        "starting-rank-is-not-stopped",
        "jobs",
        "A rank that still pulls its image when another one fails runs on alone, and its gang is not retried.",
        "actors.framework_parts.tracked_tasks",
        old="            if not self._link.is_stopping():\n                self._kill(task_id)\n",
        new="            if task_id not in gang.starting:\n                self._kill(task_id)\n",
    ),
    Bug(
        "backfill-forgets-finished-times",
        "jobs",
        "A backfill that is repeated after a change of leader runs its finished times again.",
        "features.jobs.cron",
        old="self.persist(_FINISHED, msgspec.json.encode(self.finished.record))",
        new="pass",
    ),
    Bug(
        "owed-times-are-not-stored",
        "jobs",
        "After a change of leader, `status` is silent about a failed time of a queue that never ran again.",
        "features.jobs.cron",
        old="self.arrears.record = record.times",
        new="pass",
    ),
    Bug(
        "given-up-time-stays-owed",
        "jobs",
        "`status` goes on naming a failed time that its owner has given up.",
        "features.jobs.cron",
        old="self.arrears.discard(since_s, until_s)",
        new="pass",
    ),
    Bug(
        "stamp-is-not-stored",
        "jobs",
        "After a change of leader, an older deployment undoes a newer one.",
        "features.jobs.deployed",
        old="self._persist(_KEY, msgspec.json.encode(self._record))",
        new="pass",
    ),
    Bug(
        "queue-takes-newest-first",
        "jobs",
        "After an outage, a cron job with a queue runs its latest time before the earlier ones.",
        "features.jobs.cron",
        old="self._release(scheduled[0])",
        new="self._release(scheduled[-1])",
    ),
    Bug(
        "cron-forgets-active-runs",
        "jobs",
        "After a change of leader, a cron job under `skip` starts a run beside the one that is still active.",
        "features.jobs.cron",
        old="key=lambda run: run.number)}",
        new="key=lambda run: run.number) if run.outcome or run.manual}",
    ),
)

OF_REFUSALS = (
    Bug(
        "refusing-host-is-tried-at-once",
        "planner",
        "A training whose checkpoint does not fit a host is launched there again and again, beside a host with space.",
        "actors.master_parts.refusals",
        old="        self._switch(ctx, pause, is_on=True)\n",
        new="",
    ),
)

PLANTABLE = BUGS | {
    bug.name: bug
    for bug in (
        *FIRST_CONTACT,
        *OF_RESULTS,
        *OF_SWEEPS,
        *OF_PULLS,
        *OF_GUARANTEES,
        *OF_INTERFACES,
        *OF_LASTING_FAULTS,
        *OF_EXECUTORS,
        *OF_STORES,
        *OF_CHECKPOINTS,
        *OF_HANDED_FILES,
        *OF_REFUSALS,
        *OF_RESTARTS,
    )
}
