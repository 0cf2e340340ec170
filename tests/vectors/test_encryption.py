"""Production code writes and reads the independent encoder's boxes and shares."""

from capability.boxes import decode_encrypted, encrypt_data, open_boxes, plain_body
from capability.data_body import decode_data
from capability.key_shares import Share, decode_shares, encode_shares, heir_of
from tests.vectors.encryption import MESH, NODE, POSITION, PROJECT, ROOT, TASK, VECTOR


def test_boxes_are_written_and_read():
    keys = [it.item_key for it in (ROOT, TASK, TASK, PROJECT)]
    assert encrypt_data(decode_data(VECTOR["plain"]), POSITION, keys).encode() == VECTOR["body"]
    opened = open_boxes(decode_encrypted(VECTOR["body"]), POSITION, ROOT.key_for)
    assert (plain_body(opened), list(opened.keys)) == (VECTOR["plain"], keys)


def test_a_deflated_box_is_read():
    [op] = open_boxes(decode_encrypted(VECTOR["deflated"]), POSITION, ROOT.key_for).ops
    assert (op.node, op.payload.value) == (VECTOR["root"], "Acme")


def test_shares_are_written_and_read():
    keys = {VECTOR["root"]: ROOT, VECTOR["project"]: PROJECT}
    shares = [Share.of(key, scope, NODE.public, MESH) for scope, key in keys.items()]
    assert encode_shares(shares) == VECTOR["keys"]
    assert {it.scope: it.open(NODE, MESH) for it in decode_shares(VECTOR["keys"])} == keys
    assert (ROOT.epoch, heir_of(PROJECT).public) == (VECTOR["epoch"], VECTOR["heir"])
