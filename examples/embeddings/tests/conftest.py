"""Lets the test use the separate hosts of the project's own suite."""

import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parents[3]))
