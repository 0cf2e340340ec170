"""
A Byzantine node (`Attacker`): a real member's data and key, run by malicious software.

A host is compromised through a restart. A real engine still runs underneath, so peers accept the
host and send it messages. The attacker sends its own messages in addition to or instead of the
engine's, and can sign only with its own key. It takes over only after every honest host has stored
all the host's acknowledged writes, none with a future timestamp, and accepts no client writes
afterwards. The checkers therefore know which of its writes may be visible.

`simulations.attacks` defines the attacks, and a `Strike` starts and ends them.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Callable, Sequence
from random import Random
from typing import TYPE_CHECKING, Final

from attrs import define, field

from capability.bodies import MEMBER
from capability.entry import Entry
from capability.ids import NodeKey, WorknodeId
from crdt.hlc import COUNTER_BITS, milliseconds
from mesh.core.inputs import Received, Seal
from mesh.core.limits import SKEW_MS_MAX
from mesh.engine.wire import encode_message
from mesh.gossip.messages import Message
from simulations.clock import WALL_MS_START
from simulations.host import RESTART_US
from simulations.overlay import are_connected
from simulations.watch import Watcher

if TYPE_CHECKING:
    from mesh.core.effects import Effect
    from mesh.core.inputs import Input
    from simulations.host import Host
    from simulations.pipe import End
    from simulations.world import World

#: Received messages kept for replay.
RECEIVED_MAX: Final = 256
#: At most one in this many hosts is Byzantine. The protocol does not need this limit, but a run
#: with few honest hosts compares little.
HOSTS_PER_ATTACKER: Final = 3
#: The minimum number of honest hosts: a comparison needs two.
HONEST_MIN: Final = 2

#: A filter on the engine's outgoing messages: (link, message) -> message or None.
MessageFilter = Callable[[int, bytes], bytes | None]


@define(eq=False)
class Attacker(Watcher):
    """The Byzantine attacker that takes over one host for the rest of a run."""

    world: World
    host: Host
    random: Random
    is_compromised: bool = False
    #: The active kinds of attack, with the number of strikes that request each.
    kinds: Counter[str] = field(factory=Counter)
    filters: dict[str, MessageFilter] = field(factory=dict)
    #: Received (link, message) pairs, oldest first.
    received: deque[tuple[int, bytes]] = field(factory=lambda: deque(maxlen=RECEIVED_MAX))
    #: The two branches of each of its forked lanes.
    branches: dict[str, tuple[list[Entry], list[Entry]]] = field(factory=dict)
    #: Entries with invalid signatures, which no host may ever store.
    forged: dict[bytes, None] = field(factory=dict)
    #: Keys that it admitted with grants that must be invalid.
    accomplices: dict[NodeKey, None] = field(factory=dict)
    #: Items created by entries that must be invalid.
    created: dict[WorknodeId, None] = field(factory=dict)
    #: The number of messages that it injected.
    injected: int = 0

    # -- life cycle -----------------------------------------------------------------------------

    def compromise(self) -> bool:
        """
        Let the attacker take over its host, and return whether it now controls it.

        The takeover is postponed until all honest hosts store the host's earlier writes, its clock
        is not ahead, and the other honest hosts are connected without it.
        """
        host = self.host
        if self.is_compromised or not host.is_up or host.is_paused:
            return self.is_compromised
        if host.disk.store.pending() or not _is_replicated(self.world, host) or _is_ahead(host):
            host.put(Seal(host.next_request()))
            return False
        others = [other for other in self.world.honest if other is not host and not other.is_gone]
        if not are_connected(others):
            # Another chosen host, not yet compromised, would be linked only to Byzantine hosts.
            return False
        self.is_compromised = True
        host.is_honest = False
        host.die()
        self.world.watch.add(self)
        self.world.after(RESTART_US, host.restart, host.incarnation)
        return True

    def start_attack(self, kind: str) -> None:
        """Mark an attack of this *kind* as active; overlapping attacks are counted."""
        self.kinds[kind] += 1

    def end_attack(self, kind: str) -> None:
        """End a scheduled attack of this *kind*; after the last, run honest software again."""
        if self.kinds[kind] <= 0:
            return
        self.kinds[kind] -= 1
        if not self.kinds[kind]:
            self.filters.pop(kind, None)
        if not self.kinds.total():
            self._restore_honest_engine()

    def stop(self) -> None:
        """End all of this attacker's attacks, when the simulation removes its faults."""
        if self.kinds.total():
            self.kinds.clear()
            self.filters.clear()
            self._restore_honest_engine()

    def _restore_honest_engine(self) -> None:
        host = self.host
        if not self.is_compromised:
            host.attacker = None
        elif host.is_up:
            host.die()
            self.world.after(RESTART_US, host.restart, host.incarnation)

    # -- messages -------------------------------------------------------------------------------

    def stepped(self, host: Host, inputs: Sequence[Input], effects: Sequence[Effect]) -> None:
        del effects
        if host is self.host:
            for item in inputs:
                if type(item) is Received:
                    self.received.append((item.link, item.data))

    def filter_message(self, link: int, data: bytes) -> bytes | None:
        """Apply active attacks to an outgoing message; return what to send, or None to drop."""
        outgoing: bytes | None = data
        for kind in sorted(self.filters):
            if outgoing is not None:
                outgoing = self.filters[kind](link, outgoing)
        return outgoing

    @property
    def ends(self) -> list[End]:
        """The compromised host's links that have completed the handshake, in order."""
        host = self.host
        if not self.is_compromised or not host.is_up or host.is_paused:
            return []
        links = host.running.links
        return [
            end
            for end in self.world.network.links(host)
            if end.link in links and links[end.link].hello is not None
        ]

    def inject(self, end: End, message: Message | bytes) -> None:
        """Inject a message."""
        data = message if isinstance(message, bytes) else encode_message(message)
        self.injected += 1
        self.world.network.send(self.host, end.link, data)

    # -- keys and logs --------------------------------------------------------------------------

    @property
    def membership_grant(self) -> bytes:
        """The id of the grant that admitted the attacker's node to the mesh."""
        granted = self.host.running.replica.entry_store.ledger.grants_to(self.host.signer.public)
        return next(leaf for leaf, grant in granted if grant.akind == MEMBER)

    @property
    def mesh_id(self) -> bytes:
        return self.host.running.replica.mesh_id

    def log(self, lane: int) -> list[Entry]:
        """Return the entries of one of the attacker's own lanes, from its disk."""
        own = self.host.signer.public
        entries = [stored.entry for stored in self.host.disk.store.entries()]
        return [e for e in entries if e.header.author == own and e.header.lane == lane]

    def stamp(self, after: Entry | None) -> int:
        """Return an HLC timestamp for the current time, but later than the entry *after*."""
        wall_ms = WALL_MS_START + self.world.now_us // 1000
        return max(wall_ms << COUNTER_BITS, after.header.hlc + 1 if after else 0)

    def victim(self) -> Host:
        """Choose an honest host."""
        return self.random.choice(self.world.honest)


