"""Makes TLS certificates for tests."""

import subprocess
from pathlib import Path


def make_certificate(key_dir: Path) -> None:
    """Write a self-signed certificate for 127.0.0.1, with a kind of key that browsers take."""
    key = "-newkey ec -pkeyopt ec_paramgen_curve:P-256"
    command = f"openssl req -x509 {key} -nodes -subj /CN=test -addext subjectAltName=IP:127.0.0.1"
    subprocess.run(
        [*command.split(), "-keyout", "tls.key", "-out", "tls.crt"], cwd=key_dir, check=True, capture_output=True
    )
