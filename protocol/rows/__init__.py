"""The rows with which the leader answers queries. docs/reference/json.md is made from them.

They travel as JSON text, and are plain dicts in a program. Import them with `lazy from`, so that a short command
loads none of this. The rows of problems and events are the fields of `Problem` and `ClusterEvent`.
"""

from typing import Any

Amounts = dict[str, float | str]
"""Resources by name, or by `name(role)` if reserved: scalars as numbers (memory and disk in MiB), the rest as text."""
JsonObject = dict[str, Any]
"""An object whose keys are not declared here."""
