"""Pulling from a registry: a small one of the tests' own, that can be wrong in many ways."""

import json
import os
import socket
import ssl
import subprocess
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest
from urllib3.exceptions import SSLError

from mesos_actor.isolation.host_paths.rights import Reader, ReadRules
from mesos_actor.isolation.images.challenges import _PARAMETER
from mesos_actor.isolation.images.errors import ImageError
from mesos_actor.isolation.images.logins import Login
from mesos_actor.isolation.images.manifest import decoded
from mesos_actor.isolation.images.registry import RegistryOptions, RegistrySource, look_up_image
from mesos_actor.isolation.images.store import ImageStore, StoredImage, provide
from mesos_actor.isolation.pipeline import fetch_context
from mesos_actor.protocol.messages.values import ContainerSpec
from mesos_actor.protocol.validation.image_reference import parse_image_reference
from tests.isolation.images.fake_registry import LAYER, Registry
from tests.isolation.images.image_files import archive, blobs_of, docker_archive, member, sha

pytestmark = pytest.mark.zmq
"""It opens real sockets on loopback, as that mark says."""

USER = ("me", "secret")


@pytest.fixture(autouse=True)
def _no_public_authorities(monkeypatch: pytest.MonkeyPatch) -> None:
    """These registries have no public certificate, and reading the host's authorities takes longer than a pull."""
    monkeypatch.setenv("SSL_CERT_FILE", os.devnull)


@pytest.fixture
def registry() -> Iterator[Registry]:
    found = Registry()
    yield found
    found.close()


@pytest.fixture
def store(tmp_path: Path) -> ImageStore:
    found = ImageStore(tmp_path / "store")
    found.open()
    return found


Pull = Callable[..., StoredImage]


@pytest.fixture
def pull(registry: Registry, store: ImageStore, monkeypatch: pytest.MonkeyPatch) -> Pull:
    monkeypatch.setattr(fetch_context, "FIRST_PAUSE_S", 0)

    def pulling(
        tag: str = ":v1", login: Login | None = None, stall_timeout_s: float = 60, **options: Any
    ) -> StoredImage:
        reference = parse_image_reference(f"{registry.host}/team/app{tag}")
        source = RegistrySource(reference, RegistryOptions(**options), login=login)
        with fetch_context.FetchContext(stall_timeout_s).entered():
            return store.add(source, str(reference))

    return pulling


def test_image_is_pulled_by_its_tag_and_by_its_digest(pull: Pull, registry: Registry, store: ImageStore) -> None:
    image = pull()

    assert image.config.cmd == ("run",)
    assert image.layers == (sha(LAYER),)
    assert pull(f"@{sha(registry.tags['v1'])}") == image
    assert [path for path, _ in registry.requests if sha(LAYER) in path] == [f"/v2/team/app/blobs/{sha(LAYER)}"]


@pytest.mark.parametrize("user", [None, USER])
def test_token_is_fetched_and_used(pull: Pull, registry: Registry, user: tuple[str, str] | None) -> None:
    registry.token, registry.user = "t0ken", user

    pull(login=Login(*user) if user else None)

    assert sum(path.startswith("/token") for path, _ in registry.requests) == 1
    assert registry.requests[-1][1] == "Bearer t0ken"


def test_token_that_expires_during_a_pull_is_renewed(pull: Pull, registry: Registry) -> None:
    registry.token = "t0ken"
    registry.token_uses = 1

    assert pull().layers == (sha(LAYER),)
    assert registry.requests[-1][1] == "Bearer t0ken++"


def test_wrong_credentials_are_reported(pull: Pull, registry: Registry) -> None:
    registry.token, registry.user = "t0ken", USER

    with pytest.raises(ImageError, match=r"answers 401: .* name a secret with its login"):
        pull()


def test_unknown_image_is_told_in_the_registrys_words(pull: Pull) -> None:
    with pytest.raises(ImageError, match="answers 404: manifest unknown"):
        pull(":v2")


def test_registry_that_is_not_there_is_reported() -> None:
    with pytest.raises(ImageError, match=r"127\.0\.0\.1:1 cannot be reached"):
        look_up_image("127.0.0.1:1/app:v1", RegistryOptions(), None)


