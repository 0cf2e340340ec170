"""Requests for a node's health."""

from __future__ import annotations

import urllib.error
import urllib.request


def probe(port: int, path: str, host: str = "localhost") -> str:
    request = urllib.request.Request(f"http://127.0.0.1:{port}{path}", headers={"Host": host})
    try:
        with urllib.request.urlopen(request, timeout=30) as answer:
            return answer.read().decode()
    except urllib.error.HTTPError as refusal:
        # It holds the connection, and would fail whichever test runs when it is collected.
        refusal.close()
        raise
