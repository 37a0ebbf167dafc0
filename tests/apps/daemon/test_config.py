"""The settings of `start`: where they come from, how they are written, how they are refused."""

import re
import socket
import subprocess
from collections.abc import Mapping
from pathlib import Path

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from mesos_actor.actors.settings import AgentSettings, MasterSettings
from mesos_actor.apps.daemon import config as config_module
from mesos_actor.apps.daemon.config import load_config
from mesos_actor.apps.daemon.listener import check_certificate
from mesos_actor.apps.daemon.start_config import ProcessRole, StartConfig, own_hosts, own_master, role_of
from mesos_actor.protocol.errors import ConfigError
from mesos_actor.protocol.ids import Address
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.runtime.config_values import master_addresses, parse_masters
from tests.saved_text import SAVED_FORMS


def load(
    options: Mapping[str, object] | None = None, environ: Mapping[str, str] | None = None, file: Path | None = None
) -> StartConfig:
    return load_config(options or {}, environ or {}, file)


@pytest.fixture
def file(tmp_path: Path) -> Path:
    return tmp_path / "start.toml"


@pytest.mark.parametrize("options", [{}, {"as": "master", "http": "on"}])
def test_an_agents_http_port_is_refused_where_it_would_be_ignored(options: dict[str, str]) -> None:
    with pytest.raises(ConfigError, match="is for agents with --http on"):
        role_of(load_config({"agent_http_port": "5052", **options}, {}), ())


@pytest.mark.parametrize("path", ["/missing/mail", "/etc/passwd", "/usr/bin"])
def test_the_mail_program_must_be_a_program(path: str) -> None:
    assert role_of(load({"mail_program": "/bin/sh"}), ()).role == "both"
    with pytest.raises(ConfigError, match="must be a program"):
        role_of(load({"mail_program": path}), ())


def test_the_default_is_a_one_host_cluster() -> None:
    config = load()

    assert config == StartConfig(hostname=socket.gethostname(), work_dir=config.work_dir)
    assert config.work_dir.is_absolute()
    assert config.sources == {}
    assert config.from_environment() == {}
    assert role_of(config, ()) == ProcessRole("both", 5_050)


# -- where settings come from


def test_options_go_before_environment_before_file_before_defaults(file: Path) -> None:
    file.write_text('port = 1\nlog_level = "debug"\nhostname = "f"\n[master]\noffer_timeout = "1s"\nmax_agents = 7\n')
    environ = {"MESOS_ACTOR_PORT": "2", "MESOS_ACTOR_HOSTNAME": "e", "MESOS_ACTOR_MASTER_OFFER_TIMEOUT": "2s"}

    config = load({"port": 3, "insecure": None}, environ, file)

    assert config.port == 3
    assert config.hostname == "e"
    assert config.log_level == "debug"
    assert config.insecure is False
    assert config.master.offer_timeout_ms == 2_000
    assert config.master.max_agents == 7
    assert config.sources == {
        "port": "option --port",
        "hostname": "MESOS_ACTOR_HOSTNAME",
        "log_level": str(file),
        "master.offer_timeout_ms": "MESOS_ACTOR_MASTER_OFFER_TIMEOUT",
        "master.max_agents": str(file),
    }
    assert config.from_environment() == {
        "hostname": "MESOS_ACTOR_HOSTNAME",
        "master.offer_timeout_ms": "MESOS_ACTOR_MASTER_OFFER_TIMEOUT",
    }