def test_layer_that_breaks_off_is_taken_up_where_it_broke(pull: Pull, registry: Registry) -> None:
    broken: list[int] = []

    def fault(handler: Any, path: str) -> bool:
        if sha(LAYER) not in path or len(broken) == 2:
            return False
        begin = int(handler.headers.get("Range", "bytes=0-")[6:-1])
        broken.append(begin)
        handler.send_response(206 if begin else 200)
        handler.send_header("Content-Length", str(len(LAYER) - begin))
        handler.end_headers()
        handler.wfile.write(LAYER[begin : begin + 30_000])
        handler.close_connection = True
        return True

    registry.fault = fault
    assert pull().layers == (sha(LAYER),)
    assert broken == [0, 30_000]


def test_registry_without_ranges_is_read_from_the_start(pull: Pull, registry: Registry) -> None:
    seen: list[str | None] = []

    def fault(handler: Any, path: str) -> bool:
        if sha(LAYER) not in path:
            return False
        seen.append(handler.headers.get("Range"))
        handler.send_response(200)
        handler.send_header("Content-Length", str(len(LAYER)))
        handler.end_headers()
        handler.wfile.write(LAYER if len(seen) > 1 else LAYER[:50_000])
        handler.close_connection = True
        return True

    registry.fault = fault
    assert pull().layers == (sha(LAYER),)
    assert seen == [None, "bytes=50000-"]


def test_layer_that_always_breaks_off_at_the_same_byte_fails(pull: Pull, registry: Registry) -> None:
    def fault(handler: Any, path: str) -> bool:
        if sha(LAYER) not in path:
            return False
        handler.send_response(200)
        handler.send_header("Content-Length", str(len(LAYER)))
        handler.end_headers()
        handler.close_connection = True
        return True

    registry.fault = fault
    with pytest.raises(ImageError, match=r"breaks off.* gave up"):
        pull(stall_timeout_s=0.05)


def test_busy_registry_is_asked_again(pull: Pull, registry: Registry) -> None:
    busy = iter([503, 429, 522, 429] * 5)

    def fault(handler: Any, path: str) -> bool:
        status = next(busy, None)
        if status:
            handler.tell(status, Retry_After="0")
        return bool(status)

    registry.fault = fault
    assert pull().config.cmd == ("run",)


def test_registry_that_stays_busy_fails(pull: Pull, registry: Registry) -> None:
    registry.fault = lambda handler, path: handler.tell(503) or True

    with pytest.raises(ImageError, match=r"answers 503.* gave up"):
        pull(stall_timeout_s=0.05)


def test_redirected_layer_is_fetched_without_our_token(pull: Pull, registry: Registry) -> None:
    other = Registry()
    try:
        registry.token = "t0ken"

        def fault(handler: Any, path: str) -> bool:
            if sha(LAYER) in path:
                handler.tell(307, Location=f"http://{other.host}{path}")
            return sha(LAYER) in path

        registry.fault = fault
        assert pull().layers == (sha(LAYER),)
        assert other.requests == [(f"/v2/team/app/blobs/{sha(LAYER)}", "")]
    finally:
        other.close()


@pytest.mark.parametrize(
    ("location", "text"),
    [
        ("file:///etc/passwd", "redirects to a less secure protocol, file, which is not https"),
        ("/v2/team/app/manifests/v1", "redirects more than 10 times"),
    ],
)
def test_bad_redirections(pull: Pull, registry: Registry, location: str, text: str) -> None:
    registry.fault = lambda handler, path: handler.tell(302, Location=location) or True

    with pytest.raises(ImageError, match=text):
        pull()


@pytest.mark.parametrize(
    ("challenge", "text"),
    [
        ("Negotiate", "wants an unknown kind of login"),
        ("Bearer x", "wants an unknown kind of login"),
        ('Bearer realm="file:///etc/passwd"', "wants an unknown kind of login"),
        ('Basic realm="x"', "wants a user and a password; .*pull_secret"),
    ],
)
def test_bad_challenges(pull: Pull, registry: Registry, challenge: str, text: str) -> None:
    registry.fault = lambda handler, path: handler.tell(401, WWW_Authenticate=challenge) or True

    with pytest.raises(ImageError, match=text):
        pull()


def test_a_registry_on_loopback_leads_no_login_elsewhere_without_tls(pull: Pull, registry: Registry) -> None:
    elsewhere = f"0.0.0.0:{registry.host.rpartition(':')[2]}"  # this test's own server, by no address of loopback
    challenge = f'Bearer realm="http://{elsewhere}/token"'
    registry.fault = lambda handler, path: handler.tell(401, WWW_Authenticate=challenge) or True

    with pytest.raises(ImageError, match="wants us to log in without TLS"):
        pull()


