"""Snapshots with modified records, as a failing disk or a malicious sender would produce."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from capability.ids import WORKNODE_BYTES
from crdt.codec import decode, encode
from mesh.core.compression import decompress
from mesh.worknode.state.pages import split_joined


def altered(data: bytes, change: Callable[[bytes, bytes], bytes]) -> bytes:
    """Apply *change* to each (Worknode, record) in the snapshot *data*; one must differ."""
    value: Any = decode(data, size_max=len(data), depth_max=32)
    pages = []
    for nodes, leaves, marks, packed in value[5]:
        rows = tuple(
            map(
                change,
                split_joined(nodes, WORKNODE_BYTES),
                _decoded(decompress(packed)),
                strict=False,
            )
        )
        pages.append((nodes, leaves, marks, encode(rows)))
    modified = encode((*value[:5], tuple(pages), *value[6:]), depth_max=32)
    assert modified != data
    return modified


def _decoded(data: bytes) -> Any:
    return decode(data, size_max=len(data))
