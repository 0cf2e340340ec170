from __future__ import annotations

import pytest

from capability.ids import WorknodeId
from mesh.features.index.items import Item, ItemReader


@pytest.fixture
def reads(monkeypatch: pytest.MonkeyPatch) -> list[WorknodeId]:
    """The Worknodes that are indexed, in order."""
    nodes, read = list[WorknodeId](), ItemReader.read

    def recorded(reader: ItemReader, node: WorknodeId) -> Item:
        nodes.append(node)
        return read(reader, node)

    monkeypatch.setattr(ItemReader, "read", recorded)
    return nodes
