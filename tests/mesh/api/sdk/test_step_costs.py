"""A step reads a bounded part of its closure and of `self`, and still tells items apart."""

import tracemalloc
from collections.abc import Mapping, Sequence

import numpy as np
import pytest

from mesh.api.sdk.replay.digests import ABRIDGED, digests_of

SIZE = 8_000_000
#: Each makes the same large value for the same number.
LARGE = {
    "array": lambda number: np.full((SIZE // 800, 100), float(number)),
    "array that is not contiguous": lambda number: np.full((SIZE // 800, 100), float(number)).T,
    "text": lambda number: str(number) * SIZE,
    "bytes": lambda number: bytes([number]) * SIZE,
    "bytearray": lambda number: bytearray([number]) * SIZE,
    "many texts": lambda number: [f"{number} {it:20000}" for it in range(400)],
    "set of texts": lambda number: {f"{number} {it:20000}" for it in range(400)},
}


class Index:
    def __init__(self, data):
        self.data = data

    def row(self):
        return self.data


PLACES = {
    "self": lambda data: (Index(data).row,),
    "closure": lambda data: (lambda: data,),
    "method as an argument": lambda data: (str, Index(data).row),
}


def digests(function, *args):
    return digests_of(function, args, {}, salt="task")


@pytest.mark.parametrize("place", PLACES)
@pytest.mark.parametrize("kind", LARGE)
def test_large_surroundings_are_not_copied(kind, place):
    call = PLACES[place](LARGE[kind](1))
    tracemalloc.start()
    try:
        _, fingerprint = digests(*call)
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak < SIZE / 4
    assert fingerprint.digest.startswith(ABRIDGED)


@pytest.mark.parametrize("kind", LARGE)
def test_a_repeat_over_a_large_value_is_told_from_the_next_item(kind):
    first, repeat, following = (digests(Index(LARGE[kind](it)).row)[1] for it in (1, 1, 2))
    assert first == repeat != following
    assert first.digest != following.digest


def test_long_texts_that_differ_outside_their_samples_are_other_items():
    first, second = (digests(Index(f"a{it}{'a' * SIZE}").row)[1] for it in "12")
    assert first != second


def test_an_argument_is_read_whole():
    changed = np.zeros(SIZE // 8)
    changed[1] = 1
    assert digests(str, np.zeros(SIZE // 8))[0] != digests(str, changed)[0]


@pytest.mark.parametrize("base", [Mapping, Sequence])
def test_a_large_collection_that_fetches_its_members_is_not_read(base):
    class Remote(base):
        def __len__(self):
            return 1_000_000

        def __iter__(self):
            return (self[it] for it in range(len(self)))

        def __getitem__(self, key):
            fetched.append(key)

    fetched = []
    digests(Index(Remote()).row)
    assert fetched == []
