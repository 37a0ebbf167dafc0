"""Parses and validates the URIs of files to fetch."""

import re

from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.messages.bounds import MAX_PATH_CHARS
from mesos_actor.protocol.messages.values import Uri
from mesos_actor.protocol.resources.text import shown

_SHA256 = re.compile(r"[0-9a-f]{64}", re.ASCII).fullmatch
_URL = re.compile(r"https?://(?:[\w.-]+|\[[0-9a-fA-F:.]+\])(?::(\d{1,5}))?(/[^?#]*)?(?:[?#].*)?", re.ASCII).fullmatch
_OPTION = re.compile(r"extract|executable|cache|(sha256|output)=.+").fullmatch


def parse_uri(text: str, field: str = "uris") -> Uri:
    """Parse a path or a URL, with options in its fragment: `https://host/app.tgz#sha256=…&extract`. A checksum implies
    `cache`, because the entry cannot become outdated. Raises InvalidInput for an unknown option."""
    url, _, fragment = text.partition("#")
    if not fragment or (text.startswith("/") and not all(map(_OPTION, fragment.split("&")))):  # a name may have a '#'
        return Uri(text)
    options: dict[str, str] = {}
    for option in fragment.split("&"):
        if not _OPTION(option):
            raise InvalidInput(
                f"{field}: {shown(option)} is not an option of a URL; after '#' write sha256=HEX, extract, executable, "
                "cache or output=NAME, joined by '&'"
            )
        name, _, value = option.partition("=")
        options[name] = value
    return Uri(
        url,
        output_file=options.get("output", ""),
        executable="executable" in options,
        extract="extract" in options,
        sha256=options.get("sha256", "").lower(),
        cache="cache" in options or "sha256" in options,
    )


def public_name(uri: Uri) -> str:
    """The URI for error texts, which every client can read: without a URL's password, and without its query."""
    if uri.is_workdir:
        return uri.output_file or "workdir"
    return re.sub(r"(?<=//)[^/]*@|\?.*", "", uri.path) if uri.is_download else uri.path


def uri_error(uri: Uri) -> str | None:
    """Return why the URI is invalid, or None."""
    for field, text in (("path", uri.path), ("output_file", uri.output_file)):
        if len(text) > MAX_PATH_CHARS:
            return f"'{field}' {shown(text)} has {len(text)} characters; no path has more than {MAX_PATH_CHARS}"
    if uri.sha256 and not _SHA256(uri.sha256):
        return f"'sha256' must be 64 hexadecimal digits in lower case, not {shown(uri.sha256)}"
    path = uri.path.removeprefix("file://") if uri.data is None and not uri.is_workdir else f"/{uri.path}"
    if uri.is_download:
        url = _URL(uri.path)
        if url is None or int(url[1] or 0) > 65_535 or re.search(r"[^!-~]", uri.path):
            return (
                f"'path' {shown(public_name(uri))} must be http(s)://HOST[:PORT]/PATH, without user and password, and "
                "with spaces and other special characters percent-encoded"
            )
        path = url[2] or "/"
    if not path.startswith("/") or "\0" in path:
        return f"'path' must be an absolute path or a file://, http:// or https:// URL, not {uri.path!r}"
    name = uri.output_file
    if name and (name.startswith("/") or "\0" in name or any(part in ("", ".", "..") for part in name.split("/"))):
        return f"'output_file' must be a relative path inside the sandbox, not {name!r}"
    if not (name or uri.extract) and path.rpartition("/")[2] in ("", ".", ".."):
        return f"'path' {public_name(uri)!r} names no file; set 'output_file'"
    return None