def test_every_setting_can_be_given_in_each_place(file: Path, tmp_path: Path) -> None:
    (tmp_path / "auth.json").write_text('{"auths": {"a": {"username": "me"}}}')
    request = "openssl req -x509 -newkey ed25519 -nodes -subj /CN=test -keyout key.pem -out ca.pem"
    subprocess.run(request.split(), cwd=tmp_path, check=True, capture_output=True)
    values = {
        "masters": "h1:5050,h2:5050",
        "as": "agent",
        "port": "5051",
        "bind": "0.0.0.0",
        "advertise": "10.0.0.7",
        "http": "on",
        "agent_http_port": "5052",
        "http_tls": "optional",
        "http_trust": "alice=10.0.0.0/8",
        "announce": "zk://h1:2181/mesos",
        "mail_program": "/usr/bin/mail",
        "backup_dir": "/var/backups",
        "otlp_endpoint": "http://collector:4318",
        "hostname": "worker-7",
        "work_dir": str(tmp_path / "w"),
        "key_dir": str(tmp_path / "k"),
        "insecure": "false",
        "initialize": "false",
        "replace": "true",
        "join": "false",
        "moved": "true",
        "resources": "cpus:4;gpus:0",
        "attributes": "rack:2",
        "isolation": "cgroups",
        "cgroup_root": "/sys/fs/cgroup/mine/",
        "containerizers": "docker, mine",
        "volume_roots": "/srv/data, /scratch",
        "allowed_devices": "/dev/fuse, /dev/infiniband",
        "visible_gpus": "1, 0000:5e:00.0",
        "health_check": "/usr/sbin/nhc",
        "page_url": "https://cluster.example.org",
        "docker_volumes": "airflow=dags, airflow=logs",
        "registry_auth": str(tmp_path / "auth.json"),
        "registry_ca": str(tmp_path / "ca.pem"),
        "registry_mirrors": "docker.io=a.lan:5000/hub, ghcr.io=b.lan",
        "insecure_registries": "a.lan, b.lan:5000",
        "confine_all": "true",
        "trust_clients": "true",
        "container_subnet": "10.200.0.0/20",
        "disk_image": "200GiB",
        "log_json": "on",
        "log_level": "error",
    }
    file.write_text("".join(f'{name} = "{value}"\n' for name, value in values.items()))

    by_file = load(file=file)
    by_environment = load(environ={f"MESOS_ACTOR_{name.upper()}": value for name, value in values.items()})
    by_options = load({name.replace("_", "-"): value for name, value in values.items()})

    assert {*values} == {*config_module._READERS}
    assert msgspec.structs.replace(by_file, sources={}) == msgspec.structs.replace(by_options, sources={})
    assert msgspec.structs.replace(by_environment, sources={}) == msgspec.structs.replace(by_options, sources={})
    assert by_options.role_as == "agent"
    assert by_options.initialize is False
    assert by_options.replace is True
    assert str(by_options.resources) == "cpus:4"
    assert by_options.without == {"gpus"}
    assert by_options.isolation == "cgroups"
    assert by_options.cgroup_root == "/sys/fs/cgroup/mine"
    assert by_options.containerizers == ("docker", "mine")


@pytest.mark.parametrize(
    ("name", "value", "text"),
    [
        ("isolation", "cgroup", "did you mean"),
        ("registry_auth", "/dev/null", "is not a config.json"),
        ("registry_ca", "/dev/null", "name a PEM file"),
        ("registry_mirrors", "https://a.lan", "is not REGISTRY=HOST"),
        ("registry_mirrors", "hub=a.lan", "is not REGISTRY=HOST"),
        ("registry_mirrors", "docker.io=a.lan,docker.io=b.lan", "has several mirrors"),
        ("insecure_registries", "http://a.lan", "is not HOST or HOST:PORT"),
        (
            "container_subnet",
            "8.8.0.0/16",
            "is not one for private use (RFC 1918); write a private network like 172.30",
        ),
        ("container_subnet", "x", "is no IPv4 network"),
        ("cgroup_root", "mine", "is not an absolute path; name a directory below /sys/fs/cgroup"),
        ("cgroup_root", "/sys/fs/cgroup/../..", "is not an absolute path"),
        ("containerizers", "a,,b", "is no list of names, each once"),
        ("containerizers", "a,a", "is no list of names, each once"),
    ],
)
def test_isolation_that_cannot_be_read_is_refused(name: str, value: str, text: str) -> None:
    with pytest.raises(ConfigError, match=re.escape(f"--{name.replace('_', '-')}")) as caught:
        load({name: value})
    assert text in str(caught.value)


