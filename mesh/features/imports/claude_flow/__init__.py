"""Import from the agent orchestrator Claude Flow: finding, reading and converting its data."""

from __future__ import annotations

from mesh.features.imports.claude_flow.reading import StoreContents, read_all

__all__ = ["StoreContents", "read_all"]
