"""Text output for HTTP tokens."""

from __future__ import annotations

from typing import Any

from cli.output.render import one_line, table
from mesh.core.sessions import label


def token_create(token: dict[str, Any]) -> str:
    """Render a new HTTP API token with no other text, so that it can be piped."""
    return str(token["token"])


def token_list(found: list[dict[str, Any]]) -> str:
    rows = [
        (item["name"], label(item["session"]), ", ".join(item["may"]), item["expires_at"])
        for item in found
    ]
    return table(rows, ("TOKEN", "SESSION", "ALLOWS", "UNTIL")) or "no tokens"


def token_revoke(token: dict[str, Any]) -> str:
    return f"✓ revoked {one_line(token['name'])}"
