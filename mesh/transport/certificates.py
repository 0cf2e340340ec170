"""Why TLS trusts no certificate at all."""

from __future__ import annotations

import ssl
from pathlib import Path


def missing_certificates() -> str | None:
    """Return the remedy if this Python has no root certificates, like python.org's for a Mac."""
    paths = ssl.get_default_verify_paths()
    if paths.cafile or (paths.capath and any(Path(paths.capath).iterdir())):
        return None
    return (
        "this Python has no root certificates; if it is from python.org, run its "
        "`Install Certificates.command`, or else name a file with them in SSL_CERT_FILE"
    )
