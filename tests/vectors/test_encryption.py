"""Production code writes and reads the independent encoder's boxes and shares."""

from capability.boxes import decode_encrypted, encrypt_data, open_boxes, plain_body
from capability.data_body import decode_data
from capability.key_shares import Keys, Share, decode_keys, heir_of
from tests.vectors.encryption import MESH, NODE, POSITION, PROJECT, ROOT, TASK, VECTOR


def test_boxes_are_written_and_read():
    keys = [it.item_key for it in (ROOT, TASK, TASK, PROJECT)]
    assert (
        encrypt_data(decode_data(VECTOR["plain"]), POSITION, keys, epoch=ROOT.epoch).encode()
        == VECTOR["body"]
    )
    opened = open_boxes(decode_encrypted(VECTOR["body"]), POSITION, ROOT.key_for)
    assert (plain_body(opened), list(opened.keys)) == (VECTOR["plain"], keys)


def test_a_deflated_box_is_read():
    [op] = open_boxes(decode_encrypted(VECTOR["deflated"]), POSITION, ROOT.key_for).ops
    assert (op.node, op.payload.value) == (VECTOR["root"], "Acme")


def test_shares_are_written_and_read():
    keys = {VECTOR["root"]: ROOT, VECTOR["project"]: PROJECT}
    shares = [Share.of(key, scope, NODE.public, MESH) for scope, key in keys.items()]
    stored = decode_keys(VECTOR["keys"])
    [(revoker, _)] = stored.seen
    assert Keys.of(ROOT.epoch, [(revoker, 4)], shares).encode() == VECTOR["keys"]
    assert {it.scope: it.open(NODE, MESH) for it in stored.shares} == keys
    assert (ROOT.epoch, heir_of(PROJECT).public) == (VECTOR["epoch"], VECTOR["heir"])