@pytest.mark.parametrize(
    ("line", "words"),
    [
        ('"A B" = "x"', "is not the name of a variable"),
        ('MESOS_SANDBOX = "x"', "is set by the agent"),
        ('CUDA_VISIBLE_DEVICES = "0"', "is set by the agent"),
        ("THREADS = 4", "quotation marks"),
    ],
)
def test_a_variable_that_tasks_would_not_get_as_written_is_refused(file: Path, line: str, words: str) -> None:
    file.write_text(f"[agent.env]\n{line}\n")

    with pytest.raises(ConfigError, match=words):
        load(file=file)


def test_toml_values_may_have_their_own_types(file: Path) -> None:
    file.write_text('masters = ["h1", "[FD00::1]:5051"]\nport = 0\ninsecure = true\n[agent]\nmax_tasks = 5\n')

    config = load(file=file)

    assert config.masters == ("h1:5050", "[fd00::1]:5051")
    assert config.port == 0
    assert config.insecure is True
    assert config.agent == {"max_tasks": 5}


def test_the_file_may_be_named_by_option_or_environment(file: Path) -> None:
    file.write_text("port = 1\n")

    assert load({"config": str(file)}).port == 1
    assert load({}, {"MESOS_ACTOR_CONFIG": str(file)}).port == 1
    assert load({"config": str(file)}, {"MESOS_ACTOR_CONFIG": "/does/not/exist"}).port == 1


def test_variables_that_an_agent_gives_its_tasks_are_no_settings() -> None:
    environ = {
        "MESOS_ACTOR_AGENT": "tcp://h/agent",
        "MESOS_ACTOR_EXECUTOR_KEY": "x",
        "MESOS_ACTOR_INDEX": "3",
        "HOME": "/",
    }

    assert load(environ=environ).sources == {}


def test_an_empty_variable_is_not_set() -> None:
    assert load(environ={"MESOS_ACTOR_MASTERS": "", "MESOS_ACTOR_PORT": " "}).sources == {}


def test_every_nested_setting_is_a_whole_number() -> None:
    for table, kind in (("master", MasterSettings), ("agent", AgentSettings)):
        kinds = {field.name: field.type for field in msgspec.structs.fields(kind)}
        assert {kinds[name] for name in config_module._TABLES[table]} == {int}


@pytest.mark.parametrize(
    ("text", "duration_ms"),
    [
        ("500ms", 500),
        ("30s", 30_000),
        ("1.5s", 1_500),
        ("10min", 600_000),
        ("1h", 3_600_000),
        ("2d", 172_800_000),
        ("1w", 604_800_000),
        ("5secs", 5_000),
        ("2 mins", 120_000),
        ("1hrs", 3_600_000),
        ("1days", 86_400_000),
    ],
)
def test_durations_carry_their_unit(text: str, duration_ms: int) -> None:
    assert load({"master.offer_timeout": text}).master.offer_timeout_ms == duration_ms


def test_a_name_with_its_unit_takes_a_bare_number() -> None:
    config = load({"master.offer_timeout_ms": 250}, {"MESOS_ACTOR_AGENT_UPDATE_RETRY_MS": "1000"})

    assert config.master.offer_timeout_ms == 250
    assert config.agent == {"update_retry_ms": 1_000}


@pytest.mark.parametrize(
    ("value", "size_bytes"),
    [(5, 5), ("5", 5), ("500MiB", 500 << 20), ("1.5 gb", 3 << 29), ("1TiB", 1 << 40)],
)
def test_sizes_may_carry_a_unit(value: object, size_bytes: int) -> None:
    config = load({"agent.images_max_bytes": value})

    assert config.agent_settings().images_max_bytes == size_bytes
    assert load().agent_settings().images_max_bytes == 100 << 30


def test_some_limits_may_be_zero() -> None:
    config = load({"master.max_completed_frameworks": 0, "agent.gc_delay": "0s"})

    assert config.master.max_completed_frameworks == 0
    assert config.agent == {"gc_delay_ms": 0}


