"""Import from Claude Flow: finding its stores, reading their rows and mapping them to items."""

from __future__ import annotations

from mesh.features.imports.claude_flow.reading import StoreContents, read_all

__all__ = ["StoreContents", "read_all"]
