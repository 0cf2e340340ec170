"""Who opens which box and which share, on seeded trees and bodies, and what a hostile one does."""

import random
import zlib

import pytest
from attrs import evolve
from nacl.bindings import crypto_aead_xchacha20poly1305_ietf_encrypt, crypto_box_seal
from nacl.signing import VerifyKey

from capability import boxes
from capability.boxes import Position, decode_encrypted, encrypt_data, open_boxes, plain_body
from capability.data_body import Data, build_data, encode_data
from capability.errors import CapabilityError, FormError
from capability.key_shares import Keys, Share, decode_keys, heir_of
from capability.keys import SeedSigner
from capability.limits import BODY_BYTES_MAX, LABELS_MAX, OPS_MAX, SHARES_MAX
from capability.ops import NS_PLAIN, OP_REGISTER, Op, Register
from capability.tree_keys import TreeKey, keyed_hash
from crdt.codec import encode

MESH = b"m" * 32
ANN, BEN = SeedSigner(b"a" * 32), SeedSigner(b"b" * 32)
AT = Position(MESH, ANN.public, 5)
ROOT = TreeKey.of_root(b"r" * 32, MESH)
ITEM = b"i" * 16
SEEDS = range(25)


def title(item, text, cites=()):
    return Op(OP_REGISTER, 0, item, cites, Register(NS_PLAIN, "title", text))


def draw(seed):
    """Return the paths of a tree's items, and a body with a canary in each operation."""
    dice = random.Random(seed)
    paths = {dice.randbytes(16): ()}
    for _ in range(8):
        item = dice.randbytes(16)
        paths[item] = (*paths[dice.choice([*paths])], item)
    ops = [
        title(item, f"canary {item.hex()} " * dice.choice([1, 10]), ((0, index - 1),) * bool(index))
        for index, item in enumerate(dice.choices([*paths], k=dice.randint(1, 20)))
    ]
    keys = [ROOT.below(paths[op.node]).item_key for op in ops]
    return (
        dice,
        paths,
        ops,
        encrypt_data(build_data(ops, session=b"s" * 16), AT, keys, epoch=ROOT.epoch),
    )


@pytest.mark.parametrize("seed", SEEDS)
def test_a_reader_opens_its_subtree_and_its_ancestors_and_no_more(seed):
    _, paths, ops, body = draw(seed)
    encoded = body.encode()
    assert decode_encrypted(encoded) == body
    assert b"canary" not in encoded and not any(item in encoded for item in paths)
    for scope, path in paths.items():
        key = Share.of(ROOT.below(path), scope, BEN.public, MESH).open(BEN, MESH)
        related = {it for it, other in paths.items() if other[: len(path)] == path[: len(other)]}
        opened = open_boxes(body, AT, key.key_for)
        assert list(opened.ops) == [op if op.node in related else None for op in ops]
        whole = encode_data(build_data(ops, session=b"s" * 16))
        assert plain_body(opened) == (whole if None not in opened.ops else None)


@pytest.mark.parametrize("seed", SEEDS)
def test_a_damaged_box_voids_only_its_own_operations(seed):
    dice, _, ops, body = draw(seed)
    number = dice.randrange(len(body.boxes))
    first, box = list(body.with_firsts())[number]
    name = dice.choice(["nonce", "cipher"])
    changed = bytearray(getattr(box, name))
    changed[dice.randrange(len(changed))] ^= 1 << dice.randrange(8)
    end = dice.choice([None, 3, 0]) if name == "cipher" else None
    damaged = evolve(box, **{name: bytes(changed[:end])})
    body = evolve(body, boxes=(*body.boxes[:number], damaged, *body.boxes[number + 1 :]))
    expected = [*ops[:first], *[None] * box.count, *ops[first + box.count :]]
    assert list(open_boxes(body, AT, ROOT.key_for).ops) == expected


def test_a_box_opens_nowhere_else():
    body = encrypt_data(build_data([title(ITEM, "x")]), AT, [ROOT.item_key], epoch=ROOT.epoch)
    [box] = body.boxes
    later = TreeKey.of_root(b"s" * 32, MESH)
    for other, position, key in [
        (body, AT._replace(seq=6), ROOT),
        (body, AT._replace(author=BEN.public), ROOT),
        (body, AT._replace(mesh_id=b"n" * 32), ROOT),
        (body, AT, later),
        (evolve(body, epoch=later.epoch), AT, ROOT),
        (evolve(body, boxes=(evolve(box, labels=b"l" * 8),)), AT, ROOT),
        (evolve(body, boxes=(evolve(box, count=2),)), AT, ROOT),
    ]:
        assert not any(open_boxes(other, position, key.key_for).ops)
    assert open_boxes(evolve(body, boxes=(box, box)), AT, ROOT.key_for).ops[1] is None