def test_agent_settings_hold_what_was_given() -> None:
    config = load(
        {"masters": "h1", "attributes": "rack:2", "hostname": "w", "resources": "cpus:4", "agent.max_tasks": 9}
    )

    assert config.agent_settings() == AgentSettings(
        hostname="w",
        masters=(Address("tcp://h1:5050/master"),),
        resources=Resources.of(cpus=4),
        attributes=config.attributes,
        max_tasks=9,
    )


def test_resources_and_attributes_may_lie_in_files(tmp_path: Path) -> None:
    resources, attributes = tmp_path / "my resources.json", tmp_path / "attributes"
    resources.write_text('[{"name": "cpus", "type": "SCALAR", "scalar": {"value": 2.5}}]\n')
    attributes.write_text("rack:2\n")

    config = load({"resources": resources.as_uri(), "attributes": f"file://{attributes}"})

    assert str(config.resources) == "cpus:2.5"
    assert str(config.attributes) == "rack:2"


# -- refusals


@pytest.mark.parametrize(
    ("options", "words"),
    [
        ({"port": "x"}, "--port: 'x' is not a whole number; write one from 0 to 65535"),
        ({"port": 65_536}, "--port: 65536 is out of range; write a number from 0 to 65535"),
        ({"port": True}, "is not a whole number"),
        ({"port": "__"}, "is not a whole number"),
        ({"as": "boss"}, "--as: 'boss' is not a choice; use one of: agent, auto, both, master"),
        ({"as": "masters"}, "did you mean 'master'?"),
        ({"log_level": "loud"}, "--log-level: 'loud' is not a choice"),
        ({"insecure": "maybe"}, "--insecure: 'maybe' is neither true nor false; write true or false"),
        ({"bind": "a b"}, "--bind: 'a b' is not a host"),
        ({"bind": "[zz]"}, "--bind: '[zz]' is not an IPv6 address"),
        ({"hostname": ""}, "--hostname: '' is not a host"),
        ({"work_dir": ""}, "--work-dir: '' is not a path"),
        ({"work_dir": "~nobody-of-that-name/x"}, "names no home directory"),
        ({"resources": "cpus:x"}, "--resources: resources: cpus: 'x' is not a number"),
        ({"resources": "file://relative"}, "is not an absolute path; write file:///path/to/file"),
        (
            {"resources": "file:///does/not/exist"},
            "--resources: /does/not/exist: No such file",
        ),
        ({"attributes": "rack"}, "--attributes: attributes: 'rack' has no value"),
        ({"attributes": 5}, "--attributes: 5 is not a text; put it in quotes"),
        ({"works_dir": "x"}, "options: '--works-dir' is not an option; did you mean 'work_dir'?"),
        ({"master.offer_timeout": "30"}, "--master.offer-timeout: '30' is not a duration; write a duration like 500ms"),
        ({"master.offer_timeout": 30}, "is not a duration"),
        ({"master.offer_timeout": "30 fortnights"}, "is not a duration"),
        ({"master.offer_timeout": "0.5ms"}, "is not a whole number of milliseconds"),
        ({"master.offer_timeout": "0s"}, "is no time at all"),
        ({"master.election_timeout": "499ms"}, "is out of range; write a duration from 500ms to 10s"),
        ({"master.election_timeout": "11s"}, "is out of range"),
        ({"master.offer_timeout": "999w"}, "is longer than ten years"),
        ({"master.offer_timeout_ms": -5}, "is not a duration"),
        ({"master.max_agents": 0}, "is out of range; write a number from 1 to 1000000000"),
        ({"agent.oversubscription_permille": 1_001}, "write a number from 0 to 1000"),
        ({"master.offer_timeout": "1s", "master.offer_timeout_ms": 5}, "says offer_timeout_ms a second time"),
        (
            {"agent.update_retry": "1h"},
            "update_retry_ms of [agent] (option --agent.update-retry): 3600000 is above update_retry_max_ms, 600000",
        ),
        (
            {"agent.update_retry_max": "1s"},
            "10000 is above update_retry_max_ms, 1000; lower the first setting or",
        ),
        ({"agent.hostname": "x"}, "is not an option"),
        ({"agent.images_max_bytes": 0}, "0 is out of range; write a number from 1 to"),
        ({"agent.images_max_bytes": "20 apples"}, "'20 apples' is not a size; write a size like 500MiB or 20GiB"),
        ({"agent.images_max_bytes": "0.0001KiB"}, "is not a whole number of bytes from 1 to"),
        ({"agent.images_max_bytes": "99999999TiB"}, "is not a whole number of bytes from 1 to"),
    ],
)
def test_a_bad_option_is_refused_with_field_value_and_fix(options: dict[str, object], words: str) -> None:
    with pytest.raises(ConfigError) as refusal:
        load(options)

    assert words in str(refusal.value)


