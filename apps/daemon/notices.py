"""Notifies an ephemeral agent that its host will end: after a signal, or when EC2 takes a spot instance back."""

import asyncio
import contextlib
import http.client
import json
import time
from collections.abc import Mapping
from datetime import datetime
from pathlib import Path
from urllib.parse import urlsplit

from mesos_actor.protocol.ids import Address, Principal, local
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.hosts import HostEnding
from mesos_actor.protocol.ports import Outlet

POLL_S = 5.0
"""The interval at which EC2's metadata is polled, as its guide recommends. A notice comes two minutes ahead."""
TIMEOUT_S = 2.0
"""The timeout of an HTTP request for EC2's metadata."""
MAX_ANSWER_BYTES = 4_096
"""The most that is read of an answer of EC2's metadata service."""
_EC2_MARKS = {"sys/class/dmi/id/sys_vendor": "Amazon EC2", "sys/hypervisor/uuid": "ec2"}


def find_metadata_url(environ: Mapping[str, str], root: Path = Path("/")) -> str:
    """Return the URL of EC2's instance metadata; empty on other hosts. The variables are those of AWS's own tools."""
    if environ.get("AWS_EC2_METADATA_DISABLED", "").lower() == "true":
        return ""
    if url := environ.get("AWS_EC2_METADATA_SERVICE_ENDPOINT"):
        return url

    for name, mark in _EC2_MARKS.items():
        with contextlib.suppress(OSError):  # each kind of instance has only one of them
            if (root / name).read_text(errors="replace").startswith(mark):
                return "http://169.254.169.254"
    return ""


def read_spot_notice(url: str) -> float | None:
    """Return when the instance is taken back, in seconds since 1970; None without a notice. Raises OSError."""
    try:
        token = _request(url, "PUT", "/latest/api/token", {"X-aws-ec2-metadata-token-ttl-seconds": "60"})
        headers = {"X-aws-ec2-metadata-token": token} if token else {}
        notice = _request(url, "GET", "/latest/meta-data/spot/instance-action", headers)
        return datetime.fromisoformat(json.loads(notice)["time"]).timestamp() if notice else None
    except (http.client.HTTPException, ValueError, KeyError, TypeError) as error:
        raise OSError(f"its answer makes no sense: {error!r}") from None


def _request(url: str, method: str, path: str, headers: Mapping[str, str]) -> str:
    """Return the answer's text; empty if there is no such item."""
    with contextlib.closing(http.client.HTTPConnection(urlsplit(url).netloc, timeout=TIMEOUT_S)) as connection:
        connection.request(method, path, headers=headers)
        with connection.getresponse() as response:
            if response.status == http.client.NOT_FOUND:
                return ""
            if response.status != http.client.OK:
                raise OSError(f"{path}: {response.status} {response.reason}")
            return response.read(MAX_ANSWER_BYTES).decode()


class NoticePort:
    """The agent's port for notices that its host will end. It polls EC2's `metadata_url`, unless that is empty."""

    def __init__(self, metadata_url: str) -> None:
        self._url = metadata_url
        self._polling: asyncio.Task[None] | None = None

    def start(self, outlet: Outlet) -> None:
        self._outlet = outlet
        if self._url:
            self._polling = asyncio.create_task(self._poll())

    def announce(self, reason: str, left_ms: int, *, is_sigterm: bool = False) -> None:
        self._outlet.send(local("agent"), HostEnding(reason, left_ms, is_sigterm))

    async def _poll(self) -> None:
        last_problem = ""
        while True:
            try:
                end_s = await asyncio.to_thread(read_spot_notice, self._url)
            except OSError as error:
                if str(error) != last_problem:
                    self._outlet.log("spot_notices_unreadable", "warning", url=self._url, text=str(error))
                last_problem = str(error)
            else:
                if end_s is not None:
                    # By a wrong clock the time may seem to be over, and a drain is still worth a try.
                    left_s = max(end_s - time.time(), POLL_S)
                    self.announce("its spot instance is taken back", round(left_s * 1_000))
            await asyncio.sleep(POLL_S)

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        self._outlet.log("unexpected_message", "warning", kind=type(message).__name__, sender=sender)

    def close(self) -> None:
        if self._polling is not None:
            self._polling.cancel()
