"""Draws messages of Mesos' schema."""

from typing import Any

from hypothesis import strategies as st

from mesos_actor.features.mesos_api.encoding.schema import INTEGERS, Enum, Field, Message, message

TEXT = st.text(st.characters(codec="utf-8"), max_size=5)
SCALARS: dict[str, st.SearchStrategy[Any]] = {
    "string": TEXT,
    "bytes": st.binary(max_size=5),
    "bool": st.booleans(),
    "double": st.floats(allow_nan=False, allow_infinity=False),
    **{name: st.integers(lowest, highest) for name, (lowest, highest) in INTEGERS.items()},
}


@st.composite
def messages(draw: st.DrawFn, kind: str, fields: int = 3) -> dict[str, Any]:
    """A message with all that it must have and at most `fields` more, those inside it with fewer."""
    known = tuple(message(kind).by_name.values())
    chosen = draw(st.lists(st.sampled_from(known or (None,)), max_size=fields, unique=True))
    wanted = {field for field in (*(one for one in known if one.required), *chosen) if field is not None}
    return {field.name: draw(_field(field, max(fields - 1, 0))) for field in wanted}


def _field(field: Field, fields: int) -> st.SearchStrategy[Any]:
    if field.is_map:
        return st.dictionaries(TEXT, _value(field, fields), min_size=1, max_size=2)
    # Protobuf knows no difference between an empty list and none.
    return st.lists(_value(field, fields), min_size=1, max_size=2) if field.repeated else _value(field, fields)


def _value(field: Field, fields: int) -> st.SearchStrategy[Any]:
    if isinstance(field.target, Message):
        return messages(field.type, fields)
    return st.sampled_from(sorted(field.target.numbers)) if isinstance(field.target, Enum) else SCALARS[field.type]