@pytest.mark.parametrize(
    ("environ", "words"),
    [
        (
            {"MESOS_ACTOR_MASTRES": "h"},
            "environment: 'MESOS_ACTOR_MASTRES' is not a setting; did you mean 'MESOS_ACTOR_MASTERS'?",
        ),
        ({"MESOS_ACTOR_PORT": "x"}, "MESOS_ACTOR_PORT: 'x' is not a whole number"),
        (
            {"MESOS_ACTOR_AGENT_GC_DELAY": "1d", "MESOS_ACTOR_AGENT_GC_DELAY_MS": "5"},
            "MESOS_ACTOR_AGENT_GC_DELAY_MS: '5' says gc_delay_ms a second time",
        ),
    ],
)
def test_a_bad_variable_is_refused_by_its_name(environ: dict[str, str], words: str) -> None:
    with pytest.raises(ConfigError) as refusal:
        load(environ=environ)

    assert words in str(refusal.value)


@pytest.mark.parametrize(
    ("content", "words"),
    [
        (b"port = ", "is not TOML"),
        (b"\xff", "is not UTF-8 text"),
        (b"prot = 1", "'prot' is not a setting; did you mean 'port'?"),
        (b"master = 1", "1 is not a table; write [master] and its settings below it"),
        (
            b"[master]\noffer_timout = '3s'",
            "is not a setting of [master]; did you mean 'offer_timeout'?",
        ),
        (b"[agent]\noffer_timeout = '3s'", "'offer_timeout' is not a setting of [agent]"),
        (b"[agent]\ngc_delay = '3s'\ngc_delay_ms = 3", "says gc_delay_ms a second time"),
        (b"[agent]\ngc_delay = 3.5", "gc_delay of [agent] in"),
        (b"port = 1.5", "port in "),
        (b"masters = [1]", "is not a text"),
        (b"x = " + b"[" * 100_000, "is not TOML"),
        (b"#" * ((1 << 20) + 1), "is larger than 1,048,576 bytes"),
    ],
)
def test_a_bad_file_is_refused_by_its_name(content: bytes, words: str, file: Path) -> None:
    file.write_bytes(content)

    with pytest.raises(ConfigError) as refusal:
        load(file=file)

    assert words in str(refusal.value)
    assert str(file) in str(refusal.value)


def test_a_file_that_cannot_be_read_is_an_error(tmp_path: Path) -> None:
    for path, reason in ((tmp_path / "absent", "No such file"), (tmp_path, "Is a directory")):
        with pytest.raises(ConfigError, match=f"config: {path}: {reason}"):
            load({"config": str(path)})


@given(st.binary(max_size=40) | st.text(alphabet='masterportg = [].\n"1_', max_size=40).map(str.encode))
def test_any_file_is_read_or_refused(content: bytes) -> None:
    import tempfile

    with tempfile.NamedTemporaryFile() as opened:
        opened.write(content)
        opened.flush()
        try:
            load(file=Path(opened.name))
        except ConfigError:
            return


# -- masters