def test_token_that_would_break_a_header_is_refused(pull: Pull, registry: Registry) -> None:
    registry.token = "a\\r\\nX: y"

    with pytest.raises(ImageError, match="gives no token that could be used"):
        pull()


def test_contents_that_are_not_as_promised(pull: Pull, registry: Registry) -> None:
    good = dict(registry.blobs)
    manifest = registry.tags["v1"]
    registry.blobs[sha(LAYER)] = LAYER[:-1] + b"x"
    with pytest.raises(ImageError, match="digest is sha256:"):
        pull()
    registry.blobs = {digest: blob + b"x" if digest != sha(LAYER) else blob for digest, blob in good.items()}
    with pytest.raises(ImageError, match=r"more than the .* bytes expected|its digest is"):
        pull()
    registry.blobs = good
    registry.tags["v1"] = b" " * (5 << 20)
    with pytest.raises(ImageError, match="more than the 4194304 bytes expected"):
        pull()
    registry.tags["v1"] = manifest
    registry.blobs[sha(manifest)] = manifest + b" "
    with pytest.raises(ImageError, match="its digest is"):
        pull(f"@{sha(manifest)}")


def test_requests_can_have_a_deadline(pull: Pull, registry: Registry) -> None:
    with pytest.raises(ImageError, match="takes more than 0 s for it"):
        pull(timeout_s=0.0)
    assert registry.requests == []


def test_only_loopback_and_what_the_operator_named_goes_without_tls() -> None:
    def base(text: str, *insecure: str) -> str:
        source = RegistrySource(parse_image_reference(text), RegistryOptions(insecure=insecure))
        with patch.object(source._opener, "open", side_effect=SSLError("no TLS")):
            source._choose_scheme()
        source.close()
        return source._base

    assert base("app") == "https://registry-1.docker.io/v2/library/app"
    assert base("reg.example:5000/a") == "https://reg.example:5000/v2/a"
    assert base("reg.example:5000/a", "reg.example:5000") == "http://reg.example:5000/v2/a"
    assert base("localhost:5000/a") == "http://localhost:5000/v2/a"
    assert base("localhost.evil.example/a") == "https://localhost.evil.example/v2/a"


def test_an_image_that_was_pulled_with_a_secret_needs_that_login_again(registry: Registry, store: ImageStore) -> None:
    registry.token, registry.user = "t", USER
    spec, login = ContainerSpec(f"{registry.host}/team/app:v1"), Login(*USER, "login")
    image = provide(store, spec, login=login)
    for other, advice in ((None, "pull_secret"), (Login("me", "guess", "mine"), "the secret 'mine'")):
        with pytest.raises(ImageError, match=advice):
            provide(store, spec, login=other)
    registry.requests.clear()

    assert provide(store, spec, login=login) == image
    assert registry.requests == []


def test_a_host_that_the_registry_redirects_to_cannot_ask_for_the_password(pull: Pull, registry: Registry) -> None:
    with closing(Registry()) as other:
        other.token = "t"
        registry.fault = lambda handler, path: handler.tell(307, Location=f"http://{other.host}{path}") is None
        with pytest.raises(ImageError, match="401"):
            pull(login=Login(*USER))
        assert {header for _, header in other.requests} == {""}


@pytest.mark.slow
def test_tls_with_an_own_ca_is_used_also_on_loopback(pull: Pull, registry: Registry, tmp_path: Path) -> None:
    certificate, key = tmp_path / "ca.pem", tmp_path / "key.pem"
    request = "openssl req -x509 -newkey ed25519 -nodes -subj /CN=test -addext subjectAltName=IP:127.0.0.1"
    subprocess.run([*request.split(), "-keyout", key, "-out", certificate], check=True, capture_output=True)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate, key)
    registry.server.socket = context.wrap_socket(registry.server.socket, server_side=True)

    with pytest.raises(ImageError, match=r"not trusted.*--registry-ca"):
        pull()
    assert pull(ca_file=certificate).layers == (sha(LAYER),)


@pytest.mark.parametrize(("policy", "requests"), [("missing", 3), ("always", 5)])
def test_pull_policy(registry: Registry, store: ImageStore, policy: str, requests: int) -> None:
    spec = ContainerSpec(f"{registry.host}/team/app:v1", pull=policy)

    assert provide(store, spec) == provide(store, spec)
    assert len(registry.requests) == requests
    never = ContainerSpec(f"{registry.host}/team/app:v1", pull="never")
    assert provide(store, never).config.cmd == ("run",)
    assert len(registry.requests) == requests
    with pytest.raises(ImageError, match="is not on this host, and 'pull' is 'never'"):
        provide(store, ContainerSpec(f"{registry.host}/team/app:v2", pull="never"))