def recruit(world: World, host: Host) -> Attacker | None:
    """
    Return an attacker for *host*, which takes over later.

    Returns None if the host must stay honest: it is the founder or is already excluded from the
    checks, or too few connected honest hosts would remain.
    """
    if host.attacker is not None:
        return host.attacker
    attackers = sum(host.attacker is not None for host in world.hosts)
    honest = [other for other in world.honest if other is not host and other.attacker is None]
    if (
        # The founder's key is the root of all authority.
        host.number == 0
        or not host.is_honest
        or len(honest) < HONEST_MIN
        or (attackers + 1) * HOSTS_PER_ATTACKER > max(len(world.hosts), HOSTS_PER_ATTACKER)
        or not are_connected(honest)
    ):
        return None
    host.attacker = Attacker(world, host, Random(world.random.getrandbits(64)))
    return host.attacker


def _is_replicated(world: World, host: Host) -> bool:
    """Whether every other honest host has stored all entries signed by *host*."""
    author = host.signer.public
    own = tuple(s.entry.id for s in host.disk.store.entries() if s.entry.header.author == author)
    return all(
        not other.disk.unreadable and len(other.disk.store.entries_by_id(own)) == len(own)
        for other in world.honest
        if other is not host and not other.is_gone
    )


def _is_ahead(host: Host) -> bool:
    """Whether the host's HLC is so far in the future that peers postpone applying its writes."""
    wall_ms = WALL_MS_START + host.world.now_us // 1000
    return milliseconds(host.running.replica.entry_store.clock.last) > wall_ms + SKEW_MS_MAX


__all__ = ["Attacker", "recruit"]