def opened_from(plain, nonce=None):
    """Return what a reader gets from a box in which a hostile writer has put *plain*."""
    key = ROOT.item_key
    box = boxes._locked(plain, key, AT, first=0, count=1)
    if nonce is not None:
        context, secret = boxes._context(key, AT, 0), keyed_hash(key.secret, "box")
        cipher = crypto_aead_xchacha20poly1305_ietf_encrypt(plain, context, nonce, secret)
        box = evolve(box, nonce=nonce, cipher=cipher)
    [op] = open_boxes(boxes.Encrypted(build_data([]), ROOT.epoch, (box,)), AT, ROOT.key_for).ops
    return op


def contents(text):
    data = build_data([title(ITEM, text)])
    return encode((data.nodes, data.names, data.ops))


def deflated(text):
    return b"\1" + zlib.compress(contents(text), wbits=-15)


def test_a_hostile_writers_box_is_bad_for_every_reader():
    assert opened_from(b"\0" + contents("x")) and opened_from(deflated("x"))
    assert opened_from(b"\0" + contents("x"), nonce=bytes(24)) is None
    for plain in (b"", b"\1", b"\0", b"\2" + contents("x"), b"\1" + contents("x")):
        assert opened_from(plain) is None
    for plain in (deflated("x")[:-1], deflated("x") + b"\0", deflated("x" * 100_000)):
        assert opened_from(plain) is None


def test_text_that_shrinks_too_far_is_stored_as_it_is():
    for text, most in (("x" * 100_000, BODY_BYTES_MAX), (str(list(range(2_000))), 6_000)):
        body = encrypt_data(build_data([title(ITEM, text)]), AT, [ROOT.item_key], epoch=ROOT.epoch)
        assert open_boxes(body, AT, ROOT.key_for).ops == (title(ITEM, text),)
        assert len(body.encode()) < most


def test_one_box_keeps_any_body_exactly():
    rows = ((3, 0, 1, (), 0, 0, "x"), (99, "of a later version"), None)
    data = Data(b"", (), 0, b"", (b"z" * 16, ITEM), ("title", "unused"), rows)
    body = encrypt_data(data, AT, [ROOT.item_key] * 3, epoch=ROOT.epoch)
    assert plain_body(open_boxes(body, AT, ROOT.key_for)) == encode_data(data)
    keys = [ROOT.item_key, ROOT.below([ITEM]).item_key, None]
    divided = open_boxes(encrypt_data(data, AT, keys, epoch=ROOT.epoch), AT, ROOT.key_for)
    assert (divided.ops, plain_body(divided)) == ((title(ITEM, "x"), None, None), None)


def test_the_limits_count_boxes_and_labels():
    body = encrypt_data(build_data([title(ITEM, "x")]), AT, [ROOT.item_key], epoch=ROOT.epoch)
    [box] = body.boxes
    for bad in (
        (evolve(box, count=OPS_MAX), box),
        (evolve(box, labels=b"short"),),
        (evolve(box, labels=bytes(8 * (LABELS_MAX + 1))),),
        (evolve(box, cipher=bytes(BODY_BYTES_MAX)),),
    ):
        with pytest.raises(FormError):
            evolve(body, boxes=bad).encode()


def test_the_deepest_keys_cover_all_below_and_fit_one_entry():
    path = [number.to_bytes(16) for number in range(LABELS_MAX + 5)]
    deepest = ROOT.below(path[:LABELS_MAX])
    assert ROOT.below(path) == deepest != ROOT.below(path[: LABELS_MAX - 1])
    shares = [Share.of(deepest, it.to_bytes(16), BEN.public, MESH) for it in range(SHARES_MAX)]
    seen = [(it.to_bytes(32), 1 << 20) for it in range(1024)]
    assert (
        decode_keys(Keys.of(ROOT.epoch, seen, shares).encode()).shares[-1].open(BEN, MESH)
        == deepest
    )


def test_a_wrong_share_counts_as_missing():
    share = Share.of(ROOT, ITEM, BEN.public, MESH)
    theirs = bytes(VerifyKey(BEN.public).to_curve25519_public_key())
    forged = evolve(TreeKey.of_root(b"f" * 32, MESH), epoch=ROOT.epoch)
    assert share.open(BEN, MESH) == ROOT and share.open(ANN, MESH) is None
    for wrong in (
        Share.of(forged, ITEM, BEN.public, MESH),
        evolve(share, cipher=crypto_box_seal(ROOT.secret, theirs)),
        evolve(share, scope=b"j" * 16),
        evolve(share, cipher=share.cipher[:-1] + bytes([share.cipher[-1] ^ 1])),
    ):
        assert wrong.open(BEN, MESH) is None
    with pytest.raises(CapabilityError, match="not a public key"):
        Share.of(ROOT, ITEM, bytes(32), MESH)


def test_a_current_key_opens_the_earlier_one_but_not_the_reverse():
    old, new = (TreeKey.of_root(bytes([it]) * 32, MESH).below([ITEM]) for it in (1, 2))
    share = Share.of(old, ITEM, heir_of(new).public, MESH)
    assert share.open(heir_of(new), MESH) == old
    assert share.open(heir_of(old), MESH) is None


def test_no_secret_is_in_a_repr():
    key = ROOT.below([ITEM])
    assert not any(repr(it) in repr((key, key.item_key)) for it in (key.secret, *key.above))
