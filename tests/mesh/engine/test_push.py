"""Push within an engine: persistence before sending, and misbehaving peers."""

from __future__ import annotations

import pytest

from capability.entry import decode_entry
from mesh.core.effects import Persist, Send
from mesh.core.inputs import OutboxDrained, OutboxFull, Received
from mesh.core.limits import MESSAGE_BYTES_MAX
from mesh.core.records import PutEntry, PutMeta
from mesh.core.writes import SetRegister
from mesh.engine.wire import Unknown, decode_message, encode_message
from mesh.gossip.limits import AWAITED_MAX, GRAFT_MS, HAVE_DELAY_MS, HAVES_MAX, UNANSWERED_MAX
from mesh.gossip.messages import Graft, GraftItem, Have, HaveItem, Message, Prune, Push
from mesh.worknode.lookup.reading import register
from tests.mesh.replica.raw_writer import RawWriter, create, put, raw_writer
from tests.mesh.swarm import check
from tests.mesh.swarm.caller import Caller
from tests.mesh.swarm.host import Host
from tests.mesh.swarm.scenes import pair, scripted_member
from tests.mesh.swarm.world import World

pytestmark = pytest.mark.full


def sent(host: Host, link: int) -> list[Message]:
    """Return the messages that the host's last batch sent on a link."""
    found = []
    for effect in host.effects:
        if isinstance(effect, Send) and effect.link == link:
            message = decode_message(effect.data, size_max=MESSAGE_BYTES_MAX)
            assert not isinstance(message, Unknown)
            found.append(message)
    return found


def wait(world: World, host: Host, link: int, ms: int) -> list[Message]:
    """Run for *ms*, and return the broadcast messages that a host sent on *link*."""
    found: list[Message] = []
    plain = host.network

    def network(at: Host, effect: object) -> None:
        if isinstance(effect, Send) and effect.link == link:
            message = decode_message(effect.data, size_max=MESSAGE_BYTES_MAX)
            assert not isinstance(message, Unknown)
            found.append(message)
        plain(at, effect)  # type: ignore[arg-type]

    host.network = network
    world.run(ms)
    host.network = plain
    return [message for message in found if isinstance(message, Push | Have | Graft | Prune)]


def hand_of(world: World, ann: Host, caller: Caller) -> RawWriter:
    grants = ann.engine.replica.entry_store.ledger.grants_to(caller.signer.public)
    return RawWriter(caller.signer, world.mesh, grants[0][0])


def note(ann: Host, value: int) -> int:
    """Write a field on Ann, and return the seq of her entry."""
    (node,) = sorted(ann.engine.replica.store.worknodes)[:1]
    assert ann.write(SetRegister(node, 0, "a", value)).error is None
    return ann.engine.replica.port.row(ann.signer.public, 1).seq


def situated(host: Host) -> tuple[bytes, bytes]:
    return host.engine.replica.port.roots()


def test_sent_mark_is_persisted_before_an_own_entry_is_announced() -> None:
    world, ann, caller = scripted_member()
    caller.tell(Prune((ann.signer.public,)))
    seq = note(ann, 1)
    kinds = [type(effect).__name__ for effect in ann.effects]
    marks = [
        at
        for at, effect in enumerate(ann.effects)
        if isinstance(effect, Persist)
        and any(isinstance(r, PutMeta) and r.key == "sent" for r in effect.records)
    ]
    wrote = [
        at
        for at, effect in enumerate(ann.effects)
        if isinstance(effect, Persist) and any(isinstance(r, PutEntry) for r in effect.records)
    ]
    # Both are in the batch that ends before any announcement leaves.
    assert marks and wrote, kinds
    assert sent(ann, caller.link) == []
    (have,) = wait(world, ann, caller.link, HAVE_DELAY_MS)
    assert have == Have(0, (ann.signer.public,), (HaveItem(0, 1, seq, 0),))


def test_graft_fetches_the_announced_entries() -> None:
    world, ann, caller = scripted_member()
    caller.tell(Prune((ann.signer.public,)))
    seq = note(ann, 1)
    wait(world, ann, caller.link, HAVE_DELAY_MS)
    (answer,) = caller.responses(Graft((GraftItem(ann.signer.public, 1, seq - 1),)))
    assert isinstance(answer, Push)
    header = decode_entry(answer.entries[0]).header
    assert (header.author, header.seq, answer.hops) == (ann.signer.public, seq, 0)
    # And from now on the link is eager again.
    note(ann, 2)
    assert [type(message) for message in sent(ann, caller.link)] == [Push]


def test_broadcast_messages_before_hello_are_ignored() -> None:
    _, ann, first = scripted_member()
    first.close()
    caller = Caller(ann, first.signer, first.link + 1)
    code, text = caller.refusal(Graft((GraftItem(ann.signer.public, 1, 0),)))
    assert (code, text) == (9, "the hello message must be sent first, and only once")


def test_relayed_entry_keeps_its_hop_count_and_the_duplicate_is_pruned() -> None:
    world, ann, caller = scripted_member()
    (link,) = {end[1] for end in world.links_of("ann")}
    mine = hand_of(world, ann, caller)
    entry = mine.data(create(ann.engine.replica.store.root, shared=b"mine"))
    caller.tell(Push((entry.encode(),)))
    assert sent(ann, link) == [Push((entry.encode(),), 1)]
    ann.batch([Received(link, encode_message(Push((entry.encode(),), 3)))])
    assert sent(ann, link) == [Prune((caller.signer.public,))]


