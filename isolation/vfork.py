"""Compatibility module for launchers from releases before 0.2, which outlive an upgrade and import it lazily."""

from __future__ import annotations

from .launcher.vfork import CgroupRefused, start

__all__ = ["CgroupRefused", "start"]
