"""Which addresses of an engine are taken. Docker's own package reads them, and only this folder's tests have that."""

import pytest

from mesos_actor.isolation.docker.engine import EngineError, open_engine


@pytest.mark.parametrize(("host", "verify"), [("ssh://me@localhost", ""), ("tcp://localhost:2376", "1")])
def test_tls_and_ssh_are_refused_by_name(monkeypatch: pytest.MonkeyPatch, host: str, verify: str) -> None:
    monkeypatch.setenv("DOCKER_HOST", host)
    monkeypatch.setenv("DOCKER_TLS_VERIFY", verify)

    with pytest.raises(EngineError, match="TLS and ssh are not supported"):
        open_engine()
