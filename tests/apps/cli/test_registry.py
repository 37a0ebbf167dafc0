"""`registry show` prints every class of record."""

import pytest

from mesos_actor.apps.cli.operators import registry
from mesos_actor.apps.cli.output import print_rows


def test_a_record_class_without_a_table_gets_one_column_per_field(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(registry, "TABLES", [table for table in registry.TABLES if table[0] != "WeightRecord"])

    (columns,) = [columns for _, name, columns in registry._tables() if name == "weights"]
    print_rows([{"role": "eng", "weight_milli": 2_000}], columns, False, "")

    assert capsys.readouterr().out.split() == ["ROLE", "WEIGHT_MILLI", "eng", "2000"]
