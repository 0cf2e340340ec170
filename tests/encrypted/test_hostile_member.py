"""A restricted member with any program reads no other subtree, and makes no two readers differ."""

import zlib

import pytest
from attrs import evolve

from capability.bodies import READS_SCOPES, Grant
from capability.boxes import decode_encrypted, encrypt_data
from capability.data_body import build_data, encode_data
from capability.entry import KIND_DATA, KIND_GRANT, KIND_KEYS
from capability.key_shares import Keys, Share, heir_of
from capability.permissions import MEMBER, READ
from capability.tree_keys import TreeKey
from mesh.core.writes import SetRegister
from mesh.replica.pruning.choice import Choice, Floors
from mesh.replica.pruning.compose import compose
from mesh.replica.write.grants import scopes_under
from tests.encrypted import replicas as r
from tests.encrypted.replicas import World, add, boxed, created, key_of, title_of, titled


@pytest.fixture
def world():
    return World()


@pytest.fixture
def carl(world):
    return world.member("carl", world.website)


def test_it_has_no_key_beside_its_subtree(world, carl):
    [epoch] = r.keychain_of(carl).held
    assert title_of(carl, world.page) == "page"
    assert world.payroll not in carl.replica.store.origins
    assert r.keychain_of(carl).key_for(epoch, key_of(world.anna, world.payroll).labels) is None


def test_an_operation_in_a_box_that_its_items_reader_cannot_open_counts_nowhere(world, carl):
    dora = world.member("dora", world.page)
    sibling = add(carl, world.website, "sibling")
    boxed(carl, (titled(world.page, "hidden"), key_of(carl, sibling)))
    world.settle()
    assert {title_of(it, world.page) for it in (world.anna, carl, dora)} == {"page"}
    world.check()


def test_a_create_in_such_a_box_supplies_no_origin(world, carl):
    dora = world.member("dora", world.page)
    sibling = add(carl, world.website, "sibling")
    hidden = created(world.page, b"hidden")
    child = created(hidden.node, b"child")
    boxed(carl, (hidden, key_of(carl, sibling)), (child, key_of(carl, world.page)))
    world.settle()
    assert not any(child.node in it.replica.store.origins for it in (world.anna, dora))
    boxed(carl, (hidden, key_of(carl, world.page)))
    world.settle()
    assert all(it.replica.store.exists(child.node) for it in (world.anna, dora))
    world.check()


def test_an_ancestors_key_lets_it_write_nothing_more(world, carl):
    root = carl.replica.store.root
    boxed(carl, *((titled(it, "mine"), key_of(carl, root)) for it in (root, world.payroll)))
    world.settle()
    assert (title_of(world.anna, root), title_of(world.anna, world.payroll)) == (None, "payroll")
    world.check()


def test_a_copied_box_opens_for_nobody_and_a_pruning_leaves_it_as_it_is(world, carl):
    world.anna.write(SetRegister(world.payroll, 0, "title", "SECRET"))
    [stolen] = decode_encrypted(world.anna.log()[-1].body).boxes
    gone, key = add(carl, world.website, "gone"), key_of(carl, world.website)

    def body(position):
        data = build_data([titled(gone, "x"), titled(world.page, "kept")])
        own = encrypt_data(data, position, [key, key], epoch=key.epoch)
        return evolve(own, boxes=(*own.boxes, stolen)).encode()

    entry = r.forged(carl, body)
    world.settle()
    entries = world.anna.replica.entry_store
    assert entries.data_of(entry).keys == (key, key, None)
    composed = r.finished(compose(entries, Choice(Floors.of(entries), 0, {gone})))
    rewritten = zlib.decompress(composed.bodies[entry.id])
    assert decode_encrypted(rewritten).boxes[-1] == stolen
    blanked = evolve(entry, body=rewritten, is_blanked=True)
    assert r.keychain_of(carl).open(blanked).ops == (None, titled(world.page, "kept"), None)


