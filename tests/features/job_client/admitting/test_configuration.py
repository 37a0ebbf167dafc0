"""What a job file's variables, `env_file` and templates become, and what is refused where it is written."""

from pathlib import Path
from typing import Any

import pytest

from mesos_actor.features.job_client.shell.sending.local_files import with_local_files
from mesos_actor.features.jobs.specs.definition import secrets_of
from mesos_actor.features.jobs.specs.jobs import batch_spec
from mesos_actor.features.jobs.specs.services import ServiceSpec, service_spec
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.variables import expand


def read(**fields: Any) -> ServiceSpec:
    return service_spec(with_local_files({"name": "web", "command": ["x"], "ports": ["http"], **fields}, "."))


@pytest.mark.parametrize(
    ("fields", "said"),
    [
        ({"command": ["x", "--port", "$PORT0"]}, "write {{ port.0 }}"),
        ({"command": ["x", "-c", "a", "$(PORT_HTTP)"]}, "write {{ port.http }}"),
        ({"env": {"A": ":${PORT}"}}, "env.A: no shell reads this"),
        ({"readiness_check": {"command": ["curl", "$HOST"]}}, "readiness_check.command: no shell"),
        ({"init": [{"name": "i", "command": ["x", "$PORT0"]}]}, "init[0].command: no shell"),
        ({"sidecar": [{"name": "s", "shell": "{{ prot.http }}"}]}, "{{ prot.http }} is unknown"),
        ({"command": ["x", '{{ port["http"] }}']}, "is unknown"),
        ({"command": ["x", "{{ port.admin }}"]}, "the task's ports are: 0, http"),
        ({"env": {"A": "{{ service.db.typo }}"}}, "is unknown"),
        ({"env": {"A": "{{ service.web.host }}"}}, "whenever its own instances change"),
        ({"env": {"A": ""}, "secret_env": {"A": "a"}}, "is in `env` too"),
        ({"env_file": "/missing"}, "env_file: /missing: No such file"),
        ({"template": [{"path": "a", "text": "{{ typo }}"}]}, "'typo' is unknown"),
        ({"template": [{"path": "a", "text": "\n{% for %}"}]}, "line 2 of the template"),
        ({"template": [{"path": "../a", "text": "a"}]}, "cannot be a file in the sandbox"),
        ({"template": [{"path": "a", "text": "a", "on_change": "reload"}]}, "is not one of HUP"),
    ],
)
def test_text_that_would_mean_something_else_is_refused(fields: dict[str, Any], said: str) -> None:
    with pytest.raises(InvalidInput) as refused:
        read(**fields)
    assert said in str(refused.value)


@pytest.mark.parametrize("words", [["awk", "{print}"], ["x", "{{.Name}}", "{}", "$host"], ["sh", "-ec", "x $PORT0"]])
def test_other_programs_syntax_is_left_alone(words: list[str]) -> None:
    assert not read(command=words).to_command().expands


def test_a_stored_job_with_braces_is_still_read() -> None:
    assert not service_spec({"name": "web", "command": ["x", "{{ end }}", "$PORT0"]}).to_command().expands


def test_an_item_is_not_a_variable() -> None:
    group = batch_spec(
        {"name": "b", "task": [{"name": "t", "command": ["{{ copy }}{}"], "each": ["{{ copy }}"]}]}
    ).task[0]
    assert expand(group.with_item(group.to_command(), 0).argv[0], {"copy": 7}) == "7{{ copy }}"


def test_files_are_read_where_the_job_is_written(tmp_path: Path) -> None:
    (file := tmp_path / "a").write_text("# note\nexport A='a b'\nB=1\n")
    spec = read(env_file=str(file), env={"B": "2"}, template=[{"path": "a", "source": str(file)}])
    assert spec.env == {"A": "a b", "B": "2"}
    assert spec.template[0].text == file.read_text()
    file.write_text("A=1\n\nB\n")
    with pytest.raises(InvalidInput, match=":3: write NAME=value"):
        read(env_file=[str(file)])


@pytest.mark.parametrize("kind", ["batch", "service", "cron"])
def test_every_use_of_a_secret_is_found(kind: str) -> None:
    sidecar = {"name": "s", "shell": "x", "secrets": ["c"]}
    task = {"name": "t", "shell": "x", "secrets": ["a"], "secret_env": {"B": "b"}, "sidecar": [sidecar]}
    batch = {"name": "b", "task": [task]}
    spec = {"service": task, "batch": batch, "cron": {**batch, "schedule": "@daily"}}[kind]
    assert secrets_of(kind, spec) == {"a", "b", "c"}


@pytest.mark.parametrize("start_at", [60, 2200, 20300131])
def test_a_start_that_is_no_unix_time_is_refused(start_at: int) -> None:
    assert with_local_files({"name": "b", "start_at": 1_896_127_200})["start_at"] == 1_896_127_200
    with pytest.raises(InvalidInput, match=f"start_at: {start_at} is a Unix time long ago"):
        with_local_files({"name": "b", "start_at": start_at})


@pytest.mark.parametrize(
    "text",
    ["{{ env.A }}", "{{ env['A'] }}", "{{ env.get('A') }}", "{% for name in env %}{% endfor %}", "{{ env.items() }}"],
)
def test_a_template_that_would_miss_a_variable_of_the_file_is_refused(tmp_path: Path, text: str) -> None:
    (file := tmp_path / "a").write_text("A=1\n")
    with pytest.raises(InvalidInput, match="sees no secret, and so not A of env_file"):
        read(env_file=str(file), template=[{"path": "a", "text": text}])

    read(env_file=str(file), env={"A": "2"}, template=[{"path": "a", "text": text}])
    read(env_file=str(file), env={"B": "2"}, template=[{"path": "a", "text": "env A={{ env.B }} {{ env['B'] }}"}])


def test_no_error_shows_a_value_of_the_file(tmp_path: Path) -> None:
    (file := tmp_path / "a").write_text("A='{{ marker }}$HOST'\n")
    assert read(env_file=str(file)).env == {"A": "{{ marker }}$HOST"}

    file.write_text("A='marker@{{ host.ip }}'\n")
    with pytest.raises(InvalidInput, match="the value of A is a secret") as raised:
        read(env_file=str(file))
    assert "marker" not in str(raised.value)
