"""Reads the headers of an HTTP request by their grammar (RFC 9110), once for all endpoints."""

import re
from collections.abc import Iterable, Mapping, Sequence

_QUOTED = re.compile(r'"(?:\\.|[^"\\])*"?')
_WEIGHT = re.compile(r"q\s*=\s*(\d+\.?\d*|\.\d+)", re.ASCII)  # Java writes `q=.2`


def read_headers(lines: Iterable[tuple[bytes, bytes]]) -> dict[str, str]:
    """Return the headers in the form that `HttpRequest.headers` describes."""
    values: dict[str, list[str]] = {}
    for raw_name, raw_value in lines:
        values.setdefault(raw_name.decode("latin-1").lower(), []).append(raw_value.decode("latin-1").strip(" \t"))
    headers = {name: ", ".join(parts) for name, parts in values.items()}

    # No parameter changes the meaning of a type that we read: JSON is always UTF-8 (RFC 8259, section 11).
    # Lines that contradict each other stay a list, which no endpoint takes.
    for name in ("content-type", "message-content-type", "content-encoding"):
        if name in headers:
            headers[name] = ", ".join(read_weights(headers[name]))

    if "authorization" in headers:
        scheme, _, credentials = headers["authorization"].partition(" ")
        headers["authorization"] = f"{scheme.capitalize()} {credentials.lstrip(' ')}"
    return headers


def read_weights(header: str) -> dict[str, float]:
    """Return each item of a list such as `Accept`, in lower case and without its parameters, with its weight `q`."""
    weights: dict[str, float] = {}
    for item in _QUOTED.sub("", header).lower().split(","):
        name, *parameters = (part.strip() for part in item.split(";"))
        weight = next((float(found[1]) for found in map(_WEIGHT.fullmatch, parameters) if found), 1.0)
        if name:
            weights[name] = max(weight, weights.get(name, 0))
    return weights


def choose_media_type(accept: str, offered: Sequence[str]) -> str | None:
    """Return the offered type that `Accept` rates highest, and of equals the first. None: it allows none of them."""
    weights = read_weights(accept) or {"*/*": 1}
    best = max(offered, key=lambda media_type: weight_of(media_type, weights))
    return best if weight_of(best, weights) else None


def weight_of(media_type: str, weights: Mapping[str, float]) -> float:
    """The weight of the most specific range that includes the type (RFC 9110, section 12.5.1)."""
    ranges = (media_type, f"{media_type.partition('/')[0]}/*", "*/*")
    return next((weights[name] for name in ranges if name in weights), 0)


def accepts_gzip(accept_encoding: str) -> bool:
    """Whether a response may be compressed."""
    weights = read_weights(accept_encoding)
    return weights.get("gzip", weights.get("*", 0)) > 0
