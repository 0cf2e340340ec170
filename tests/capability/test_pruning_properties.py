"""Properties of a pruning's encodings, of padding, and of lanes that have a floor."""

from random import Random

import pytest
from attrs import evolve
from hypothesis import given
from hypothesis import strategies as st

from capability.data_body import is_padding, padding
from capability.entry import KIND_DATA, LANE_DATA, Header
from capability.errors import FormError
from capability.keys import SeedSigner, verify
from capability.lane import Lane, Placement
from capability.limits import BODY_BYTES_MAX
from capability.pruning import Manifest, Order, PrunedKeys, Pruning, decode_pruning
from crdt.codec import encode
from tests.fuzz import packed, prunings

KEEPER, MESH = SeedSigner(bytes(32)), b"m" * 32
IDS = st.integers(0, 255).map(lambda byte: bytes([byte]) * 32)
#: Few bytes, so that a key can also occur across two neighbours.
KEYS = st.tuples(st.integers(0, 3), st.integers(0, 3)).map(
    lambda halves: bytes([halves[0]] * 8 + [halves[1]] * 8)
)
SEQS = st.integers(1, 2**40)
TIPS = st.dictionaries(st.tuples(IDS, st.integers(0, 1)), st.tuples(SEQS, IDS), max_size=3)
MANIFESTS = st.builds(
    Manifest,
    SEQS,
    TIPS,
    TIPS,
    st.lists(IDS, max_size=3).map(b"".join),
    st.dictionaries(IDS, IDS, max_size=3),
    st.lists(KEYS, max_size=3).map(PrunedKeys().adding),
    st.dictionaries(IDS, st.dictionaries(IDS, SEQS, max_size=2), max_size=2),
    st.dictionaries(st.sampled_from(["spending", "z", "ä"]), st.binary(max_size=4)),
)


@given(MANIFESTS, SEQS, st.integers(0, 2**20))
def test_a_stored_pruning_round_trips_and_no_flipped_bit_passes(manifest, generation, bit):
    order = Order.sign(KEEPER, MESH, manifest.encode(), generation=generation, at_ms=1)
    data = bytearray(Pruning(order, manifest).encode())
    assert decode_pruning(bytes(data)) == Pruning(order, manifest)
    assert order.is_signed(MESH, verify)
    assert not order.is_signed(b"o" * 32, verify)

    data[bit // 8 % len(data)] ^= 1 << bit % 8
    try:
        damaged = decode_pruning(bytes(data))
    except FormError:
        return
    assert not damaged.order.is_signed(MESH, verify)


@pytest.mark.parametrize("target", prunings.TARGETS, ids=lambda target: target.name)
def test_a_decoder_raises_only_its_own_error(target):
    random, seeds = Random(81), list(target.seeds())

    def garble(data, _size_max):
        at = random.randint(0, len(data))
        return data[:at] + random.randbytes(random.randrange(3)) + data[at + 1 :]

    for number in range(200):
        data = random.choice(seeds)
        target.run(packed.mutate(data, target.size_max, number, garble))
        target.run(garble(data, 0))


@pytest.mark.parametrize(
    "sizes",
    [
        [*range(2, 600), *range(65_500, 65_600), BODY_BYTES_MAX],
        pytest.param(range(2, 140_000), marks=pytest.mark.slow),
    ],
    ids=["edges", "all"],
)
def test_padding_has_exactly_the_size_of_its_operation(sizes):
    for size in sizes:
        assert len(encode(padding(size))) == size
        assert is_padding(padding(size))


@given(st.lists(st.lists(KEYS, max_size=5), max_size=4), KEYS)
def test_pruned_keys_are_a_sorted_set(batches, asked):
    keys, model = PrunedKeys(), set()
    for batch in batches:
        keys, model = keys.adding(batch), model.union(batch)
        assert keys.joined == b"".join(sorted(model))
        assert (asked in keys) == (asked in model)


def id_at(seq):
    return seq.to_bytes(32) if seq else MESH


def header_at(seq):
    return Header(KEEPER.public, LANE_DATA, seq, id_at(seq - 1), seq, KIND_DATA, b"", 0, MESH)


@given(st.sets(st.integers(1, 12), min_size=1), st.integers(0, 3))
def test_a_lane_has_its_kept_entries_and_forks_only_beyond_its_floor(kept, more):
    floor = max(kept)
    lane, later = Lane(MESH, floor), range(floor + 1, floor + more + 1)
    for seq in sorted(kept):
        lane.keep(seq, id_at(seq), seq, b"")
    for seq in later:
        assert lane.place(header_at(seq), id_at(seq)) is Placement.NEXT
        lane.add(header_at(seq), id_at(seq))
    stored, other = sorted({*kept, *later}), b"o" * 32

    for seq in range(1, floor + more + 1):
        assert list(lane.stored_from(seq)) == [(it, id_at(it)) for it in stored if it >= seq]
        assert lane.is_pruned(seq) == (seq not in stored)
        same = Placement.HELD if seq in stored else Placement.PRUNED
        assert lane.place(header_at(seq), id_at(seq)) is same
        rival = Placement.BRANCH if seq > floor else Placement.PRUNED
        assert lane.place(header_at(seq), other) is rival
    assert lane.place(evolve(header_at(floor + 1), prev=other), other) is Placement.MISMATCH