def test_a_bad_box_voids_only_its_own_operations(world, carl):
    other = add(carl, world.website, "other")
    keys = [key_of(carl, other), key_of(carl, world.page)]

    def body(position):
        data = build_data([titled(other, "lost"), titled(world.page, "kept")])
        whole = encrypt_data(data, position, keys, epoch=keys[0].epoch)
        first, second = whole.boxes
        return evolve(whole, boxes=(evolve(first, cipher=first.cipher[::-1]), second)).encode()

    r.forged(carl, body)
    world.settle()
    assert [title_of(world.anna, it) for it in (other, world.page)] == ["other", "kept"]
    world.check()


def test_its_share_gives_a_newcomer_no_key(world, carl):
    dora = world.node("dora")
    r.grant(carl, dora.signer.public, world.page)
    [epoch] = r.keychain_of(carl).held
    right = r.keychain_of(carl).tree_key(epoch, (world.website, world.page))
    share = Share.of(evolve(right, secret=b"w" * 32), world.page, dora.signer.public, world.mesh.id)
    r.sign(carl, KIND_KEYS, Keys.of(epoch, (), [share]).encode())
    world.settle(carl, dora)
    assert dora.replica.key_wait() and not r.keychain_of(dora).held
    world.settle()
    dora.write(SetRegister(world.page, 0, "title", "by dora"))
    world.settle()
    assert title_of(world.anna, world.page) == "by dora"


def test_its_own_epoch_is_used_by_nobody_and_holds_nobody_up(world, carl):
    own = TreeKey.of_root(b"c" * 32, world.mesh.id)
    root = carl.replica.store.root
    shares = [Share.of(own, root, it.signer.public, world.mesh.id) for it in world.nodes]
    r.sign(carl, KIND_KEYS, Keys.of(own.epoch, (), shares).encode())
    boxed(carl, (titled(world.page, "own epoch"), own.below([world.website]).item_key))
    world.settle()
    add(world.anna, world.payroll, "later")
    assert r.epoch_of_last(world.anna) != own.epoch
    assert title_of(world.anna, world.page) == "page"
    world.check()


def test_a_plain_entry_has_no_effect_and_is_not_withheld(world, carl):
    entry = r.forged(carl, encode_data(build_data([titled(world.page, "plain")])), kind=KIND_DATA)
    world.settle()
    assert title_of(world.anna, world.page) == "page"
    assert not world.anna.replica.entry_store.is_exposed(entry)
    world.check()


def test_it_cannot_grant_read_or_another_subtree(world, carl):
    friend = world.node("friend")
    own = carl.replica.writer.session_grants.candidates(b"", carl.now)[0]
    [inside] = scopes_under(own, [world.website], carl.replica.store)
    for scope, perms in ((inside, MEMBER), (evolve(inside, id=world.payroll), MEMBER & ~READ)):
        body = Grant(friend.signer.public, 0, (scope,), perms, 8, 0, 1 << 46, (READS_SCOPES,), "")
        r.sign(carl, KIND_GRANT, body.encode())
    world.settle()
    assert friend.signer.public not in r.keychain_of(world.anna).epochs.shares_to


def test_a_grant_to_an_heir_or_to_no_key_revives_no_epoch(world, carl):
    world.member("dora", world.payroll)
    [old] = r.keychain_of(world.anna).held
    r.revoke(world.anna, world.grants["dora"])
    current = r.keychain_of(world.anna).current_epoch(world.anna.now.wall_ms)
    world.settle()
    heir = heir_of(r.keychain_of(world.anna).tree_key(current, ())).public
    for audience in (heir, bytes(32)):
        r.grant(carl, audience, world.website)
    world.settle()
    add(world.anna, world.payroll, "later")
    assert r.epoch_of_last(world.anna) == current != old
    assert not r.keychain_of(carl).covers(current, [()])


def test_a_long_chain_of_creates_in_reverse_is_applied(world, carl):
    chain = [created(world.page, b"link")]
    while len(chain) < 1_500:
        chain.append(created(chain[-1].node, b"link"))
    boxed(carl, *((op, key_of(carl, world.page)) for op in reversed(chain)))
    r.deliver(carl, world.anna)
    assert world.anna.replica.store.exists(chain[-1].node)
