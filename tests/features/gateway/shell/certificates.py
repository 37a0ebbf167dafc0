"""Makes TLS certificates for tests."""

from __future__ import annotations

import subprocess
from pathlib import Path


def make_certificate(key_dir: Path) -> None:
    """Write a self-signed certificate for 127.0.0.1."""
    command = "openssl req -x509 -newkey ed25519 -nodes -subj /CN=test -addext subjectAltName=IP:127.0.0.1"
    subprocess.run(
        [*command.split(), "-keyout", "tls.key", "-out", "tls.crt"], cwd=key_dir, check=True, capture_output=True
    )
