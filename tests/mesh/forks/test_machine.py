"""Property tests of arbitrary forks, delivered to replicas in any order.

`test_model` tries every order of a few fixed entries. Here the entries are generated too: each
extends any earlier entry of its log, under any grant, and reaches any hosts, early or late.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from itertools import pairwise

import hypothesis
import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import (
    RuleBasedStateMachine,
    initialize,
    invariant,
    rule,
    run_state_machine_as_test,
)

from capability import permissions
from capability.entry import LANE_AUTHORITY, LANE_DATA, Entry
from capability.ids import root_worknode
from tests.mesh.forks.network import (
    HOSTS,
    ForkNetwork,
    by_seed,
    first,
    founded,
    members,
    small_buffers,
)
from tests.mesh.replica.raw_writer import RawWriter, create, put, raw_writer, root_writer
from tests.tiers import Campaign

#: The initial members, and the guests that depend on their grants.
MEMBERS, GUESTS = ("mal", "dan"), ("gus", "hal")
AUTHORS = (*MEMBERS, *GUESTS)
#: The number of invalid entries that ends a log; small, so that logs do end.
DEAD_MAX = 3

numbers = st.integers(0, 1_000)
#: How far before its last entry an author continues; any value but 0 forks the log.
backs = st.sampled_from((0, 0, 0, 1, 1, 2, 3, 9))
to_hosts = st.integers(1, 7)


class Forks(RuleBasedStateMachine):
    """Three hosts in a line and five other authors; half the runs use small buffers."""

    @initialize(is_small=st.booleans())
    def set_up(self, is_small: bool) -> None:
        self.small = ExitStack()
        if is_small:
            self.small.enter_context(small_buffers())
        mesh = founded(dead_max=DEAD_MAX)
        base = members(mesh)
        root = root_writer(mesh)
        self.writers = {name: raw_writer(mesh, name) for name in AUTHORS}
        base += [root.grant(self.writers[name]) for name in MEMBERS]
        creation = create(root_worknode(mesh.id), shared=b"all")
        base.append(root.data(creation, put(creation.node, "a", "trunk")))
        self.writers["root"] = root
        #: The entries of each log; a new one may continue any of them.
        self.logs: dict[tuple[str, int], list[Entry]] = {}
        self.leaves: dict[str, list[bytes]] = {name: [] for name in AUTHORS}
        self.leaves["root"] = [b""]
        for name in MEMBERS:
            self.leaves[name].append(self.writers[name].leaf)
        self.nodes = [creation.node]
        self.start = {name: dict(writer.tips) for name, writer in self.writers.items()}
        self.late: list[Entry] = []
        self.network = ForkNetwork(mesh, base, HOSTS)
        self.count = 0

    # -- writing

    def writer_after(self, name: str, lane: int, after: int, leaf: int) -> RawWriter:
        """Return a writer positioned after one of the author's entries; unless the last, a fork."""
        writer = self.writers[name].twin()
        writer.tips = dict(self.start[name])
        entries = self.logs.get((name, lane), [])
        if after < len(entries):
            last = entries[-1 - after]
            writer.tips[lane] = (last.header.seq, last.id, last.header.hlc)
        leaves = self.leaves[name]
        writer.leaf = leaves[leaf % len(leaves)] if leaves else bytes([leaf % 3 + 1]) * 32
        return writer

    def signed(self, name: str, entry: Entry, hosts: int) -> None:
        entries = self.logs.setdefault((name, entry.header.lane), [])
        if entry in entries:
            return
        entries.append(entry)
        self.late.append(entry)
        self.inject(hosts, [entry])

    def inject(self, hosts: int, entries: Sequence[Entry]) -> None:
        for at, name in enumerate(HOSTS):
            if hosts >> at & 1:
                self.network.inject(name, entries)

    @rule(name=st.sampled_from(AUTHORS), after=backs, leaf=numbers, node=numbers, hosts=to_hosts)
    def write(self, name: str, after: int, leaf: int, node: int, hosts: int) -> None:
        """Set a field, and every third time create a Worknode that others write below."""
        writer = self.writer_after(name, LANE_DATA, after, leaf)
        self.count += 1
        parent = self.nodes[node % len(self.nodes)]
        ops = [put(parent, "a", self.count)]
        if self.count % 3 == 0:
            creation = create(parent, own=(writer.author, self.count))
            self.nodes.append(creation.node)
            ops = [creation, put(creation.node, "b", self.count)]
        self.signed(name, writer.data(*ops), hosts)

    @rule(
        name=st.sampled_from(AUTHORS),
        to=st.sampled_from(AUTHORS),
        after=backs,
        leaf=numbers,
        hosts=to_hosts,
    )
    def grant(self, name: str, to: str, after: int, leaf: int, hosts: int) -> None:
        writer = self.writer_after(name, LANE_AUTHORITY, after, leaf)
        entry = writer.grant(self.writers[to].author, perms=permissions.MEMBER)
        self.leaves[to].append(entry.id)
        self.signed(name, entry, hosts)

    @rule(
        name=st.sampled_from(("root", "root", *AUTHORS)),
        lane=st.tuples(st.sampled_from(AUTHORS), st.sampled_from((LANE_AUTHORITY, LANE_DATA))),
        ats=st.tuples(backs, backs),
        leaf=numbers,
        hosts=to_hosts,
    )
    def pin(
        self, name: str, lane: tuple[str, int], ats: tuple[int, int], leaf: int, hosts: int
    ) -> None:
        tip, after = ats
        entries = self.logs.get(lane, [])
        if not entries:
            return
        # A root that forks invalidates the mesh, so it always continues from its last entry.
        writer = self.writer_after(name, LANE_AUTHORITY, 0 if name == "root" else after, leaf)
        self.signed(name, writer.pin(entries[-1 - tip % len(entries)]), hosts)

    # -- delivery

    @rule(host=st.integers(0, 2), order=numbers, count=st.integers(1, 6))
    def show(self, host: int, order: int, count: int) -> None:
        """Deliver entries again in some order, including to a host that never had them."""
        pool = self.late[-2 * count :]
        pool.sort(key=lambda entry: hash_of(entry, order))
        self.inject(1 << host, pool[:count])

    @rule(host=st.integers(0, 2), pick=numbers, offset=numbers)
    def prove(self, host: int, pick: int, offset: int) -> None:
        """Deliver a fork proof without its entries."""
        pairs = list(self.forks())
        if pairs:
            first_half, second = pairs[(pick + offset) % len(pairs)]
            self.network.inject(HOSTS[host], [(first_half.signed_header, second.signed_header)])

    def forks(self) -> Iterator[tuple[Entry, Entry]]:
        for entries in self.logs.values():
            by_prev: dict[bytes, list[Entry]] = {}
            for entry in entries:
                by_prev.setdefault(entry.header.prev, []).append(entry)
            for twins in by_prev.values():
                yield from pairwise(twins)

    @rule(host=st.integers(0, 2), with_snapshot=st.booleans())
    def restart(self, host: int, with_snapshot: bool) -> None:
        self.network.restart(HOSTS[host], with_snapshot=with_snapshot)

    @rule(steps=st.integers(1, 12), schedule=numbers)
    def exchange_a_little(self, steps: int, schedule: int) -> None:
        """Deliver some messages, and leave the rest in transit."""
        self.network.connect()
        self.network.step(by_seed(schedule), steps)

    @rule(schedule=numbers)
    def exchange(self, schedule: int) -> None:
        self.network.exchange(by_seed(schedule))

    @invariant()
    def all_match_the_oracle(self) -> None:
        """Check that validity always follows from the stored entries, even mid-exchange."""
        self.network.check_against_oracle()

    def teardown(self) -> None:
        with self.small:
            self.network.exchange(first)
            self.network.check_against_oracle()


def hash_of(entry: Entry, order: int) -> bytes:
    """Return a sort key that puts entries in one of many orders."""
    return bytes(byte ^ (order * 37 & 255) for byte in entry.id[order % 7 :])


@pytest.mark.full
def test_replicas_converge_for_any_entries_and_order() -> None:
    run_state_machine_as_test(
        Forks, settings=settings(max_examples=40, stateful_step_count=25, deadline=None)
    )


@pytest.mark.slow
def test_replicas_converge_in_long_runs(campaign: Campaign) -> None:
    for number in campaign():
        run_state_machine_as_test(
            hypothesis.seed(number)(lambda: Forks()),  # noqa: PLW0108 - the class must stay unseeded
            settings=settings(max_examples=20, stateful_step_count=60, deadline=None),
        )
