"""What the checkers must report, and what they must accept."""

from types import SimpleNamespace

import pytest
from attrs import evolve

from mesh.core.effects import Effect, Persist, Send
from mesh.core.inputs import LinkOpened, Received, Tick
from mesh.core.records import PutEntry, PutPending
from mesh.core.writes import Create, Increment
from mesh.engine.wire import encode_message
from mesh.gossip.limits import HAVE_DELAY_MS, HAVE_LINKS_MAX
from mesh.gossip.messages import Have, HaveItem, Prune, Push, Roots
from mesh.replica.write.pending import Row
from mesh.worknode.lookup import reading
from simulations.checkers import writes
from simulations.checkers.events import Events
from simulations.checkers.logs import Timestamps
from simulations.checkers.push import Pushed
from simulations.checkers.synced import InSync
from simulations.run import Plan, simulate
from simulations.strike import Strike
from simulations.watch import Violation
from simulations.world import World


def test_sending_outdated_roots_is_a_violation() -> None:
    world = World(seed=1)
    host = world.spawn(2)[0]
    world.run(until_s=5.0)
    end = world.network.links(host)[0]
    checker = InSync(world)
    old = encode_message(Roots(bytes(32), bytes(32), 1))
    received = Received(end.link, encode_message(Prune((host.signer.public,), rest=False)))
    effects: list[Effect] = [Send(end.link, old)]
    checker.stepped(host, [received], effects)
    with pytest.raises(Violation, match="do not match its own logs"):
        checker.sent(host, end, old)
    # The roots were current when sent; later in the step, set-aside entries were admitted.
    entry = next(iter(host.disk.store.entries())).entry
    effects.append(Persist((PutEntry(1, entry, (), own=True),)))
    checker.stepped(host, [received], effects)
    checker.sent(host, end, old)


@pytest.mark.parametrize("notified", [HAVE_LINKS_MAX, HAVE_LINKS_MAX - 1])
def test_an_entry_arriving_when_announcements_are_due_is_fully_announced(notified: int) -> None:
    world = World(seed=1)
    author, host, *_ = world.spawn(HAVE_LINKS_MAX + 4)
    world.run(until_s=5.0)
    links = {state.peer: link for link, state in host.running.links.items()}
    checker = Pushed(world)
    for other in world.hosts:
        checker.started(other)
    opened = [
        LinkOpened(n, key, outbound=True, address=None, handshake_hash=b"")
        for key, n in links.items()
    ]
    checker.stepped(host, opened, [])
    entry = next(
        entry.entry
        for entry in author.disk.store.entries()
        if entry.entry.header.author == author.signer.public
    )
    header = entry.header
    source = links.pop(header.author)
    have = encode_message(Have(0, (header.author,), (HaveItem(0, header.lane, header.seq, 2),)))
    checker.stepped(
        host,
        [Received(source, encode_message(Push((entry.encode(),), 1))), Tick()],
        [
            Persist((PutEntry(9, entry, (), own=False),)),
            *(Send(n, have) for n in sorted(links.values())[:notified]),
        ],
    )
    world.run(until_s=5.0 + 2 * HAVE_DELAY_MS / 1_000)
    if notified == HAVE_LINKS_MAX:
        checker.stepped(host, [Tick()], [])
        return
    with pytest.raises(Violation, match="neither pushed nor announced"):
        checker.stepped(host, [Tick()], [])


def test_timestamps_do_not_repeat_after_a_restart() -> None:
    world = World(seed=1)
    host = world.spawn(1)[0]
    entry = next(iter(host.disk.store.entries())).entry
    hlc = entry.header.hlc

    def row(of: int) -> PutPending:
        return PutPending(1, Row("", of, Increment(bytes(16), 0, "progress", 1)).encode())

    checker = Timestamps(world)
    checker.stepped(host, [], [])
    checker.recorded(host, [row(hlc + 5)])
    # The batch was opened before the buffered write was made.
    checker.recorded(host, [PutEntry(1, entry, (), own=True)])
    checker.recorded(host, [row(hlc + 6)])
    with pytest.raises(Violation, match="stamps"):
        checker.recorded(host, [row(hlc + 6)])
    checker.started(host)
    later = evolve(entry, header=evolve(entry.header, hlc=hlc + 6))
    with pytest.raises(Violation, match="stamps"):
        checker.recorded(host, [PutEntry(2, later, (), own=True)])


def test_an_unobserved_timestamp_is_a_violation() -> None:
    world = World(seed=1)
    author, host = world.spawn(2)
    checker = Timestamps(world)
    checker.stepped(host, [], [])
    checker.started(host)
    world.submit(author, Create(author.running.replica.store.root, "task", nonce=bytes(16)))
    world.run(until_s=5.0)
    *_, stored = host.disk.store.entries()
    assert stored.entry.header.author == author.signer.public
    checker.recorded(host, [PutEntry(stored.n, stored.entry, (), own=False)])
    before = Row("", stored.entry.header.hlc - 1, Increment(bytes(16), 0, "progress", 1))
    with pytest.raises(Violation, match="is not after the applied"):
        checker.recorded(host, [PutPending(1, before.encode())])


def test_each_change_is_reported_after_its_commit_and_a_creation_only_once() -> None:
    world = World(seed=1)
    host = world.spawn(1)[0]
    checker, unnotified = Events(world), Events(world)
    world.watch.add(checker)
    for watcher in (checker, unnotified):
        watcher.started(host)
    for number in range(16):
        create = Create(host.running.replica.store.root, "task", nonce=bytes((number,)) * 16)
        world.submit(host, create)
    assert host.is_committing
    unnotified.quiesced()
    world.run(until_s=5.0)
    checker.quiesced()
    assert checker.checks > 0
    with pytest.raises(Violation, match="no event for a change"):
        unnotified.quiesced()
    events = host.disk.store.events(0, 1)
    with pytest.raises(Violation, match="reported twice"):
        checker.emitted(host, events)


@pytest.mark.full
def test_registers_are_compared_among_hosts_that_kept_their_disks(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    strikes = (Strike(20_000_000, 10_000_000, "put_back", (3,)),)
    plan = Plan(nodes=4, minutes=0.7, strikes=strikes)
    correct = simulate(plan)
    assert (correct.violations, correct.faults["put_back"]) == ((), 1)
    wrong = {name: getattr(reading, name) for name in ("log", "read_fields", "members")}
    wrong["register"] = lambda *_: "nobody wrote this"
    monkeypatch.setattr(writes, "reading", SimpleNamespace(**wrong))
    broken = simulate(plan).violations
    assert len(broken) == 1
    assert broken[0].startswith("exactly once: ")
