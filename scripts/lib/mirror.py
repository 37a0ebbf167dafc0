"""Lets the scripts use pip's package index where they do not run pip. Needs only the standard library.

python3 scripts/lib/mirror.py run UV ARGUMENT...    runs a command of uv that looks for packages
python3 scripts/lib/mirror.py fetch WHEEL           prints the wheel with that file name; the caller checks its hash
"""

import base64
import html
import os
import re
import runpy
import sys
from pathlib import Path
from urllib.parse import unquote, urljoin, urlsplit
from urllib.request import Request, urlopen

MIRRORS = runpy.run_path(str(Path(__file__).resolve().parents[2] / "features/job_client/shell/sending/mirrors.py"))


def fetch_wheel(name: str) -> bytes:
    pip = MIRRORS["read_pip_settings"]()
    for folder in pip.get("find-links", "").split():
        if Path(folder, name).exists():
            return Path(folder, name).read_bytes()

    for variable, key in (("SSL_CERT_FILE", "cert"), ("http_proxy", "proxy"), ("https_proxy", "proxy")):
        if key in pip:
            os.environ[variable] = pip[key]
    index = urlsplit(pip.get("index-url", "https://pypi.org/simple"))
    login, _, host = index.netloc.rpartition("@")

    def get(url: str) -> bytes:
        request = Request(url)
        if login and urlsplit(url)[:2] == (index.scheme, host):
            pair = unquote(f"{index.username}:{index.password or ''}")
            request.add_unredirected_header("Authorization", f"Basic {base64.b64encode(pair.encode()).decode()}")
        with urlopen(request, timeout=60) as response:
            return bytes(response.read())

    page = f"{index.scheme}://{host}{index.path.rstrip('/')}/{name.partition('-')[0]}/"
    link = re.search(rf'href="([^"]*{re.escape(name)}[^"]*)"', get(page).decode())
    if link is None:
        sys.exit(f"{page} does not list {name}")
    return get(urljoin(page, html.unescape(link[1])))


if __name__ == "__main__":
    action, *arguments = sys.argv[1:]
    if action == "fetch":
        sys.stdout.buffer.write(fetch_wheel(*arguments))
    else:
        mirror = MIRRORS["find_mirror"]()
        os.execvpe(arguments[0], [*arguments, *mirror.options], mirror.env)