@pytest.mark.parametrize(
    ("text", "masters"),
    [
        ("h1:5050,h2:5051", ("h1:5050", "h2:5051")),
        (" H1 , h2.example:1 ", ("h1:5050", "h2.example:1")),
        ("[::1]:5050,[fd00::2]", ("[::1]:5050", "[fd00::2]:5050")),
        ("10.0.0.1", ("10.0.0.1:5050",)),
    ],
)
def test_masters_are_hosts_and_ports(text: str, masters: tuple[str, ...]) -> None:
    assert parse_masters(text) == masters
    assert parse_masters(",".join(masters)) == masters


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("", "masters: '' has no host; write HOST:PORT"),
        ("h1:5050,", "has no"),
        (":5050", "masters: ':5050' has no host; write HOST:PORT"),
        ("h1:", "has no port number"),
        ("h1:http", "masters: 'h1:http' has no port number; write HOST:PORT, like 10.0.0.1:5050"),
        ("h1:0", "is out of range; write a number from 1 to 65535"),
        ("h1:65536", "is out of range"),
        ("h1:5050,H1", "masters: 'H1' is named twice; name each master once"),
        ("::1:5050", "is ambiguous; put an IPv6 address in brackets"),
        ("tcp://h1:5050", "is not HOST:PORT; write only 'h1:5050'"),
        ("http://ann:secret@h1:5050/master", "is not HOST:PORT; write only 'h1:5050'"),
        ("h 1:5050", "is not a host"),
        ("[x]:5050", "is not an IPv6 address"),
        (",".join(f"h{i}" for i in range(65)), "names 65 masters; name 1 to 64"),
    ],
)
def test_bad_masters_are_refused_with_value_and_fix(text: str, words: str) -> None:
    with pytest.raises(ConfigError) as refusal:
        parse_masters(text)

    assert words in str(refusal.value)


def test_no_masters_at_all_are_refused() -> None:
    with pytest.raises(ConfigError, match="names 0 masters"):
        parse_masters([])


def test_masters_have_mailboxes() -> None:
    assert master_addresses(("h1:5050", "[::1]:5050")) == ("tcp://h1:5050/master", "tcp://[::1]:5050/master")


@pytest.mark.parametrize(
    ("options", "own", "part"),
    [
        ({}, (), ProcessRole("both", 5_050)),
        ({"port": 0}, (), ProcessRole("both", 0)),
        ({"as": "master"}, (), ProcessRole("master", 5_050)),
        ({"masters": "h1,h2"}, ("h1",), ProcessRole("master", 5_050)),
        ({"masters": "h1:6000,h2"}, ("h1",), ProcessRole("master", 6_000)),
        ({"masters": "h1,h2"}, (), ProcessRole("agent", 0)),
        ({"masters": "h1,h2", "port": 5_051}, ("h1",), ProcessRole("agent", 5_051)),
        ({"masters": "h1,h2", "port": 0}, ("h1",), ProcessRole("agent", 0)),
        ({"masters": "h1:1,h1:2", "port": 2}, ("h1",), ProcessRole("master", 2)),
        ({"masters": "h1:1,h1:2", "as": "agent"}, ("h1",), ProcessRole("agent", 0)),
        ({"masters": "h1", "as": "both"}, ("h1",), ProcessRole("both", 5_050)),
        ({"masters": "h1", "as": "master"}, (), ProcessRole("master", 5_050)),
    ],
)
def test_a_process_is_a_master_when_its_own_address_is_in_the_list(
    options: dict[str, object], own: tuple[str, ...], part: ProcessRole
) -> None:
    assert role_of(load(options), own) == part


@pytest.mark.parametrize(
    ("options", "words"),
    [
        ({"as": "agent"}, "as: 'agent' has no master to join; add --masters HOST:PORT"),
        ({"masters": "h1:1,h1:2"}, "names this host 2 times; say which master this is with --port, or --as agent"),
    ],
)
def test_an_ambiguous_process_role_is_refused(options: dict[str, object], words: str) -> None:
    with pytest.raises(ConfigError) as refusal:
        role_of(load(options), ("h1",))

    assert words in str(refusal.value)


