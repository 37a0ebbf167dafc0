"""The one place in which the leader looks for a job that has ended.

Whoever asks for a job by its id or number, or reads its log, gets the same answer whether the registry still has the
job or only the history. Two queries are added:

`jobs/ended` lists ended jobs as the query `frameworks` does, the last to end first; `job_filter.read_filter` reads its
`match`. With the key `without_history`, and on a cluster without a history, only the registry's jobs are listed.

`jobs/forgotten` has one ForgottenJobs.
"""

from collections.abc import Callable, Iterable, Mapping
from itertools import islice
from typing import Any

import msgspec
from msgspec.structs import replace

from mesos_actor.actors.actor import Context, handles
from mesos_actor.actors.composition import on_event
from mesos_actor.actors.master_parts.inspection.queries import View, framework_row, has_fields
from mesos_actor.actors.master_parts.inspection.wall_times import row_by_wall_clock
from mesos_actor.actors.master_parts.leader_term import LeaderTerm
from mesos_actor.features.history.job_filter import (
    cursor_after,
    cut_page,
    is_number,
    is_wanted,
    position_of,
    read_filter,
)
from mesos_actor.features.history.recorder import HISTORY, Recorder, by_wall_clock
from mesos_actor.features.jobs.hosting.requests import Jobs, LogArchive
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import Address, FrameworkId, id_number
from mesos_actor.protocol.messages.ended_jobs import FindJobs, JobFilter, JobsFound
from mesos_actor.protocol.messages.history import ENDED_JOBS, FORGOTTEN_JOBS, Horizon
from mesos_actor.protocol.messages.jobs import ReadJob
from mesos_actor.protocol.messages.questions import Query, QueryResult
from mesos_actor.protocol.messages.registry import ClusterRecord, ClusterRecords, Command, FrameworkRecord
from mesos_actor.protocol.senders import Sender
lazy from mesos_actor.protocol.rows.jobs import ForgottenJobs


class JobRows(msgspec.Struct, frozen=True):
    """The way in which one query turns an ended job into a row."""

    build: Callable[[View, FrameworkRecord, Mapping[str, str]], Mapping[str, Any] | None]
    """The function that makes the row. It gets the query's `match`, and returns None to leave the job out."""
    needs_logs: bool = False


