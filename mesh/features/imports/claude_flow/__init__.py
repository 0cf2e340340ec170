"""
Import from the agent orchestrator Claude Flow: finding, reading and converting its data.

Claude Flow spreads its data over SQLite databases and JSON files, called *stores*, and one store
may mix the tables of several versions. So each row is classified by its table, columns and
namespace. A row of an unknown type becomes a document, so that it is not lost.

- `places` finds the stores, and names them independently of where their project is.
- `stores` reads the rows of one store. A database is read from a copy.
- `reading` classifies the rows, and has the entry point, `read_all`.
- `mapping` decides which item and which fields each row becomes.
- `values` parses times, statuses, priorities and encoded text.
"""

from __future__ import annotations

from mesh.features.imports.claude_flow.reading import StoreContents, read_all

__all__ = ["StoreContents", "read_all"]
