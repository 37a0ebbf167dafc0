"""Renders templates with Jinja's sandbox. An agent does that only in a helper process, which `main` confines."""

import json
import resource
import signal
import traceback
from collections.abc import Mapping, Sequence
from typing import IO, Any

import jinja2.debug  # Jinja imports it at the first error, when no file can be opened
from jinja2.sandbox import ImmutableSandboxedEnvironment

from mesos_actor.isolation.pipeline.helper_process import FetchError, answer, request_of

NAMES = ("port", "host", "copy", "service", "env")
"""The variables that a template can use."""
MAX_RENDERED_CHARS = 1 << 20
"""The most characters that all templates of a command may produce together."""
MAX_MEMORY_BYTES = 128 << 20
"""The data memory limit of the helper that renders templates."""
MAX_CPU_S = 2
"""The processor time limit for rendering a command's templates."""


class _Instances(list[dict[str, Any]]):
    """A service's ready instances. `service.db.host` is that of the first."""

    def __getattr__(self, name: str) -> Any:
        if self and name in self[0]:
            return self[0][name]
        raise AttributeError(name)


def environment() -> jinja2.Environment:
    """Return Jinja with the settings of all templates."""
    return ImmutableSandboxedEnvironment(undefined=jinja2.StrictUndefined, keep_trailing_newline=True)


def render(templates: Sequence[Sequence[str]], facts: Mapping[str, Any]) -> list[str]:
    """Return the text for each (path, template). Raises FetchError, which names the path and the line."""
    ports = {int(key) if key.isdecimal() else key: _number(value) for key, value in facts["port"].items()}
    seen = {
        **facts,
        "port": ports,
        "service": {name: _Instances(endpoints) for name, endpoints in facts["service"].items()},
    }
    texts: list[str] = []
    for path, source in templates:
        try:
            texts.append(environment().from_string(source).render(seen))
            texts[-1].encode()
        except MemoryError:
            raise
        except Exception as error:  # noqa: BLE001 - an expression can raise anything
            frames = traceback.walk_tb(error.__traceback__)
            lines = [line for frame, line in frames if frame.f_code.co_filename in ("<template>", "<unknown>")]
            text = str(error).replace(f"{__name__}._Instances object", "the list of instances")[:500]
            place = f"{path}, line {lines[-1]}" if lines else path
            raise FetchError(f"{place}: {text.encode(errors='replace').decode()}") from None
        if sum(map(len, texts)) > MAX_RENDERED_CHARS:
            raise FetchError(f"{path}: the templates make more than {MAX_RENDERED_CHARS} characters")
    return texts


def _number(text: str) -> int | str:
    return int(text) if text.isascii() and text.isdecimal() and len(text) <= len("65535") else text


def main() -> None:
    """Read the templates and their facts from standard input, and reply with the texts."""

    def too_long(*_: object) -> None:
        raise TimeoutError(f"it takes more than {MAX_CPU_S} s of processor time")

    def work(source: IO[bytes]) -> list[str]:
        signal.signal(signal.SIGPROF, too_long)
        signal.setitimer(signal.ITIMER_PROF, MAX_CPU_S)
        # Whatever gets out of Jinja's sandbox can open no file or socket, and start no process.
        for kind, most in (
            (resource.RLIMIT_NOFILE, 0),
            (resource.RLIMIT_NPROC, 0),
            (resource.RLIMIT_CPU, 2 * MAX_CPU_S),
        ):
            resource.setrlimit(kind, (most, most))
        return render(*json.load(source))

    environment().from_string('{{ "a" | pprint | wordwrap }}').render()  # loads the modules that Jinja imports late
    # Not nice: a proxy must follow within the shutdown delay, also on a busy host.
    answer(work, MAX_MEMORY_BYTES, request_of(), niceness=0)