def test_gap_in_pushed_entries_triggers_an_immediate_request() -> None:
    world, ann, caller = scripted_member()
    mine = hand_of(world, ann, caller)
    creation = create(ann.engine.replica.store.root, shared=b"mine")
    mine.data(creation)
    second = mine.data(put(creation.node, "a", "two"))
    answers = caller.responses(Push((second.encode(),)))
    assert [type(message).__name__ for message in answers] == ["Get"]


def test_buffered_entry_is_not_sent_back_to_its_source() -> None:
    world, ann, caller = scripted_member()
    (link,) = {end[1] for end in world.links_of("ann")}
    other = raw_writer(world.mesh, "other")
    grant = hand_of(world, ann, caller).grant(other)
    creation = create(ann.engine.replica.store.root, shared=b"theirs")
    one, two = other.data(creation), other.data(put(creation.node, "a", "two"))
    caller.tell(Push((grant.encode(),)))
    caller.tell(Push((two.encode(),), 1))
    ann.batch([Received(link, encode_message(Push((one.encode(),), 1)))])
    assert ann.engine.replica.port.row(other.author, 1).seq == 2
    assert sent(ann, caller.link) == []


def test_entries_blocked_by_a_full_buffer_are_announced_and_grafted() -> None:
    world, ann, bob, node = pair()
    (end,) = world.links_of("ann")
    ann.batch([OutboxFull(end[1])])
    ann.write(SetRegister(node, 0, "a", 1))
    ann.batch([OutboxDrained(end[1])])
    with world.counting() as counted:
        world.run(HAVE_DELAY_MS + 200, until=lambda: check.agree(world))
    assert register(bob.engine.replica, node, 0, "a") == 1
    assert (counted["Have"], counted["Graft"], counted["Get"]) == (1, 1, 0)


# -- bad peers


def test_requests_for_a_false_announcement_are_limited() -> None:
    world, ann, caller = scripted_member()
    asked = 0
    for turn in range(UNANSWERED_MAX + 20):
        author = b"%032d" % turn
        caller.tell(Have(turn, (author,), (HaveItem(turn, 1, 1 << 40, 0),)))
        messages = wait(world, ann, caller.link, 2 * GRAFT_MS)
        assert {type(message) for message in messages} <= {Graft}
        asked += len(messages)
    assert asked == UNANSWERED_MAX
    assert ann.engine.broadcast.deadline is None
    caller.close()
    check.converges(world)


def test_a_flood_of_announcements_is_bounded_and_ends_with_the_link() -> None:
    world, ann, caller = scripted_member()
    for turn in range(4):
        authors = tuple(b"%032d" % (turn * HAVES_MAX + n) for n in range(HAVES_MAX))
        held = tuple(HaveItem(n, 1, 5, 0) for n in range(HAVES_MAX))
        caller.tell(Have(0, authors, held))
    assert len(ann.engine.broadcast._awaited) == AWAITED_MAX
    before = check.situation(ann)
    note(ann, 7)
    caller.close()
    assert ann.engine.broadcast.deadline is None
    assert check.situation(ann) != before
    check.converges(world)


def test_false_announcement_does_not_delay_honest_ones() -> None:
    world, ann, caller = scripted_member()
    bob = world.hosts["bob"]
    (end,) = world.links_of("bob")
    # Bob stops pushing his entries to Ann, and the malicious peer announces them all.
    bob.batch([Received(end[1], encode_message(Prune((bob.signer.public,))))])
    caller.tell(Have(0, (bob.signer.public,), (HaveItem(0, 1, 1 << 40, 0),)))
    note(bob, 1)
    with world.counting() as counted:
        asked = wait(world, ann, caller.link, GRAFT_MS)
    assert situated(ann) == situated(bob)
    assert counted["Get"] == 0
    asked += wait(world, ann, caller.link, 2 * GRAFT_MS)
    assert [type(message) for message in asked if not isinstance(message, Push)] == [Graft]
    assert ann.engine.broadcast.deadline is None


def test_peer_that_prunes_everything_gets_announcements_and_is_served() -> None:
    world, ann, bob, node = pair()
    (end,) = world.links_of("ann")
    authors = tuple(sorted((ann.signer.public, bob.signer.public)))
    ann.batch([Received(end[1], encode_message(Prune(authors, rest=True)))])
    ann.write(SetRegister(node, 0, "a", 5))
    world.run(HAVE_DELAY_MS + 200, until=lambda: check.agree(world))
    assert register(bob.engine.replica, node, 0, "a") == 5


def test_repeated_grafts_get_bounded_responses() -> None:
    _, ann, caller = scripted_member()
    graft = Graft((GraftItem(ann.signer.public, 0, 0), GraftItem(ann.signer.public, 1, 0)))
    answers = caller.responses(*[graft] * 5)
    assert all(isinstance(answer, Push) for answer in answers)
    assert len(answers) == 2 * 5
    assert ann.engine.broadcast.deadline is None