def test_image_by_digest_is_asked_for_once(registry: Registry, store: ImageStore) -> None:
    spec = ContainerSpec(f"{registry.host}/team/app@{sha(registry.tags['v1'])}", pull="always")

    assert provide(store, spec) == provide(store, spec)
    assert len(registry.requests) == 3


def test_image_on_disk_is_looked_at_each_time(store: ImageStore, tmp_path: Path) -> None:
    path = tmp_path / "saved.tar"
    path.write_bytes(docker_archive([LAYER], Cmd=["one"]))
    spec = ContainerSpec(f"docker-archive:{path}")
    assert provide(store, spec).config.cmd == ("one",)
    path.write_bytes(docker_archive([LAYER], Cmd=["two"]))
    assert provide(store, spec).config.cmd == ("two",)
    path.chmod(0o600)

    with pytest.raises(ImageError, match="the task's user may not read it"):
        provide(store, spec, rules=ReadRules(Reader(54_321, ())))


@pytest.mark.parametrize("scheme", ["http", "https"])
@pytest.mark.parametrize(
    ("host", "options"),
    [
        ("127.9.0.2", {"closed_subnet": "127.9.0.0/24"}),
        ("127.0.0.1", {"closed_subnet": "172.30.0.0/16", "avoids_loopback": True}),
    ],
)
def test_a_teams_registry_cannot_send_the_agent_to_a_closed_address(
    pull: Pull, registry: Registry, scheme: str, host: str, options: dict[str, Any]
) -> None:
    assert pull(**options).layers
    with socket.create_server((host, 0)) as other:
        url = f"{scheme}://{host}:{other.getsockname()[1]}/"
        for status in (302, 401):
            answer = {"status": status, "Location": url, "WWW_Authenticate": f'Bearer realm="{url}"'}
            registry.fault = lambda handler, _path, answer=answer: handler.tell(**answer) or True
            with pytest.raises(ImageError, match="may not connect"):
                pull(**options)
            with other.accept()[0] as accepted:
                assert accepted.recv(1) == b""


def test_a_login_challenge_is_searched_once_for_each_word() -> None:
    """A search from each letter of a long word would be quadratic, and holds the GIL."""
    assert [found[1] for found in _PARAMETER('realm="r" word service=s')] == ["realm", "service"]
    assert not list(_PARAMETER("word=x", 1))


def test_a_document_with_very_many_values_is_refused_undecoded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("mesos_actor.isolation.images.manifest.MAX_JSON_COMMAS", 2)
    assert decoded(b"[1,2,3]", list[int], "it") == [1, 2, 3]
    with pytest.raises(ImageError, match="more than 2 values"):
        decoded(b"[1,2,3,", list[int], "it")


@pytest.mark.parametrize("size_bytes", [100, 2_000])
def test_a_teams_pull_reads_only_so_many_bytes_of_headers(
    pull: Pull, registry: Registry, monkeypatch: pytest.MonkeyPatch, size_bytes: int
) -> None:
    monkeypatch.setattr("mesos_actor.isolation.urls.MAX_HEAD_BYTES", 1_000)
    registry.fault = lambda handler, _path: handler.tell(status=404, Padding="x" * size_bytes) or True

    with pytest.raises(ImageError, match="answers 404" if size_bytes < 1_000 else "more than 1000 bytes of headers"):
        pull(closed_subnet="172.30.0.0/16")


def test_a_lookup_logs_in_and_needs_no_get_if_head_tells_the_digest(registry: Registry) -> None:
    image = f"{registry.host}/team/app:v1"
    digest = sha(registry.tags["v1"])
    registry.token = "token"
    registry.user = USER
    assert look_up_image(image, RegistryOptions(), Login(*USER)).digest == digest
    assert look_up_image(f"{image}@{digest}", RegistryOptions(), Login(*USER)) == (digest, ())
    with pytest.raises(ImageError, match="pull_secret"):
        look_up_image(image, RegistryOptions(), None)

    registry.requests.clear()
    handler: Any = registry.server.RequestHandlerClass
    handler.do_HEAD = lambda self: self.tell(200, Docker_Content_Digest=digest)
    assert look_up_image(image, RegistryOptions(), None).digest == digest
    assert registry.requests == []


