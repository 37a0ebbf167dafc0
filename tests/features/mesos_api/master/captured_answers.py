"""Reads the answers that were captured from Apache Mesos."""

import json
from pathlib import Path
from typing import Any

CAPTURES = Path(__file__).parent / "captures"


def captured(name: str) -> list[dict[str, Any]]:
    return [json.loads(line) for line in (CAPTURES / f"{name}.jsonl").read_text().splitlines()]
