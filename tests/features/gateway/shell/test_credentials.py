"""Which principal an HTTP request has."""

import base64
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from mesos_actor.apps.daemon.config import load_config
from mesos_actor.apps.daemon.reload import shown_value
from mesos_actor.features.gateway.shell.credentials import Credentials, new_secret
from mesos_actor.protocol.errors import ConfigError
from mesos_actor.protocol.ids import Principal
from mesos_actor.protocol.keys import secret_digest
from mesos_actor.protocol.messages.access import HttpSecret
from tests.features.gateway.gateway_cluster import Cluster


def principal(credentials: Credentials, peer: str = "127.0.0.1", **headers: str) -> str:
    connection: Any = SimpleNamespace(peer=(peer, 1))
    return credentials(headers, connection)


def basic(user: str, secret: str) -> str:
    return "Basic " + base64.b64encode(f"{user}:{secret}".encode()).decode()


def test_a_secret_is_valid_for_its_principal_while_it_is_registered(tmp_path: Path) -> None:
    secret = new_secret("a.b")
    registered = [HttpSecret(secret_digest(secret), Principal("a.b"), "http")]
    credentials = Credentials(tmp_path, registered=lambda: tuple(registered))
    assert principal(credentials, authorization=basic("a.b", secret)) == "a.b"
    assert principal(credentials, authorization=basic("cluster", secret)) == ""

    (tmp_path / "a.b.http").write_text(registered.pop().digest)
    assert principal(credentials, authorization=f"Bearer {secret}") == ""


@pytest.mark.parametrize(("kind", "admitted"), [("http", "a"), ("session", "a"), ("link", ""), ("sasl", "")])
def test_which_kinds_are_bearer_tokens(tmp_path: Path, kind: Any, admitted: str) -> None:
    credentials = Credentials(tmp_path, registered=lambda: (HttpSecret(secret_digest("a.x"), Principal("a"), kind),))
    assert principal(credentials, authorization="Bearer a.x") == admitted


@pytest.mark.parametrize(
    ("peer", "headers", "with_keys", "without_keys"),
    [
        ("127.0.0.1", {}, "", "anonymous"),
        ("::1", {"host": "[::1]:5050"}, "", "anonymous"),
        ("127.0.0.1", {"host": "rebound.example:5050"}, "", ""),
        ("10.0.0.7", {"host": "M1:5050"}, "marathon", ""),
        ("10.0.0.8", {"host": "10.0.0.1"}, "spark", ""),
        ("10.0.1.7", {}, "", ""),
        ("10.0.0.7", {"host": "rebound.example"}, "", ""),
        ("10.0.0.7", {"x-forwarded-for": "192.0.2.1"}, "", ""),
        ("10.0.0.7", {"authorization": "Basic é"}, "", ""),
        ("10.0.0.7", {"authorization": "Bearer ../\0.x"}, "", ""),
    ],
)
def test_an_address_counts_only_by_a_rule(
    tmp_path: Path, peer: str, headers: dict[str, str], with_keys: str, without_keys: str
) -> None:
    credentials = Credentials(tmp_path, ["marathon=10.0.0.7", "spark=10.0.0.0/24"], ["m1"])

    assert principal(credentials, peer, **headers) == with_keys
    assert principal(Credentials(None), peer, **headers) == without_keys


@pytest.mark.parametrize(("referer", "foreign"), [("", True), ("http://x/m:1", True), ("http://m:1/page", False)])
def test_a_browser_gets_jsonp_only_for_our_own_pages(referer: str, foreign: bool) -> None:
    answer = Cluster().ask("/state?%6asonp=f", host="m:1", user_agent="Mozilla/5.0", referer=referer)

    assert answer.status == (403 if foreign else 200)


@pytest.mark.parametrize(
    ("options", "text"),
    [
        ({"http_trust": "10.0.0.7"}, "is not NAME=NETWORK"),
        ({"http_trust": "local=10.0.0.7"}, "cannot be the name"),
        ({"http_trust": "a=10.0.0.7", "insecure": True}, "needs keys"),
        ({"http_trust": "a=10.0.0.7", "http": "off"}, "add --http on"),
        ({"announce": "zk://host:2181"}, "is not a ZooKeeper URL"),
    ],
)
def test_settings_that_cannot_work_are_refused(options: dict[str, object], text: str) -> None:
    with pytest.raises(ConfigError, match=text):
        load_config({"http": "on", **options})


def test_the_password_of_zookeeper_is_read_from_a_file_and_never_shown(tmp_path: Path) -> None:
    url = "zk://me:sword/f@sh@h1:2181/mesos"
    (tmp_path / "url").write_text(f"{url}\n")

    assert load_config({"http": "on", "http_tls": "off", "announce": f"file://{tmp_path}/url"}).announce == url
    assert shown_value(url) == "zk://***@h1:2181/mesos"
    assert not any(
        "sword" in shown_value(url.replace("zk://", typo)) for typo in ("ZK://", "zk:/", "zk//", "zookeeper://")
    )
    for options in ({"announce": url}, {"http": "on", "announce": f"{url}/?"}):
        with pytest.raises(ConfigError, match=r"zk://\*\*\*@h1"):
            load_config(options)