def test_a_mirror_is_asked_first_and_never_gets_the_login(registry: Registry, store: ImageStore) -> None:
    registry.token = "anonymous"
    options = RegistryOptions(mirrors={"far.invalid": f"{registry.host}/team"})
    source = RegistrySource(parse_image_reference("far.invalid/app:v1"), options, Login(*USER))

    assert store.add(source, "app").layers == (sha(LAYER),)
    assert look_up_image("far.invalid/app:v1", options, Login(*USER)).digest == sha(registry.tags["v1"])
    assert {authorization for _, authorization in registry.requests} == {"", "Bearer anonymous"}


@pytest.mark.parametrize("mirror", ["127.0.0.1:1", "{host}/empty"])
def test_the_registry_gives_what_its_mirror_cannot(pull: Pull, registry: Registry, mirror: str) -> None:
    mirrors = {registry.host: mirror.format(host=registry.host)}

    assert pull(mirrors=mirrors).layers == (sha(LAYER),)
    with pytest.raises(ImageError, match=r"answers 404.*; its mirror: "):
        pull(":none", mirrors=mirrors)


@pytest.mark.parametrize("status", [404, 503])
def test_the_registry_completes_a_layer_that_its_mirror_breaks_off(pull: Pull, registry: Registry, status: int) -> None:
    layer = archive(member("file", bytes(range(256)) * 4_000))
    registry.tags["v1"], registry.blobs = blobs_of([layer], packed=False)
    ranges: list[str] = []

    def break_off(handler: Any, path: str) -> bool:
        if sha(layer) not in path:
            return False
        if "Range" in handler.headers:
            handler.tell(status)
        else:
            handler.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n" % len(layer) + layer[:600_000])
            handler.close_connection = True
        return True

    def note_range(handler: Any, _path: str) -> bool:
        ranges.append(handler.headers.get("Range", ""))
        return False

    registry.fault = note_range
    with closing(Registry()) as mirror:
        mirror.tags = registry.tags
        mirror.blobs = registry.blobs
        mirror.fault = break_off
        assert pull(stall_timeout_s=0, mirrors={registry.host: mirror.host}).layers == (sha(layer),)
    assert [wanted.startswith("bytes=") for wanted in ranges] == [True]


@pytest.mark.parametrize("part", ["manifests", sha(LAYER)])
def test_a_mirror_is_waited_for_where_the_registry_is_blocked(pull: Pull, registry: Registry, part: str) -> None:
    registry.fault = lambda handler, _path: not handler.tell(451)
    statuses = [503, 503]
    with closing(Registry()) as mirror:
        mirror.fault = lambda handler, path: bool(part in path and statuses and not handler.tell(statuses.pop()))
        assert pull(mirrors={registry.host: mirror.host}).layers == (sha(LAYER),)
    assert not statuses


@pytest.mark.slow
def test_a_silent_mirror_leaves_a_lookup_time_for_the_registry(registry: Registry) -> None:
    with closing(Registry()) as mirror:
        mirror.fault = lambda _handler, _path: True
        options = RegistryOptions(mirrors={registry.host: mirror.host})
        assert look_up_image(f"{registry.host}/team/app:v1", options, None).digest == sha(registry.tags["v1"])


@pytest.mark.parametrize("platforms", [["amd64"], ["amd64", "arm64"]])
def test_a_known_digest_stays_while_only_attestations_change(registry: Registry, platforms: list[str]) -> None:
    def push(build: bytes, images: list[str]) -> str:
        entries: list[object] = [{"digest": sha(image.encode()), "size": 1} for image in images]
        annotations = {"vnd.docker.reference.type": "attestation-manifest"}
        entries.append({"digest": sha(build), "size": 1, "annotations": annotations})
        index = json.dumps({"schemaVersion": 2, "manifests": entries}).encode()
        registry.tags["v1"] = registry.blobs[sha(index)] = index
        return sha(index)

    def look_up() -> str:
        return look_up_image(f"{registry.host}/team/app:v1", RegistryOptions(), None, first).digest

    first = push(b"1", platforms)
    changed = push(b"2", [*platforms[:-1], "other code"])
    assert look_up() == changed

    rebuilt = push(b"3", platforms)
    assert look_up() == first

    del registry.blobs[first]
    assert look_up() == rebuilt
