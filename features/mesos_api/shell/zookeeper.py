"""Announcement of a gateway in ZooKeeper, for Mesos clients that find their master by `zk://HOSTS/PATH`.

Such clients use the ephemeral node `json.info_<sequence>` with the lowest sequence number. Every gateway that reaches
the leader keeps one node, since every gateway serves every client. An election therefore moves no client. The cluster
itself never reads ZooKeeper. With a user and password in the URL, all may read the nodes and only that user may change
them, as in Mesos.
"""

import asyncio
import logging
import socket
import time
from typing import Any

from kazoo.client import KazooClient
from kazoo.exceptions import KazooException
from kazoo.handlers.threading import KazooTimeoutError
from kazoo.security import READ_ACL_UNSAFE, Permissions, make_digest_acl

from mesos_actor.features.mesos_api.encoding.codec import write_json
from mesos_actor.features.mesos_api.master.facts import Facts
from mesos_actor.runtime.config_values import host_and_port, without_password
from mesos_actor.runtime.logs import Log

TIMEOUT_S = 10.0
"""Timeout of the session (Mesos: --zk_session_timeout) and of each request."""
CHECK_INTERVAL_S = 1.0
"""The interval at which a gateway checks its node in ZooKeeper."""
WITHDRAW_AFTER_S = 30.0
"""A gateway that has reached no leader for this long deletes its node, so that clients move to another gateway."""
PREFIX = "json.info_"
"""The prefix of the names of the nodes in which Mesos clients find a master."""
UNPROTECTED = (
    "announced, but any team's task that reaches ZooKeeper can redirect the clients, because others may write this "
    "path; announce a new path with zk://USER:PASSWORD@"
)


class Announcement:
    """A gateway's entry in ZooKeeper: one ephemeral node below `path`, maintained through the kazoo `client`.
    `credentials` is the `USER:PASSWORD` with which that client authenticates, or empty.
    """

    def __init__(self, client: Any, path: str, credentials: str = "") -> None:
        self._client = client
        self._path = path
        user, _, password = credentials.partition(":")
        self._own = [make_digest_acl(user, password, all=True)] if credentials else []
        self._acl = [*READ_ACL_UNSAFE, *self._own] if credentials else None

    def is_protected(self) -> bool:
        """Whether nobody else may add or delete nodes. The path may be older than our credentials, or another's.
        Blocks, and raises like `update`."""
        acl, _ = self._client.get_acls_async(self._path).get(timeout=TIMEOUT_S)
        return all(entry.perms == Permissions.READ or entry in self._own for entry in acl)

    def update(self, data: bytes | None) -> None:
        """Create the node with `data` if it is missing, or delete it if `data` is None.

        Blocks. Raises KazooException or KazooTimeoutError.
        """
        client = self._client
        client.ensure_path_async(self._path, self._acl).get(timeout=TIMEOUT_S)
        # The node is found by its session, because the response to a successful `create` can be lost.
        names = client.get_children_async(self._path).get(timeout=TIMEOUT_S)
        own = [node for name in names if self._is_own(node := f"{self._path}/{name}")]
        if data is None:
            for node in own:
                client.delete_async(node).get(timeout=TIMEOUT_S)
        elif not own:
            client.create_async(f"{self._path}/{PREFIX}", data, self._acl, ephemeral=True, sequence=True).get(
                timeout=TIMEOUT_S
            )

    def _is_own(self, node: str) -> bool:
        session = self._client.client_id
        if session is None:
            raise KazooException("not connected")
        stat = self._client.exists_async(node).get(timeout=TIMEOUT_S)
        return stat is not None and stat.ephemeralOwner == session[0]


async def announce(url: str, own: str, facts: Facts, log: Log) -> None:
    """Keep the gateway at `own` (`host:port`) announced at `url` until cancelled. Failures are logged and retried."""
    logging.getLogger("kazoo").addHandler(logging.NullHandler())  # its raw lines would break --log-json
    credentials, _, place = url.removeprefix("zk://").rpartition("@")
    hosts, _, path = place.partition("/")
    retry = {"max_tries": -1, "max_delay": TIMEOUT_S}
    logins = [("digest", credentials)] if credentials else []
    client = KazooClient(hosts, timeout=TIMEOUT_S, connection_retry=retry, auth_data=logins)
    announcement = Announcement(client, f"/{path}".rstrip("/"), credentials)
    host, port = host_and_port("masters", own)
    withdraw_s = 0.0
    logged = "withdrawn"
    client.start_async()
    try:
        while True:
            await asyncio.sleep(CHECK_INTERVAL_S)
            if facts.feed.leader and facts.mirror.whole:
                withdraw_s = time.monotonic() + WITHDRAW_AFTER_S
            state = "announced" if time.monotonic() < withdraw_s else "withdrawn"
            try:
                if not client.connected:
                    raise KazooException("not connected")  # kazoo would queue the requests without limit
                ip = await asyncio.to_thread(socket.gethostbyname, host)
                data = write_json("MasterInfo", facts.master(f"{ip}:{port}"))
                await asyncio.to_thread(announcement.update, data if state == "announced" else None)
                is_shared = state == "announced" and facts.mirror.access.enforced
                if is_shared and not await asyncio.to_thread(announcement.is_protected):
                    state = UNPROTECTED
            except (KazooException, KazooTimeoutError, OSError) as error:
                state = f"failed, and will be retried: {error!r}"
            if state != logged:
                logged = state
                fields = {"url": without_password(url), "text": state}
                log.event("info" if state == "announced" else "warning", "zookeeper", fields)
    finally:
        client.stop()
        client.close()
