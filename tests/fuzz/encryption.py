"""Fuzz targets for encrypted bodies, for what a hostile writer puts in a box, and for shares."""

from __future__ import annotations

from contextlib import suppress

from capability import boxes
from capability.data_body import build_data
from capability.errors import FormError
from capability.key_shares import decode_keys
from crdt.codec import encode
from tests.fuzz.decoders import equal
from tests.fuzz.target import KIB, Target
from tests.vectors.encryption import MESH, NODE, POSITION, ROOT, TASK, VECTOR


def _encrypted(data: bytes) -> None:
    with suppress(FormError):
        body = boxes.decode_encrypted(data)
        equal(body.encode(), data, "an encrypted body encoded again")
        _require_agreement(body)


def _require_agreement(body: boxes.Encrypted) -> None:
    whole, part = (boxes.open_boxes(body, POSITION, it.key_for) for it in (ROOT, TASK))
    boxes.plain_body(whole)
    for index, key in enumerate(part.keys):
        if key is not None:
            equal(part.ops[index], whole.ops[index], "an operation for two readers")


def _box(data: bytes) -> None:
    """The first byte gives the count, and the rest is the plain text."""
    count = 1 + data[0] % 4 if data else 1
    box = boxes._locked(data[1:], ROOT.item_key, POSITION, first=0, count=count)
    _require_agreement(boxes.Encrypted(build_data([]), ROOT.epoch, (box,)))


def _box_seeds() -> list[bytes]:
    plain = boxes.open_boxes(boxes.decode_encrypted(VECTOR["body"]), POSITION, ROOT.key_for).plain
    contents = encode((plain.nodes, (*plain.names, "long " * 25), plain.ops))
    return [b"\3\0" + contents, b"\3" + boxes._packed(contents)]


def _shares(data: bytes) -> None:
    with suppress(FormError):
        keys = decode_keys(data)
        equal(keys.encode(), data, "shares encoded again")
        for share in keys.shares:
            share.open(NODE, MESH)


TARGETS = (
    # A few bytes can announce thousands of operations, each of which has a place in several lists.
    Target(
        "encrypted",
        _encrypted,
        lambda: [VECTOR["body"], VECTOR["deflated"]],
        memory=(1024 * KIB, 100),
    ),
    Target("box", _box, _box_seeds, prefix=2, memory=(256 * KIB, 1_600)),
    Target("shares", _shares, lambda: [VECTOR["keys"]]),
)
