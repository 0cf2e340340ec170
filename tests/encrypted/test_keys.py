"""Epochs and shares, under late delivery, splits, wrong clocks and a relay that withholds."""

import random

import pytest
from attrs import evolve

from capability.entry import KIND_KEYS, KIND_REVOKE, LANE_DATA
from capability.key_shares import Keys, Share
from capability.tree_keys import TreeKey
from mesh.core.effects import Log
from mesh.core.errors import Unavailable
from mesh.core.writes import SetRegister
from mesh.replica.pruning.choice import Floors
from mesh.replica.state import late_keys
from mesh.replica.state.causality import heads_of
from tests.encrypted import replicas as r
from tests.encrypted.replicas import DAY_MS, World, add, deliver, keychain_of, title_of
from tests.mesh.replica.world import node_of


@pytest.fixture
def world():
    return World()


def reads(node, writer, item):
    """Whether *node* can read what *writer* now writes to *item*."""
    writer.write(SetRegister(item, 0, "title", text := f"at {writer.replica.table.last}"))
    deliver(writer, node)
    return title_of(node, item) == text


def test_an_entry_is_parked_until_its_key_arrives(world):
    anna, ben = world.anna, world.member("ben")
    world.member("carl", world.website)
    r.revoke(anna, world.grants["carl"])
    late = add(anna, world.website, "late")
    last = anna.log()[-1]
    floor = Floors.of(ben.replica.entry_store).seq((anna.signer.public, LANE_DATA))
    deliver(anna, ben, lambda it: it.header.lane == LANE_DATA)
    ben.run(ben.replica.snapshot(least=0))
    for _ in range(2):
        entries = ben.replica.entry_store
        assert last.id in entries.table.number and late not in entries.store.origins
        assert last.id not in heads_of(entries, ben.signer.public, before=entries.table.last + 1)
        assert Floors.of(entries).seq((anna.signer.public, LANE_DATA)) == floor
        ben.reload()
    deliver(anna, ben)
    assert title_of(ben, late) == "late"
    world.check(ben)
    assert ben.replica.entry_store.touching(late)


def test_a_newcomer_waits_for_its_key_and_says_so(world):
    dora = world.node("dora")
    r.grant(world.anna, dora.signer.public, world.website)
    deliver(world.anna, dora)
    assert "waits for a key" in dora.replica.key_wait()
    with pytest.raises(Unavailable, match="waits for a key"):
        dora.write(SetRegister(dora.replica.store.root, 0, "title", "x"))
    world.settle()
    world.check()


def test_a_relay_that_withholds_a_revocation_gets_no_later_key(world):
    anna, ben, cleo = world.anna, world.member("ben"), world.member("cleo")
    carl = world.member("carl", world.website)
    r.revoke(anna, world.grants["carl"])
    deliver(anna, ben, lambda it: it.header.kind == KIND_REVOKE)
    world.page = add(ben, world.website, "after")
    deliver(ben, cleo, lambda it: it.header.author == ben.signer.public)
    world.settle(cleo, carl)
    deliver(ben, carl)
    assert title_of(carl, world.page) is None
    world.settle()
    assert title_of(carl, world.page) is None
    world.check(ben, cleo)


def test_rotations_on_both_sides_of_a_split_are_followed_by_another(world):
    anna, ben = world.anna, world.member("ben")
    carl = world.member("carl", world.website)
    dora, erin = world.node("dora"), world.member("erin", world.website)
    given = r.grant(ben, dora.signer.public, world.website)
    world.settle()
    r.revoke(anna, world.grants["carl"])
    r.revoke(ben, given)
    sides = [add(it, world.website, f"side {n}") for n, it in enumerate((anna, ben))]
    world.settle()
    assert [title_of(erin, it) for it in sides] == ["side 0", "side 1"]
    assert not any(reads(it, by, world.page) for it in (carl, dora) for by in (anna, ben, erin))
    world.settle()
    world.check(ben, erin)


def test_a_revoked_full_reader_cannot_choose_the_epoch(world):
    anna, mallory = world.anna, world.member("mallory")
    carl = world.member("carl", world.website)
    own = TreeKey.of_root(b"m" * 32, world.mesh.id)
    shares = [Share.of(own, anna.replica.store.root, anna.signer.public, world.mesh.id)]
    coming = anna.replica.writer.session_grants.tip(0)[0] + 1
    mallory.tick(90_000)
    r.sign(mallory, KIND_KEYS, Keys.of(own.epoch, [(anna.signer.public, coming)], shares).encode())
    deliver(mallory, anna)
    r.revoke(anna, world.grants["mallory"])
    world.settle()
    world.tick(100_000)
    world.settle()
    assert own.epoch in keychain_of(anna).held
    assert own.epoch not in keychain_of(anna).epochs.standing(anna.now.wall_ms).safe
    assert not any(reads(mallory, it, world.page) for it in (anna, carl))
    assert r.epoch_of_last(anna) != own.epoch != r.epoch_of_last(carl)


