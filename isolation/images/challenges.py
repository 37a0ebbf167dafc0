"""Reads the logins that a server offers in `WWW-Authenticate` (RFC 9110, section 11.6.1)."""

import re
from urllib.request import parse_http_list

MAX_CHARS = 10_000
"""How much of the header is read."""
_SCHEME = re.compile(r"([\w!#$%&'*+.^`|~-]+)(?:\s+(?![\s=])|$)").match
_PARAMETER = re.compile(r'\b(\w+)\s*=\s*(?:"([^"]*)"|([^\s,"]+))').finditer


def parse_challenges(header: str) -> dict[str, dict[str, str]]:
    """Return the parameters of the first challenge of each scheme. Schemes and names are in lower case.

    Commas separate both the challenges and their parameters, so only a word without `=` begins the next challenge.
    """
    challenges: dict[str, dict[str, str]] = {}
    parameters: dict[str, str] = {}
    for item in parse_http_list(header[:MAX_CHARS]):
        scheme = _SCHEME(item)
        if scheme:
            parameters = {}
            challenges.setdefault(scheme[1].lower(), parameters)
        for found in _PARAMETER(item, scheme.end() if scheme else 0):
            parameters[found[1].lower()] = found[2] or found[3] or ""
    return challenges
