"""The picture of mesos_paper.py, as SVG."""

from collections.abc import Iterator, Mapping, Sequence
from itertools import zip_longest
from pathlib import Path
from typing import NamedTuple

PLOT = Path(__file__).resolve().parents[2] / "docs" / "mesos-paper.svg"
COLOURS = ("#e0a030", "#2f6fab", "#4c9f70", "#b5495b")
GREY = "#b6c2cc"
LEFT = 40
RIGHT = 470
WIDTH = 390
HEIGHT = 140


class Locality(NamedTuple):
    local: float
    """The share of the blocks that were read on a host with a replica."""
    job_s: float


class Sharing(NamedTuple):
    name: str
    job_s: float
    """The mean time from a job's arrival to its end."""
    cpus: list[int]
    """What the framework has held at each step."""


def plot(
    localities: Mapping[str, Locality], static: Sequence[Sharing], shared: Sequence[Sharing], cpus: int, step_s: float
) -> str:
    steps = max(len(result.cpus) for result in (*static, *shared))
    parts = [
        '<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 880 510" font-family="Helvetica, Arial, sans-serif"',
        ' font-size="12" fill="#22303c"><rect width="880" height="510" fill="#ffffff"/>',
        *_stack(LEFT, "Static partitions: cpus in use", static, cpus, steps, step_s),
        *_stack(RIGHT, "One shared cluster: cpus in use", shared, cpus, steps, step_s),
        *_bars(LEFT, "Blocks that are read locally, %", {name: 100 * run.local for name, run in localities.items()}),
        *_bars(RIGHT, "Time of a scan, s", {name: run.job_s for name, run in localities.items()}),
    ]
    return "\n".join([*parts, "</svg>", ""])


def _stack(left: int, title: str, results: Sequence[Sharing], cpus: int, steps: int, step_s: float) -> Iterator[str]:
    bottom = 40 + HEIGHT
    yield f'<text x="{left}" y="28" font-weight="bold">{title}</text>'
    yield f'<rect x="{left}" y="40" width="{WIDTH}" height="{HEIGHT}" fill="#eef1f4"/>'
    yield f'<text x="{left - 4}" y="50" text-anchor="end">{cpus}</text>'
    yield f'<text x="{left}" y="{bottom + 15}">0</text>'
    yield f'<text x="{left + WIDTH}" y="{bottom + 15}" text-anchor="end">{steps * step_s / 60:.0f} minutes</text>'

    # The highest layer comes first, and each lower one covers a part of it.
    for index, (result, colour) in enumerate(zip(results, COLOURS, strict=True)):
        sums = [sum(held) for held in zip_longest(*(lower.cpus for lower in results[index:]), fillvalue=0)]
        points = (
            f"{left + WIDTH * step / steps:.1f},{bottom - HEIGHT * held / cpus:.0f}"
            for step, held in enumerate([0, *sums])
        )
        yield f'<polygon points="{" ".join(points)}" fill="{colour}"/>'

        y = bottom + 36 + 17 * index
        yield f'<rect x="{left}" y="{y - 11}" width="12" height="12" fill="{colour}"/>'
        yield f'<text x="{left + 18}" y="{y}">{result.name}: {result.job_s:.0f} s a job</text>'


def _bars(left: int, title: str, values: Mapping[str, float]) -> Iterator[str]:
    bottom = 480
    yield f'<text x="{left}" y="{bottom - HEIGHT - 26}" font-weight="bold">{title}</text>'
    for index, (label, value) in enumerate(values.items()):
        colour = COLOURS[1] if index else GREY
        x = left + 100 * index
        height = round(HEIGHT * value / max(values.values()))
        yield f'<rect x="{x}" y="{bottom - height}" width="70" height="{height}" fill="{colour}"/>'
        yield f'<text x="{x + 35}" y="{bottom - height - 4}" text-anchor="middle">{value:.0f}</text>'
        yield f'<text x="{x + 35}" y="{bottom + 16}" text-anchor="middle">{label}</text>'