class EndedJobs(LogArchive):
    """The part of the leader that answers queries about ended jobs, from the registry and the history. It keeps no
    state for a query: the port sends the query back with its answer.
    """

    def __init__(self, term: LeaderTerm) -> None:
        self._tables = term.tables
        self._cluster = term.cluster
        self._operators = term.operators
        self._jobs = term.extensions.get(Jobs)
        self._recorder = term.extensions.get(Recorder)
        self._has_history = term.tables.process.keeps_history
        self._numbers = ClusterRecord(term.tables.term.cluster_id)
        self._rows: dict[str, JobRows] = {}

        self.add_lookup("frameworks", JobRows(_matching_row))
        self.add_listing(ENDED_JOBS, JobRows(lambda view, record, _match: framework_row(view, record)))
        self._operators.add_taker(FORGOTTEN_JOBS, self._tell_forgotten)

    def add_lookup(self, what: str, rows: JobRows) -> None:
        """Let an existing query find the job of its `framework_id` or `number` in the history."""
        self._rows[what] = rows
        self._operators.add_taker(what, self._look_up)

    def add_listing(self, what: str, rows: JobRows) -> None:
        """Add a query that selects jobs as `jobs/ended` does."""
        self._rows[what] = rows
        self._operators.add_taker(what, self._list)

    @on_event("committed")
    def _committed(self, ctx: Context, _command: Command, records: ClusterRecords) -> None:
        self.note_numbers(ctx, records)

    @on_event("term_began")
    def note_numbers(self, _ctx: Context, records: ClusterRecords) -> None:
        """Follow which numbers have been given to jobs."""
        self._numbers = next((record for record in records if isinstance(record, ClusterRecord)), self._numbers)

    # -- questions; each method returns whether it has taken the question ---------------------------------------------

    def _look_up(self, ctx: Context, sender: Address, query: Query) -> bool:
        framework_id = FrameworkId(query.match.get("framework_id", ""))
        if framework_id.startswith(f"{self._numbers.cluster_id}-"):
            number = id_number(framework_id)
            wanted = JobFilter(framework_id=framework_id)
        elif is_number(query.match.get("number", "")):
            number = int(query.match["number"])
            wanted = JobFilter(numbers=(number,))
        else:
            return False

        nearest = self._cluster.framework_index.at_or_before(number)
        is_in_registry = nearest is not None and id_number(nearest) == number
        if is_in_registry or number >= self._numbers.next_framework or not self._has_history:
            return False

        ctx.send(HISTORY, self._request(ctx, sender, query, wanted))
        return True

    def read_log(self, ctx: Context, sender: Address, message: ReadJob) -> bool:
        if not self._has_history or not message.framework_id:
            return False
        ctx.send(HISTORY, self._request(ctx, sender, message, JobFilter(framework_id=message.framework_id)))
        return True

    def _list(self, ctx: Context, sender: Address, query: Query) -> bool:
        try:
            wanted = read_filter(query)
        except InvalidInput as error:
            self._tables.replies.refuse(ctx, sender, query, "invalid", f"Query.match: {error}")
            return True

        viewer = self._operators.view(ctx).viewer
        request = replace(self._request(ctx, sender, query, wanted), top_roles=viewer.team_roles)
        if self._has_history and "without_history" not in query.match:
            visible = (record for record in self._recorder.unstored_ends() if viewer.sees(record.framework_id))
            unstored = _select(ctx, wanted, sorted(visible, key=position_of, reverse=True))
            ctx.send(HISTORY, replace(request, unstored=tuple(islice(unstored, wanted.limit + 1))))
        else:
            page = cut_page(wanted, _select(ctx, wanted, viewer.ended(wanted.name)), with_logs=request.with_logs)
            self._answer(ctx, JobsFound(request, page.records, page.has_more, self._registry_horizon(ctx)))
        return True

    def _tell_forgotten(self, ctx: Context, sender: Address, query: Query) -> bool:
        """Answer the query `jobs/forgotten`. Any page of jobs comes with the horizon."""
        return self._list(ctx, sender, replace(query, limit=1))

    def _request(self, ctx: Context, sender: Address, query: Query | ReadJob, wanted: JobFilter) -> FindJobs:
        with_logs = isinstance(query, ReadJob) or (query.what in self._rows and self._rows[query.what].needs_logs)
        return FindJobs(
            client=sender, principal=ctx.principal, query=query, wanted=wanted, top_roles=None, with_logs=with_logs
        )

    def _registry_horizon(self, ctx: Context) -> Horizon:
        """Return up to where the registry may have forgotten jobs. The registry does not note what it drops, so any job
        that it lacks may have existed.
        """
        oldest_us = ctx.wall_clock().to_wall_us(ctx.now_us) - self._tables.settings.registry_max_age_ms * 1_000
        return Horizon(ended_us=max(0, oldest_us), number=self._numbers.next_framework - 1)

    # -- answers ------------------------------------------------------------------------------------------------------

    @handles(JobsFound, sender=Sender.PORT)
    def on_found(self, ctx: Context, _sender: Address, message: JobsFound) -> None:
        self._answer(ctx, message)

    def _answer(self, ctx: Context, found: JobsFound) -> None:
        request = found.request
        query = request.query
        if isinstance(query, ReadJob):
            record = found.records[0] if found.records else self._cluster.removed.get(query.framework_id)
            self._jobs.answer_read(ctx, request.client, request.principal, query, record)
        elif query.what == FORGOTTEN_JOBS:
            row = msgspec.json.encode(self._forgotten_row(found.horizon)).decode()
            ctx.send(request.client, QueryResult(query.operation_id, (row,)))
        else:
            rows = tuple(msgspec.json.encode(row).decode() for row in self._build_rows(ctx, query, found))
            cursor = cursor_after(found.records[-1]) if found.has_more else ""
            ctx.send(request.client, QueryResult(query.operation_id, rows, cursor))

    def _build_rows(self, ctx: Context, query: Query, found: JobsFound) -> Iterable[Mapping[str, Any]]:
        principal = found.request.principal
        view = self._operators.view(ctx, principal)
        for record in found.records:
            # A restored registry may be older than the history, and then runs the job again.
            is_live = record.framework_id in self._cluster.frameworks
            if is_live or not self._cluster.access.may_see(principal, record.info):
                continue

            row = self._rows[query.what].build(view, record, query.match)
            if row is not None and view.wall_clock.ahead_us:
                end = {key: record.since_us for key in ("since_us", "ended_us") if key in row}  # converted already
                row = {**row_by_wall_clock(row, query.what, view.wall_clock), **end}
            if row is not None:
                yield row

    def _forgotten_row(self, horizon: Horizon) -> ForgottenJobs:
        return {
            "until_us": horizon.ended_us,
            "last_number": horizon.number,
            "lost_in_restores": [list(numbers) for numbers in self._numbers.skipped_frameworks],
        }


def _matching_row(view: View, record: FrameworkRecord, match: Mapping[str, str]) -> Mapping[str, Any] | None:
    row = framework_row(view, record)
    return row if has_fields(row, match) else None


def _select(ctx: Context, wanted: JobFilter, records: Iterable[FrameworkRecord]) -> Iterable[FrameworkRecord]:
    converted = (by_wall_clock(ctx, record) for record in records)
    return (record for record in converted if is_wanted(wanted, record))
