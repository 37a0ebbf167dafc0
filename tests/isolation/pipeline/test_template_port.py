"""Templates in the real helper process."""

from pathlib import Path

import msgspec
import pytest

from mesos_actor.isolation.pipeline.paths import sandbox_of
from mesos_actor.isolation.pipeline.template_port import render_files
from mesos_actor.protocol.ids import ContainerId, FrameworkId
from mesos_actor.protocol.messages.containers import LaunchContainer, RenderTemplates, TemplatesRendered
from mesos_actor.protocol.messages.values import Command, Template
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.variables import facts_of

pytestmark = pytest.mark.slow
FACTS = facts_of({"PORT0": "80"}, "::1", "h") | {"service": {"db": [{"host": "a"}]}}


def rendered(work_dir: Path, text: str, path: str = "conf/a") -> tuple[TemplatesRendered, Path]:
    command = Command(("x",), templates=(Template(path, text),))
    launch = LaunchContainer(ContainerId("c"), FrameworkId("f"), command, Resources())
    sandbox = Path(sandbox_of(work_dir, launch.framework_id, launch.container_id))
    sandbox.mkdir(parents=True, exist_ok=True)
    return render_files(work_dir, RenderTemplates(launch, msgspec.json.encode(FACTS), is_running=True)), sandbox


def test_a_file_is_replaced_but_never_through_a_link(tmp_path: Path) -> None:
    done, sandbox = rendered(tmp_path, "{{ port.0 + 1 }} {{ service.db.host | tojson }} $host\n")
    assert done.error == ""
    assert (sandbox / "conf/a").read_text() == '81 "a" $host\n'
    (sandbox / "out").symlink_to(tmp_path)
    assert "is a link" in rendered(tmp_path, "x", "out/a")[0].error and not (tmp_path / "a").exists()


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("\n{{ host.typo }}", "conf/a, line 2: "),
        ("{{ service.db[1] }}", "the list of instances has no element 1"),
        ("{% if %}", "conf/a, line 1: "),
        ("{{ copy.__class__ }}", "unsafe"),
        ("{{ 'x' * (copy + 2_000_000) }}", "more than 1048576 characters"),
        ("{{ 'x' * (copy + 2 ** 30) }}", "more than 128 MiB"),
        ("{% for a in range(99999) %}{% for b in range(99999) %}{% endfor %}{% endfor %}", "more than 2 s"),
    ],
)
def test_a_bad_template_gets_an_error_and_no_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, text: str, said: str
) -> None:
    # On a busy host, the limit of wall time could come before that of CPU time.
    monkeypatch.setattr("mesos_actor.isolation.pipeline.template_port.MAX_WAIT_S", 300)
    done, sandbox = rendered(tmp_path, text)
    assert said in done.error and not any(sandbox.iterdir())
