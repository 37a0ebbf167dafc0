"""Prints the body at a URL. A second argument names a file with a bearer token."""

import sys
import urllib.request
from pathlib import Path

request = urllib.request.Request(sys.argv[1])
if sys.argv[2:]:
    request.add_header("Authorization", f"Bearer {Path(sys.argv[2]).read_text().strip()}")
with urllib.request.urlopen(request) as response:
    print(response.read().decode(), end="")
