"""The announcement's node, on a model of the few ZooKeeper requests that are used."""

from types import SimpleNamespace

from kazoo.security import OPEN_ACL_UNSAFE, READ_ACL_UNSAFE, make_digest_acl

from mesos_actor.features.mesos_api.shell.zookeeper import Announcement


def result(value: object = None) -> object:
    return SimpleNamespace(get=lambda timeout: value)


class ZooKeeper:
    def __init__(self) -> None:
        self.client_id = (7, b"")
        self.sessions = {"/mesos/json.info_0": 1}
        self.acls: dict[str, object] = {}

    def ensure_path_async(self, path: str, acl: object) -> object:
        return result(self.acls.setdefault(path, acl or OPEN_ACL_UNSAFE))

    def get_acls_async(self, path: str) -> object:
        return result((self.acls[path], None))

    def get_children_async(self, path: str) -> object:
        return result([node.removeprefix(f"{path}/") for node in self.sessions])

    def exists_async(self, node: str) -> object:
        return result(SimpleNamespace(ephemeralOwner=self.sessions[node]))

    def delete_async(self, node: str) -> object:
        return result(self.sessions.pop(node))

    def create_async(self, prefix: str, data: bytes, acl: object, ephemeral: bool, sequence: bool) -> object:
        assert ephemeral and sequence
        self.acls[prefix] = acl
        self.sessions[f"{prefix}{len(self.sessions)}"] = self.client_id[0]
        return result()


def test_a_session_keeps_one_node_and_deletes_only_its_own() -> None:
    server = ZooKeeper()
    announcement = Announcement(server, "/mesos")

    announcement.update(b"{}")
    announcement.update(b"{}")
    assert server.sessions == {"/mesos/json.info_0": 1, "/mesos/json.info_1": 7}

    announcement.update(None)
    assert server.sessions == {"/mesos/json.info_0": 1}


def test_only_a_path_that_was_made_with_our_credentials_is_protected() -> None:
    server = ZooKeeper()
    attempts = [("/old", ""), ("/old", "me:a:b"), ("/new", "me:a:b"), ("/new", "me:other")]
    announcements = [Announcement(server, *attempt) for attempt in attempts]
    server.sessions.clear()
    announcements[0].update(None)
    announcements[2].update(b"{}")

    assert [one.is_protected() for one in announcements] == [False, False, True, False]
    assert server.acls["/new/json.info_"] == [*READ_ACL_UNSAFE, make_digest_acl("me", "a:b", all=True)]
