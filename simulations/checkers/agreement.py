"""
Convergence (P1): hosts with the same entries have the same state hash.

At rest, after the faults are healed, all hosts must be equal. Entries are then read from the disks,
because the frontier roots are under test too. During the run a sample of steps is checked: any host
that had the same frontier and the same parked entries must have had the same state hash.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, ClassVar, Final

from attrs import define, field

from capability.ids import NodeKey
from mesh.core.bounded import drop_oldest
from simulations.checkers.checker import Checker
from simulations.pruned_history import generation_of

if TYPE_CHECKING:
    from mesh.core.effects import Effect
    from mesh.core.inputs import Input
    from simulations.host import Host

#: A host is sampled when its entry count is a multiple of this. Equal frontiers have equal counts,
#: so most samples can be compared.
ENTRIES_ONE_IN: Final = 31
#: One in this many steps is also sampled, since a hash costs as much as ten steps. It is prime, so
#: that no periodic schedule skips a host.
SAMPLE_ONE_IN: Final = 509
#: Remembered states; the oldest is evicted first.
STATES_MAX: Final = 4_096

#: Both frontier roots, the ids of the parked entries, and the generation of the pruning.
type EntrySet = tuple[bytes, bytes, tuple[bytes, ...], int]


@define(eq=False)
class Agreement(Checker):
    """Checks that hosts with the same entries have the same state hash."""

    NAME: ClassVar[str] = "agreement"

    _steps: int = 0
    #: Each host's entry count when it was last checked.
    _counts: dict[int, int] = field(factory=dict)
    _states: dict[EntrySet, tuple[bytes, str]] = field(factory=dict)

    def stepped(self, host: Host, inputs: Sequence[Input], effects: Sequence[Effect]) -> None:
        self._steps += 1
        count = host.running.replica.table.last
        if count % ENTRIES_ONE_IN == 0 and self._counts.get(host.number) != count:
            self._counts[host.number] = count
        elif self._steps % SAMPLE_ONE_IN:
            return
        if host.is_honest:
            self._compare(host)

    def _compare(self, host: Host) -> None:
        replica = host.running.replica
        ids = replica.table.ids
        parked = tuple(sorted(ids[n] for n in replica.table.parked))
        entry_set = (*replica.port.roots(), parked, generation_of(host))
        state = replica.state_hash()
        known = self._states.get(entry_set)
        if known is not None:
            same = known[0] == state
            self.require(
                host, f"has the same log entries as {known[1]}, but a different state", that=same
            )
            return
        self._states[entry_set] = (state, host.name)
        drop_oldest(self._states, STATES_MAX)

    def quiesced(self) -> None:
        hosts = self.world.honest
        excluded = {host.signer.public for host in self.world.hosts if not host.is_honest}
        # A key admitted by an attacker's now invalid grant is not a member. Some hosts stored its
        # entries while it was one, but none needs them.
        attackers = [host.attacker for host in self.world.hosts if host.attacker is not None]
        excluded |= {key for attacker in attackers for key in attacker.accomplices}
        # Not every branch of a forked lane is required; the state hash covers the valid part.
        excluded |= {author for author, _ in hosts[0].running.replica.forked()}
        first = hosts[0]
        logs = _honest_logs(first, excluded)
        roots = first.running.replica.port.roots()
        # Hosts may park different entries: a non-member's future entries are parked only where the
        # clock was once ahead. Hosts with the same parked entries must have the same state.
        states = {_parked(first): (first.running.replica.state_hash(), first.name)}
        for host in hosts[1:]:
            replica = host.running.replica
            same = _honest_logs(host, excluded) == logs
            self.require(host, f"stores different log entries than {first.name}", that=same)
            same = replica.port.roots() == roots
            self.require(host, f"reports different log hashes than {first.name}", that=same)
            state_hash = replica.state_hash()
            state, name = states.setdefault(_parked(host), (state_hash, host.name))
            if name != host.name:
                self.require(
                    host,
                    f"has the same log entries as {name}, but a different state",
                    that=state_hash == state,
                )


def _parked(host: Host) -> frozenset[bytes]:
    table = host.running.replica.table
    return frozenset(table.ids[n] for n in table.parked)


def _honest_logs(host: Host, excluded: set[NodeKey]) -> set[bytes]:
    """Return the ids of the entries on a host's disk, except those by *excluded* authors."""
    return {
        stored.entry.id
        for stored in host.disk.store.entries()
        if stored.entry.header.author not in excluded
    }