@pytest.mark.parametrize(
    ("options", "words"),
    [
        (
            {"masters": "h2,h3,h4", "initialize": True},
            "initialize: True is for masters, and this process is none of h2:5050, h3:5050, h4:5050; leave it out, or",
        ),
        (
            {"masters": "h1,h2,h3", "as": "agent", "initialize": True},
            "initialize: True is for masters, and this process was started --as agent; leave it out, or name this",
        ),
        ({"masters": "h1", "replace": True}, "replace: True needs other masters to learn from; restore a backup with"),
        ({"replace": True}, "replace: True needs other masters to learn from"),
    ],
)
def test_a_registry_is_begun_where_one_will_be(options: dict[str, object], words: str) -> None:
    with pytest.raises(ConfigError) as refusal:
        role_of(load(options), ("h1",))

    assert words in str(refusal.value)


def test_a_master_is_told_how_its_registry_begins() -> None:
    for options in ({"masters": "h1,h2,h3", "initialize": True}, {"masters": "h1,h2,h3", "replace": True}):
        assert role_of(load(options), ("h1",)) == ProcessRole("master", 5_050)
    for alone in ({"initialize": True}, {"as": "master", "initialize": True}, {"masters": "h1", "initialize": True}):
        assert role_of(load(alone), ("h1",)).role != "agent"


def test_conflicting_first_start_options_are_refused(file: Path) -> None:
    file.write_text("replace = true\n")

    with pytest.raises(ConfigError) as refusal:
        load({"initialize": True}, file=file)

    assert f"initialize (option --initialize) and replace ({file}): these are different first" in str(refusal.value)
    assert load({"initialize": True, "replace": False}, file=file).initialize


@pytest.mark.parametrize(
    ("options", "own", "entry"),
    [
        ({}, (), "127.0.0.1:5050"),
        ({"as": "master", "port": 0}, (), "127.0.0.1:0"),
        ({"masters": "h1,h2,h3"}, ("h2",), "h2:5050"),
        ({"masters": "H1:1,h2:2,[FD00::1]:3", "as": "master"}, ("fd00::1",), "[fd00::1]:3"),
        ({"masters": "h1:1,h1:2,h1:3", "port": 2}, ("h1",), "h1:2"),
        ({"masters": "h1,h2,h3", "as": "master", "advertise": "H3"}, (), "h3:5050"),
        ({"masters": "h1,h2,h3", "as": "master", "advertise": "h3"}, ("h1", "h3"), "h3:5050"),
        ({"masters": "h1,h2,h3,h4,h5,h6,h7"}, ("h7",), "h7:5050"),
        ({"masters": "h1", "as": "master"}, (), "h1:5050"),
        ({"masters": "h1", "as": "both"}, ("h1",), "h1:5050"),
    ],
)
def test_a_master_finds_its_own_entry(options: dict[str, object], own: tuple[str, ...], entry: str) -> None:
    config = load(options)
    part = role_of(config, own) if len(own) < 2 else ProcessRole("master", 5_050)

    assert own_master(config, part, own) == entry


@pytest.mark.parametrize(
    ("options", "words"),
    [
        (
            {"masters": "h1,h2"},
            "masters: h1:5050,h2:5050 are 2: an even number tolerates no more failures than one less; name 1, 3 or 5",
        ),
        ({"masters": "h1,h2,h3,h4"}, "are 4: an even number"),
        ({"masters": ",".join(f"h{n}" for n in range(1, 10))}, "are 9: each write waits for a majority of them"),
        ({"masters": ",".join(f"h{n}" for n in range(1, 9))}, "more than 7 are slower"),
        ({"masters": "h1,h2,h3", "as": "both"}, "as: 'both' is a cluster of this host alone; start a master and an"),
        (
            {"masters": "h2,h3,h4", "as": "master"},
            "masters: h2:5050,h3:5050,h4:5050 has no entry for this host with port 5050; give each master the same",
        ),
        ({"masters": "h1,h2,h3", "as": "master", "port": 5_051}, "has no entry for this host with port 5051"),
        ({"masters": "h1,h2,h3", "as": "master", "advertise": "x"}, "has no entry for x with port 5050"),
        ({"masters": "h1,h1.local,h3", "as": "master", "port": 5_050}, "has 2 entries for this host with port 5050"),
    ],
)
def test_an_invalid_list_of_masters_is_refused(options: dict[str, object], words: str) -> None:
    config, own = load(options), ("h1", "h1.local")

    with pytest.raises(ConfigError) as refusal:
        own_master(config, role_of(config, own), own)

    assert words in str(refusal.value)


