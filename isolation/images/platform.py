"""Selects the image in an index that matches this host's architecture and processor level.

An architecture's *variants* are levels that include those before them: `amd64/v3` is x86-64-v3 and needs AVX2, `arm/v7`
needs a processor of ARMv7 or newer. Source: OCI image-spec image-index.md ("Platform Variants"); the x86-64 psABI,
"Micro-Architecture Levels"; containerd's platforms package for what an empty variant means.
"""

from __future__ import annotations

import platform
import re
from pathlib import Path

from .errors import ImageError
from .manifest import INDEXES, MANIFESTS, Descriptor, Platform

_ARCHITECTURES = {
    "x86_64": ("amd64", ""),
    "i686": ("386", ""),
    "i586": ("386", ""),
    "aarch64": ("arm64", ""),
    "armv8l": ("arm", "v8"),
    "armv7l": ("arm", "v7"),
    "armv6l": ("arm", "v6"),
    "armv5tel": ("arm", "v5"),
    "loongarch64": ("loong64", ""),
}
"""Kernel machine name -> Go's architecture and variant names, where they differ."""
_PLAIN_LEVEL = {"amd64": 1.0, "arm": 7.0, "arm64": 8.0}
"""The level assumed for an image without a variant."""
_VARIANT = re.compile(r"v(\d{1,2}(?:\.\d{1,2})?)", re.ASCII).fullmatch

_X86_LEVELS = (
    ("v2", {"cx16", "lahf_lm", "popcnt", "pni", "sse4_1", "sse4_2", "ssse3"}),
    ("v3", {"abm", "avx", "avx2", "bmi1", "bmi2", "f16c", "fma", "movbe", "xsave"}),
    ("v4", {"avx512bw", "avx512cd", "avx512dq", "avx512f", "avx512vl"}),
)
"""Each level with the processor flags (Linux names) that it adds to the previous one."""


def own_platform() -> Platform:
    """This host's platform, with the highest level that its processor supports."""
    machine = platform.machine()
    architecture, variant = _ARCHITECTURES.get(machine, (machine, ""))
    if architecture == "amd64":
        variant = x86_level(Path("/proc/cpuinfo").read_text(errors="replace"))
    return Platform(architecture, "linux", variant)


def x86_level(cpuinfo: str) -> str:
    """`v1` to `v4`, by the flags of the first processor in /proc/cpuinfo."""
    line = next((line for line in cpuinfo.splitlines() if line.startswith("flags")), "")
    flags = set(line.partition(":")[2].split())
    level = "v1"
    for name, needed in _X86_LEVELS:
        if not needed <= flags:
            break
        level = name
    return level


def _level(named: Platform) -> float:
    """The variant's numeric level. Infinite for an unrecognized variant, because host support is unknown."""
    found = _VARIANT(named.variant)
    if found is not None:
        return float(found[1])
    return float("inf") if named.variant else _PLAIN_LEVEL.get(named.architecture, 0.0)


def choose(entries: tuple[Descriptor, ...], own: Platform, what: str) -> Descriptor:
    """Choose the first image with the highest level that `own` supports. An image without a platform matches any host.
    Raises ImageError listing the available platforms."""
    images = [entry for entry in entries if entry.media_type in ("", *INDEXES, *MANIFESTS)]
    fitting = []
    for entry in images:
        named = entry.platform or Platform(own.architecture, own.os)
        same = (named.architecture, named.os) == (own.architecture, own.os)
        if same and _level(named) <= _level(own):
            fitting.append((_level(named), entry))
    if fitting:
        return max(fitting, key=lambda found: found[0])[1]
    known = sorted({_text(entry.platform) for entry in images if entry.platform is not None})
    raise ImageError(f"{what}: no image for {_text(own)}; it has {', '.join(known[:20]) or 'none'}")


def _text(named: Platform) -> str:
    return "/".join(filter(None, (named.os, named.architecture, named.variant)))
