"""Live views on the terminal's alternate screen, and `--watch`, which repeats a command there."""

import contextlib
import io
import os
import select
import signal
import sys
import termios
import time
import tty
from collections.abc import Callable, Iterator

from mesos_actor.apps.terminal.style import DIM, YELLOW, Style
from mesos_actor.protocol.errors import MesosActorError
from mesos_actor.runtime.chosen_cluster import on_cluster
from mesos_actor.runtime.escaping import escaped
from mesos_actor.runtime.standard_streams import complain

INTERVAL_S = 2.0
"""The default interval at which `--watch` repeats a command."""
ENTER = "\x1b[?1049h\x1b[?25l\x1b[?7l"
"""The terminal sequence that switches to the alternate screen, without cursor and line wrapping."""
LEAVE = "\x1b[?7h\x1b[?25h\x1b[?1049l"
"""The terminal sequence that leaves the alternate screen, and restores cursor and line wrapping."""


class _Capture(io.StringIO):
    """Collects what a command prints, and has the size and colours of the real standard output."""

    def __init__(self) -> None:
        super().__init__()
        self._real = sys.stdout

    def isatty(self) -> bool:
        return self._real.isatty()

    def fileno(self) -> int:
        return self._real.fileno()

    @property
    def encoding(self) -> str:  # type: ignore[override]
        return self._real.encoding


def _printed_by(command: Callable[[], None], is_first: bool) -> tuple[str, str, str]:
    """Run the command. Returns its standard output, its notes, and why it failed. Only the first run raises."""
    out = _Capture()
    notes = io.StringIO()
    try:
        with contextlib.redirect_stdout(out), contextlib.redirect_stderr(notes):
            command()
    except (MesosActorError, SystemExit) as error:
        if is_first:
            sys.stdout.write(out.getvalue())
            sys.stderr.write(notes.getvalue())
            raise
        if isinstance(error, MesosActorError):
            return "", "", str(error)
    return out.getvalue(), notes.getvalue(), ""


def watch_command(command: Callable[[], None], interval_s: float = INTERVAL_S) -> None:
    """Repeat a command until `q` or an interrupt. If a later run fails, the last output stays, marked as outdated."""
    out, notes, failure = _printed_by(command, is_first=True)
    if not sys.stdout.isatty():
        _print_changes(command, (out, notes, failure), interval_s)
    taken = time.strftime("%H:%M:%S")
    with contextlib.suppress(KeyboardInterrupt), _waiting() as wait, full_screen():
        while True:
            draw(out + notes, f"every {interval_s:g} s, last at {taken}; q quits", failure)
            if not wait(interval_s):
                return
            *printed, failure = _printed_by(command, is_first=False)
            if not failure:
                (out, notes) = printed
                taken = time.strftime("%H:%M:%S")


def _print_changes(command: Callable[[], None], now: tuple[str, str, str], interval_s: float) -> None:
    before = None
    while True:
        if now != before:
            out, notes, failure = before = now
            print(out, end="", flush=True)
            if notes or failure:
                complain(notes.rstrip() or f"mesos-actor: {failure}; still trying")
        time.sleep(interval_s)
        now = _printed_by(command, is_first=False)


def draw(text: str, footer: str, failure: str = "") -> None:
    """Replace the screen's content by as much of `text` as fits above `footer`. `failure` says why it is outdated."""
    style = Style.of(sys.stdout)
    height = os.get_terminal_size(sys.stdout.fileno()).lines or 24
    lines = [style.paint(line, YELLOW) for line in style.wrap(f"outdated: {failure}")] if failure else []
    lines += text.splitlines()
    if (hidden := len(lines) - (height - 1)) > 0:
        lines = lines[: height - 1]
        footer = f"{hidden} more lines; {footer}"
    # Erase before writing: without wrapping, erasing afterwards would remove the last character of a full line.
    body = "".join(f"\x1b[K{escaped(on_cluster(line))}\n" for line in lines)
    _control(f"\x1b[H{body}\x1b[J\x1b[{height};1H{escaped(style.paint(footer, DIM))}")


def _control(text: str) -> None:
    """Write our own control sequences, which `print` would escape."""
    sys.stdout.flush()
    sys.stdout.buffer.write(text.encode(sys.stdout.encoding, "backslashreplace"))
    sys.stdout.buffer.flush()


@contextlib.contextmanager
def full_screen() -> Iterator[None]:
    """Switch to the alternate screen, and read keys without echo, so that they do not reach the shell afterwards."""
    before = termios.tcgetattr(0) if os.isatty(0) else None
    try:
        if before is not None:
            tty.setcbreak(0)
        _control(ENTER)
        yield
    finally:
        if before is not None:
            with contextlib.suppress(termios.error):  # the terminal has hung up
                termios.tcsetattr(0, termios.TCSAFLUSH, before)
        _control(LEAVE)


def quit_pressed() -> bool:
    """Read the pending keys. Returns whether one was `q`, or the input has ended."""
    return b"q" in (os.read(0, 1_024) or b"q")


@contextlib.contextmanager
def _waiting() -> Iterator[Callable[[float], bool]]:
    """Yield a function that waits so many seconds, or until the window is resized. It returns False after `q`."""
    resized, on_resize = os.pipe()
    os.set_blocking(on_resize, False)
    keyboard = [0] if os.isatty(0) else []

    def wait(seconds: float) -> bool:
        deadline = time.monotonic() + seconds
        while ready := select.select([resized, *keyboard], [], [], max(0, deadline - time.monotonic()))[0]:
            if resized in ready:
                return bool(os.read(resized, 4_096))
            if quit_pressed():
                return False
        return True

    with contextlib.ExitStack() as undo:
        undo.callback(os.close, resized)
        undo.callback(os.close, on_resize)
        undo.callback(signal.signal, signal.SIGTERM, signal.signal(signal.SIGTERM, signal.default_int_handler))
        undo.callback(
            signal.signal, signal.SIGWINCH, signal.signal(signal.SIGWINCH, lambda *_: os.write(on_resize, b"."))
        )
        yield wait