def test_a_wrong_share_counts_as_missing_and_is_reported(world):
    anna, ben, dora = world.anna, world.member("ben"), world.node("dora")
    r.grant(ben, dora.signer.public, world.website)
    [epoch] = keychain_of(ben).held
    wrong = evolve(keychain_of(ben).tree_key(epoch, (world.website,)), secret=b"w" * 32)
    share = Share.of(wrong, world.website, dora.signer.public, world.mesh.id)
    r.sign(ben, KIND_KEYS, Keys.of(epoch, (), [share]).encode())
    deliver(ben, dora)
    assert title_of(dora, world.page) is None
    deliver(ben, anna)
    assert Log("error", "keys.wrong", (("author", ben.signer.public.hex()),)) in r.take_turn(anna)
    world.settle()
    world.check()


def test_an_expired_membership_ends_the_epoch_within_a_day(world):
    carl = world.member("carl", world.website, exp_ms=world.anna.now.wall_ms + 1_000)
    world.tick(2_000)
    world.settle()
    assert len(keychain_of(world.anna).held) == 1
    world.tick(DAY_MS)
    world.settle()
    assert not reads(carl, world.anna, world.page)


@pytest.mark.parametrize("behind_ms", [30_000, DAY_MS])
def test_a_slow_clock_gives_no_key_for_a_right_that_has_expired(world, behind_ms):
    ben, carl = world.member("ben"), world.member("carl", world.website)
    exp_ms = world.anna.now.wall_ms + 2 * DAY_MS
    r.grant(world.anna, carl.signer.public, world.payroll, exp_ms=exp_ms)
    world.settle()
    assert reads(carl, world.anna, world.payroll)
    world.tick(2 * DAY_MS)
    ben.tick(-behind_ms)
    world.settle()
    assert not reads(carl, world.anna, world.payroll)
    assert reads(carl, world.anna, world.page)


def test_a_grant_that_a_fork_voids_ends_the_epoch(world):
    anna, ben = world.anna, world.member("ben", world.website)
    twin = node_of(world.mesh, ben.signer, anna.log())
    twin.now, dora = ben.now, world.node("dora")
    r.grant(ben, dora.signer.public, world.page)
    world.settle()
    assert reads(dora, anna, world.page)
    r.grant(twin, bytes(32), world.page)
    deliver(twin, anna)
    r.take_turn(anna)
    assert not reads(dora, anna, world.page)


@pytest.mark.parametrize("seed", range(8))
def test_readers_agree_whatever_the_order_of_entries_keys_snapshots_and_starts(seed):
    dice, world = random.Random(seed), World()
    anna, ben = world.anna, world.member("ben")
    projects = (world.website, world.payroll)
    guests = [world.member(f"guest {n}", it) for n, it in enumerate(projects)]
    extra = []
    for step in range(60):
        node, other = dice.sample(world.nodes, 2)
        match dice.randrange(8):
            case 0 | 1:
                own = projects if node in (anna, ben) else [projects[guests.index(node)]]
                within = node.replica.store.authorization_origins().is_within
                items = [it for it in node.replica.store.origins if within(it, (*own,))]
                add(node, dice.choice(sorted(items)), f"item {step}")
            case 2:
                extra.append(r.grant(anna, guests[0].signer.public, world.payroll))
                r.take_turn(anna)
            case 3 if extra:
                r.revoke(anna, *extra)
                extra.clear()
            case 4:
                node.run(node.replica.snapshot(least=0))
                node.reload()
            case _:
                lanes = {(it.signer.public, n) for it in world.nodes for n in (0, 1)}
                chosen = set(dice.sample(sorted(lanes), 4))
                deliver(node, other, lambda it: (it.header.author, it.header.lane) in chosen)  # noqa: B023
                r.take_turn(other)
    world.settle()
    world.check()
    assert anna.replica.state_hash() == ben.replica.state_hash()
    assert world.website not in guests[1].replica.store.origins


def test_a_clock_that_is_set_back_begins_no_epoch(world):
    world.anna.tick(-DAY_MS)
    for number in range(3):
        add(world.anna, world.website, f"page {number}")
        r.take_turn(world.anna)
    assert len(keychain_of(world.anna).held) == 1


@pytest.mark.parametrize("is_killed", [False, True])
def test_a_further_subtree_is_read_in_slices_also_across_a_kill(world, monkeypatch, is_killed):
    monkeypatch.setattr(late_keys, "SLICE_BOXES", 4)
    carl = world.member("carl", world.website)
    tasks = [add(world.anna, world.payroll, f"task {number}") for number in range(12)]
    world.settle()
    r.grant(world.anna, carl.signer.public, world.payroll)
    r.take_turn(world.anna)
    deliver(world.anna, carl)
    assert carl.replica.key_wait() and title_of(carl, tasks[-1]) is None
    carl.run(carl.replica.snapshot(least=0))
    if is_killed:
        carl.reload()
    for _ in range(10):
        carl.run(carl.replica.finish())
    world.check()
    assert carl.replica.entry_store.saved_n and carl.replica.entry_store.touching(tasks[-1])
