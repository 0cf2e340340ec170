"""Claude Flow: where its stores are, what their rows say, and what becomes of them here."""

from __future__ import annotations

from mesh.features.imports.claude_flow.reading import Found, read_all

__all__ = ["Found", "read_all"]
