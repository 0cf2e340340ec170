"""Erasure: overwrites redacted text with asterisks, keeping the size and form of its container."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Sequence
from itertools import count, pairwise, takewhile
from operator import eq
from typing import Any, Final

from capability.values import TAG_LIST, TAG_PAIRS
from crdt.classes import define, field
from crdt.codec import Value
from mesh.worknode.lifecycle.encoding import key_of
from mesh.worknode.syntax.redaction import CUT_CHARS_MIN, SECRET_CHARS_MIN

_ELLIPSIS: Final = "…".encode()
_DIGEST_BYTES: Final = 16
#: The mesh's own records have such keys, and would lose their meaning without them.
_PLAIN_KEY: Final = re.compile(r"[a-z_]+")


class Eraser:
    """Finds secrets in bytes: as they are, escaped as JSON, or cut off where views hide that."""

    def __init__(self, secrets: Sequence[str]) -> None:
        forms = set(secrets)
        # A task's input is JSON, and a transcript or a spooled result quotes it again.
        for _ in range(2):
            forms |= {json.dumps(it, ensure_ascii=a)[1:-1] for it in forms for a in (True, False)}
        self._heads = {form.encode(): form[:SECRET_CHARS_MIN].encode() for form in sorted(forms)}
        #: The most bytes that one occurrence spans.
        self.span = max(map(len, self._heads), default=0) + len(_ELLIPSIS)

    def finds_whole(self, data: bytes) -> bool:
        return any(form in data for form in self._heads)

    def may_find(self, data: bytes) -> bool:
        return any(head in data for head in self._heads.values())

    def in_bytes(self, data: bytes, *, may_be_cut: bool = False) -> bytes:
        """Return *data* without the secrets. If it *may_be_cut*, one may break off at its end."""
        clean = bytearray(data)
        for start, end in self._spans(data, may_be_cut=may_be_cut):
            clean[start:end] = b"*" * (end - start)
        return bytes(clean)

    def in_text(self, text: str) -> str:
        return self.in_bytes(text.encode(), may_be_cut=len(text) >= CUT_CHARS_MIN).decode()

    def in_part(self, before: str, part: str, after: str) -> str:
        """Erase from one *part* of a text that is divided among fields."""
        whole = self.in_bytes((before + part + after).encode())
        start = len(before.encode())
        return whole[start : start + len(part.encode())].decode()

    def _spans(self, data: bytes, *, may_be_cut: bool) -> Iterator[tuple[int, int]]:
        for form, head in self._heads.items():
            at = -1
            while (at := data.find(head, at + 1)) >= 0:
                shared = form[: _shared_length(form, data[at : at + len(form)])]
                # Different characters can begin with the same bytes.
                end = at + len(shared.decode(errors="ignore").encode())
                is_cut = data.startswith(_ELLIPSIS, end) or (may_be_cut and end == len(data))
                if shared == form or is_cut:
                    yield at, end


@define
class ValueEraser:
    """
    Erases secrets from the values of one item, which it must first see in causal order.

    Text versions and verdicts refer to earlier values by digest. Those references are changed to
    the digests of the erased values, so that merges and approvals still hold.
    """

    eraser: Eraser
    _digests: dict[bytes | str, Any] = field(factory=dict)

    def erased(self, value: Value) -> Value:
        """Return a well-formed value whose encoding has the same size and layout."""
        clean = self._clean(value)
        if clean != value:
            old, new = key_of(value), key_of(clean)
            # A text without a version stands for a version that is just its digest.
            self._digests.update({old: new, old.hex(): new.hex(), key_of(old): key_of(new)})
        return clean

    def _clean(self, value: Any) -> Value:
        match value:
            case str():
                return self._digests.get(value) or self.eraser.in_text(value)
            case bytes():
                starts = range(0, len(value), _DIGEST_BYTES)
                parts = (value[at : at + _DIGEST_BYTES] for at in starts)
                return self.eraser.in_bytes(b"".join(self._digests.get(it, it) for it in parts))
            case (tag, *items) if tag == TAG_LIST:
                return (tag, *map(self.erased, items))
            case (tag, *pairs) if tag == TAG_PAIRS:
                keys = self._keys([key for key, _ in pairs])
                return (tag, *zip(keys, [self.erased(item) for _, item in pairs], strict=True))
        unchanged: Value = value
        return unchanged

    def _keys(self, keys: Sequence[str]) -> list[str]:
        """Erase from ascending *keys*, sparing as few characters as their order needs."""
        clean = [key if _PLAIN_KEY.fullmatch(key) else self.eraser.in_text(key) for key in keys]
        tries = (
            [_sparing(*it, spared) for it in zip(keys, clean, strict=True)] for spared in count()
        )
        return next(it for it in tries if all(one < other for one, other in pairwise(it)))


def _shared_length(one: Sequence[object], other: Sequence[object]) -> int:
    return sum(takewhile(bool, map(eq, one, other, strict=False)))


def _sparing(text: str, clean: str, spared: int) -> str:
    start = text[: _shared_length(text, clean) + spared]
    return start + clean.encode()[len(start.encode()) :].decode()


def erased(value: Value, secrets: Sequence[str]) -> Value:
    """Return a well-formed *value* with an asterisk for each byte of *secrets*."""
    return ValueEraser(Eraser(secrets)).erased(value) if secrets else value
