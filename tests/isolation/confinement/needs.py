"""What the tests of real containers with images need of their host."""

import os
from pathlib import Path

import pytest

from tests.cluster.command_line.hiding import can_hide

BUSYBOX = Path("/usr/bin/busybox")
NEEDS_IMAGES = pytest.mark.skipif(
    os.geteuid() != 0 or not BUSYBOX.exists() or not can_hide(), reason="needs root, namespaces and a static busybox"
)
