"""Tracks the image pulls that run on an agent, and who waits for each. A waiter holds no thread.

Launches share a pull if they would ask the same source with the same rights. All of them get the pull's outcome. Pulls
of different images share their common layers in the store (images/layer_fetches.py).
"""

from collections.abc import Callable
from functools import partial
from typing import NamedTuple

from mesos_actor.isolation.host_paths.processes import cancelled_by
from mesos_actor.isolation.pipeline.digests import MAX_ERROR_CHARS
from mesos_actor.isolation.pipeline.fetch_context import FetchContext
from mesos_actor.isolation.pipeline.isolator import IsolatorError
from mesos_actor.protocol.errors import MesosActorError
from mesos_actor.protocol.fetching import FetchReport
from mesos_actor.protocol.ids import ContainerId
from mesos_actor.protocol.messages.containers import FetchState, FindDigest, ImageLookedUp, LaunchContainer
from mesos_actor.protocol.ports import Outlet
from mesos_actor.runtime.system.threads import Threads

PULLS_PER_TENANT = 8
"""The most image pulls of one tenant that run at a time. Further pulls wait for their turn."""
LINGER_US = 10_000_000
"""How long a pull outlasts its last waiter, so that a task that is placed again finds the pull running."""
REQUEST_TIMEOUT_US = 60_000_000
"""The time without a repeat of its request after which the leader no longer counts as waiting for a pull."""

type Then = Callable[[IsolatorError | None], None]


class _Key(NamedTuple):
    """All of a launch that decides what its pull may get."""

    tenant: str
    team_name: str
    image: str
    policy: str
    login: bytes | None
    user: str
    is_private: bool
    has_team_network: bool
    avoids_loopback: bool


def _key_of(launch: LaunchContainer) -> _Key:
    assert launch.command.container is not None
    return _Key(
        tenant=launch.tenant,
        team_name=launch.team_name,
        image=launch.command.image,
        policy=launch.command.container.pull,
        login=None if launch.pull_secret is None else launch.pull_secret.data,
        user=launch.command.user,
        is_private=launch.private,
        has_team_network=launch.has_team_network,
        avoids_loopback=launch.avoids_loopback,
    )


class _Pull:
    def __init__(self, key: _Key, context: FetchContext) -> None:
        self.key = key
        self.context = context
        self.waiters: dict[ContainerId, Then] = {}
        self.departures = 0
        self.has_begun = False


class Pulls:
    """Runs an agent's image pulls, and lets launches share them. Use it on the loop. `pull_image` blocks until a
    launch's image is in the store.
    """

    def __init__(
        self, outlet: Outlet, pull_image: Callable[[LaunchContainer], None], new_context: Callable[[], FetchContext]
    ) -> None:
        self._outlet = outlet
        self._pull_image = pull_image
        self._new_context = new_context
        self._threads = Threads(PULLS_PER_TENANT, "pull")
        self._running: dict[_Key, _Pull] = {}
        self._awaited: dict[ContainerId, _Pull] = {}
        #: How often the leader has sent each of its open requests.
        self._requests: dict[ContainerId, int] = {}

    def close(self) -> None:
        self._threads.close()
        for pull in self._running.values():
            pull.context.cancel()

    def wait(self, launch: LaunchContainer, then: Then) -> None:
        """Call `then` once: with None when the launch's image is on the host, or else with the error."""
        key = _key_of(launch)
        pull = self._running.get(key)
        if pull is None:
            pull = self._running[key] = _Pull(key, self._new_context())
            self._threads.run(partial(self._work, pull, launch), partial(self._on_end, pull), f"of {launch.tenant}")

        pull.waiters[launch.container_id] = then
        self._awaited[launch.container_id] = pull

    def leave(self, container_id: ContainerId) -> None:
        """End the container's wait with an error, if the container waits."""
        pull = self._awaited.pop(container_id, None)
        if pull is None:
            return

        then = pull.waiters.pop(container_id)
        pull.departures += 1
        self._outlet.call_later(LINGER_US, partial(self._cancel_if_unwanted, pull, pull.departures))
        then(IsolatorError("fetch", "the pull was cancelled"))

    def report(self, container_id: ContainerId) -> FetchReport | None:
        """Return the progress of the pull for which the container waits, if any."""
        pull = self._awaited.get(container_id)
        if pull is None:
            return None
        if not pull.has_begun:
            text = f"waiting to pull the image {pull.key.image}, behind {PULLS_PER_TENANT} other pulls"
            return FetchReport(FetchState.ADVANCING, text)

        progress = pull.context.progress
        return None if progress is None else progress.report()

    def answer_request(self, request: FindDigest, send: Callable[[ImageLookedUp], None]) -> None:
        """Pull an image ahead of its task, for as long as the leader repeats the request. A repeat gets the
        progress."""
        lookup_id = request.launch.container_id

        def on_end(error: IsolatorError | None) -> None:
            del self._requests[lookup_id]
            send(ImageLookedUp(lookup_id, error="" if error is None else error.text[:MAX_ERROR_CHARS]))

        def leave_unless_repeated(count: int) -> None:
            if self._requests.get(lookup_id) == count:
                self.leave(lookup_id)

        if lookup_id not in self._requests:
            if request.is_repeat:  # it has crossed the answer
                return
            self.wait(request.launch, on_end)
        elif report := self.report(lookup_id):
            send(ImageLookedUp(lookup_id, fetch=report.state, progress=report.text[:MAX_ERROR_CHARS]))

        self._requests[lookup_id] = self._requests.get(lookup_id, 0) + 1
        self._outlet.call_later(REQUEST_TIMEOUT_US, partial(leave_unless_repeated, self._requests[lookup_id]))

    def _cancel_if_unwanted(self, pull: _Pull, departures: int) -> None:
        if not pull.waiters and pull.departures == departures and self._running.get(pull.key) is pull:
            del self._running[pull.key]
            pull.context.cancel()
            self._outlet.log("pull_cancelled", image=pull.key.image)

    def _work(self, pull: _Pull, launch: LaunchContainer) -> IsolatorError | None:
        """Pull the image. Runs on a thread."""
        pull.has_begun = True
        try:
            with pull.context.entered(), cancelled_by(pull.context.cancelled):
                self._pull_image(launch)
        except IsolatorError as error:
            # Its traceback would keep all data that was read.
            return IsolatorError(error.reason, error.text, error.wanted_bytes)
        except (MesosActorError, OSError, ValueError) as error:
            return IsolatorError("fetch", f"image {pull.key.image!r}: {error}")
        except Exception as error:  # noqa: BLE001 - a bug of ours must not leave the waiters without an answer
            return IsolatorError("fetch", f"internal error while pulling the image: {error!r}")
        return None

    def _on_end(self, pull: _Pull, error: IsolatorError | None) -> None:
        if self._running.get(pull.key) is pull:
            del self._running[pull.key]
        for container_id, then in pull.waiters.items():
            del self._awaited[container_id]
            then(error)
