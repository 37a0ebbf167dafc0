"""The bytes with which editors, shells and spreadsheets save a text."""

import codecs
from collections.abc import Callable

SAVED_FORMS: dict[str, Callable[[str], bytes]] = {
    "unix": str.encode,
    "windows": lambda text: text.replace("\n", "\r\n").encode(),
    "notepad": lambda text: text.replace("\n", "\r\n").encode("utf-8-sig"),
    "powershell": lambda text: codecs.BOM_UTF16_LE + text.replace("\n", "\r\n").encode("utf-16-le"),
    "big-endian": lambda text: codecs.BOM_UTF16_BE + text.encode("utf-16-be"),
    "macintosh": lambda text: text.replace("\n", "\r").encode(),
}
