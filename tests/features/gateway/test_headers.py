"""Headers are read by their grammar, and not by their first word."""

import pytest

from mesos_actor.features.gateway.headers import accepts_gzip, choose_media_type, read_headers

JSON = "application/json"
PROTOBUF = "application/x-protobuf"


@pytest.mark.parametrize(
    ("name", "lines", "value"),
    [
        ("Content-Type", ["Application/JSON; charset=UTF-8"], JSON),
        ("Content-Type", ['application/json; note="a, b"'], JSON),
        ("Content-Type", ["text/plain; application/json"], "text/plain"),
        ("Content-Type", ["text/plain", JSON], f"text/plain, {JSON}"),
        ("Content-Encoding", ["GZIP"], "gzip"),
        ("Accept", [JSON, "text/html"], f"{JSON}, text/html"),
        ("Authorization", ["bearer  Secret"], "Bearer Secret"),
    ],
)
def test_endpoints_get_one_form_of_a_header(name: str, lines: list[str], value: str) -> None:
    assert read_headers((name.encode(), line.encode()) for line in lines) == {name.lower(): value}


@pytest.mark.parametrize(
    ("accept", "chosen"),
    [
        ("", JSON),
        (f"{PROTOBUF}, */*", JSON),
        ("text/html, *; q=.2, */*; q=.2", JSON),
        ("Application/X-Protobuf", PROTOBUF),
        (f"{JSON};q=0.5, {PROTOBUF}", PROTOBUF),
        (f"application/*, {JSON}; charset=utf-8; Q=0", PROTOBUF),
        (f'text/html;note="a, {JSON}"', None),
        (f"{JSON}-seq", None),
        ("*/*;q=0.0", None),
    ],
)
def test_the_type_with_the_highest_weight_is_chosen(accept: str, chosen: str | None) -> None:
    assert choose_media_type(accept, (JSON, PROTOBUF)) == chosen


@pytest.mark.parametrize(
    ("header", "is_accepted"), [("br, GZip", True), ("*", True), ("gzip;q=0, *", False), ("", False)]
)
def test_a_response_is_compressed_only_if_the_client_allows_it(header: str, is_accepted: bool) -> None:
    assert accepts_gzip(header) == is_accepted