def test_this_host_is_known_by_name_and_by_address() -> None:
    masters = (f"{socket.gethostname()}:5050", "localhost:5051", "127.0.0.1:5052", "192.0.2.1:5050")

    assert own_hosts(masters) == {socket.gethostname().lower(), "localhost", "127.0.0.1"}


def test_another_system_is_told_what_works_there(monkeypatch: pytest.MonkeyPatch) -> None:
    with monkeypatch.context() as patch:
        patch.setattr("sys.platform", "darwin")
        with pytest.raises(ConfigError, match=r"only on Linux; .*mesos-actor join.*mesos-actor sim"):
            load_config({}, {})


@pytest.mark.parametrize(
    ("http", "aiohttp", "protobuf", "named"),
    [
        ("on", "3.9.10", "4.25.8", ["aiohttp", "protobuf"]),
        ("on", "3.14.5", "10.0.0rc1", []),
        ("off", "3.9.10", "4.25.8", []),
    ],
)
def test_libraries_that_are_too_old_for_unauthenticated_clients_are_named(
    monkeypatch: pytest.MonkeyPatch, http: str, aiohttp: str, protobuf: str, named: list[str]
) -> None:
    monkeypatch.setattr("mesos_actor.apps.daemon.start_config.version", {"aiohttp": aiohttp, "protobuf": protobuf}.get)

    assert [text.split()[0] for text in load_config({"http": http}, {}).library_warnings()] == named


@pytest.mark.parametrize("form", SAVED_FORMS)
def test_settings_mean_the_same_however_they_were_saved(file: Path, form: str) -> None:
    file.write_bytes(SAVED_FORMS[form]('port = 6000\nhostname = "a"\n'))

    config = load(file=file)

    assert config.port == 6000
    assert config.hostname == "a"


ON_A_NETWORK = [{"advertise": "10.0.0.1"}, {"bind": "0.0.0.0"}, {"as": "agent", "masters": "10.0.0.1"}]


@pytest.mark.parametrize("options", ON_A_NETWORK)
def test_http_on_a_network_needs_a_certificate_unless_tls_is_switched_off(options, tmp_path: Path) -> None:
    options = {**options, "http": "on", "key_dir": str(tmp_path)}
    assert load(options).http_tls == "on"
    with pytest.raises(ConfigError, match=r"tls\.crt and .*Beyond loopback, HTTP needs TLS.*--http-tls off"):
        check_certificate(load(options))

    check_certificate(load(options | {"http_tls": "off"}))
    check_certificate(load(options | {"http": "off"}))
    check_certificate(load(options | {"bind": "127.0.0.1"}))


@pytest.mark.parametrize(
    ("name", "in_the_clear", "safe"),
    [
        ("page_url", "http://cluster.example.org", "https://cluster.example.org"),
        ("page_url", "http://10.0.0.1:8080", "http://[::1]:8080"),
        ("announce", "zk://me:p@ss@localhost:2181,h1:2181/mesos", "zk://me:p@ss@127.0.0.1:2181/mesos"),
        ("announce", "zk://me:pass@h1:2181/mesos", "zk://h1:2181/mesos"),
    ],
)
def test_a_setting_that_sends_a_secret_in_the_clear_needs_consent(name: str, in_the_clear: str, safe: str) -> None:
    for options in ({"http": "on"}, {"http": "on", "http_tls": "on"}):
        with pytest.raises(ConfigError, match=rf"{name}: .*without TLS.*--http-tls optional"):
            load(options | {name: in_the_clear})
        assert getattr(load(options | {name: safe}), name) == safe
    assert getattr(load({"http": "on", "http_tls": "off", name: in_the_clear}), name) == in_the_clear
