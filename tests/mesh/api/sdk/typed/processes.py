"""
The part of the property test that another process does, with another order of its sets.

It prints the stored forms and digests of the drawn values. Those on its standard input must arrive.
"""

import json
import sys
from dataclasses import make_dataclass
from datetime import datetime, timedelta, timezone
from decimal import Decimal
from pathlib import Path
from typing import Any

from mesh.api.sdk.replay.digests import digests_of
from mesh.api.sdk.typed.converter import Converter, Role
from tests.mesh.api.sdk.typed.drawn import BERLIN, Box, Types, portrait

SEEDS = range(150)


def look_alikes(types):
    """Draw a type, and two of its values that differ only in their details."""
    offset = timezone(timedelta(hours=1))
    pairs = [
        (Any, "1.50", Decimal("1.50")),
        (Any, Path("1"), Decimal(1)),
        (Any, ["a"], ("a",)),
        (Any, ["a", "b"], {"a", "b"}),
        (dict, {"1": 1}, {1: 1}),
        (str | Decimal, "1.50", Decimal("1.50")),
        (datetime, datetime(2027, 1, 4, tzinfo=BERLIN), datetime(2027, 1, 4, tzinfo=offset)),
        (Box[int], Box[int](content=1), Box[int](content=1, label=None)),
    ]
    member = types.draw(1, in_model=True)
    first, second = (make_dataclass(name, [("a", member.kind)]) for name in ("Charge", "Refund"))
    shared = member.value()
    pairs += [(first | second, first(shared), second(shared))] * 3
    kind, one, other = types.dice.choice(pairs)
    if types.dice.random() < 0.5:
        return dict[str, list[kind]], {"a": [one]}, {"a": [other]}
    return kind, one, other


def drawn_values(seed):
    types = Types(seed)
    drawn = types.draw()
    kind, one, other = look_alikes(types)
    return [(drawn.kind, drawn.value()), (kind, one), (kind, other)]


def identity(kind, value):
    packed = Converter(kind, Role.RESULT).pack(value, "it")
    arguments, fingerprint = digests_of(None, [value], {}, salt="")
    return [packed.text, packed.details, arguments, fingerprint.details]


def main():
    received = json.load(sys.stdin)
    identities = []
    for seed in SEEDS:
        values = drawn_values(seed)
        identities.append([identity(*it) for it in values])
        if not received:
            continue
        for (kind, value), (text, details, *_) in zip(values, received[seed], strict=True):
            arrived = Converter(kind, Role.RESULT).unpack(json.loads(text), details, "it")
            assert portrait(arrived) == portrait(value), (seed, kind)
    json.dump(identities, sys.stdout)


if __name__ == "__main__":
    main()
