"""A slow peer cannot monopolize the fetching of logs that other peers can also serve."""

from __future__ import annotations

from collections.abc import Sequence

from capability.frontier import FrontierRow
from mesh.core.effects import Effect, Log, Send
from mesh.core.inputs import Now
from mesh.engine.wire import decode_message, encode_message
from mesh.gossip.limits import IN_FLIGHT_MS_MAX
from mesh.gossip.messages import Entries, Get, Rows
from mesh.gossip.reconcile import Reconcile
from tests.mesh.gossip.world import SIZE_MAX, FakeReplica, chain, name

ROOT = b"r" * 32
VICTIM = name("victim")
#: Sorts before the victim's key, so that the attacker's log is first in each request window.
ATTACKER = name("liar")
LATE_MS = IN_FLIGHT_MS_MAX - 1


class Requester:
    """A node that lacks the victim's log, linked to peers that all advertise it."""

    def __init__(self, *links: int) -> None:
        self.replica = FakeReplica()
        self.machine = Reconcile(name("a"), self.replica, encode_message)
        self.attacker_entries = chain(ATTACKER, 100)
        #: The outstanding request on each link.
        self.windows: dict[int, Get] = {}
        self.warnings: list[Log] = []
        self.now = Now(0, 0)
        for link in links:
            self.machine.link_ready(link, name(f"peer {link}"), ROOT, ROOT, self.now)
            promised = tuple(FrontierRow(author, 1, 50, ROOT, b"") for author in (ATTACKER, VICTIM))
            self.observe(
                self.machine.handle(link, Rows(1, b"", 0, True, promised), self.now).effects
            )

    def observe(self, effects: Sequence[Effect]) -> None:
        for effect in effects:
            if isinstance(effect, Log):
                self.warnings.append(effect)
            if isinstance(effect, Send):
                message = decode_message(effect.data, size_max=SIZE_MAX)
                if isinstance(message, Get):
                    self.windows[effect.link] = message

    def answer_late(self, link: int) -> None:
        """Answer just in time with one entry of an unimportant log, and claim there is more."""
        at_ms = self.now.mono_ms + LATE_MS
        while (due_ms := self.machine.deadline) is not None and due_ms <= at_ms:
            self.now = Now(max(due_ms, self.now.mono_ms), 0)
            self.observe(self.machine.tick(self.now))
        self.now = Now(at_ms, 0)
        entry = self.attacker_entries[self.replica.row(ATTACKER, 1).seq]
        assert self.replica.take(entry) == "held"
        answer = Entries(self.windows.pop(link).request, (entry.encode(),), done=False)
        self.machine.handle(link, answer, self.now)
        position = (ATTACKER, 1, entry.header.seq)
        self.observe(self.machine.entries_done(link, answer, [position], [], self.now))

    def asked_for_victim(self) -> list[int]:
        """Return the links on which the victim's log is being requested."""
        return [
            link
            for link, get in self.windows.items()
            if any(item.author == VICTIM for item in get.ranges)
        ]


def test_slow_peer_does_not_monopolize_lane_repair() -> None:
    asker = Requester(1, 2)
    assert asker.asked_for_victim() == [1]
    asker.answer_late(1)
    assert asker.asked_for_victim() == [1], "it goes on while it has its turn"
    asker.answer_late(1)
    assert asker.asked_for_victim() == [2]


def test_two_slow_peers_cannot_alternate_to_monopolize_lane_repair() -> None:
    asker = Requester(1, 2, 3)
    asked_links = []
    for _ in range(6):
        (link,) = asker.asked_for_victim()
        asked_links.append(link)
        asker.answer_late(link)
    assert asked_links == [1, 1, 2, 2, 3, 3]
    assert not asker.warnings, "who waited for its turn has failed nobody"
