"""
A replica's fields equal the join of its operations' deltas, in any order, duplication and grouping.

The replicas are real: they verify, store and apply signed entries. The comparison covers the values
that readers see and the dots behind them.
"""

from collections import defaultdict
from functools import reduce
from random import Random

import pytest
from attrs import evolve
from hypothesis import given
from hypothesis import strategies as st

from capability.entry import LANE_DATA
from capability.ids import root_worknode
from capability.ops import NS_COMMENT, NS_PLAIN
from crdt import Dot, encode
from crdt.cells import COUNTER, LOG, MULTI, REGISTER, SET, dot_entry, dot_index
from crdt.encoded import decoded
from crdt.hlc import pack
from mesh.core.writes import AddToSet, Append, Increment, RemoveFromSet, SetMulti, SetRegister
from mesh.worknode.lookup import reading
from tests.mesh.replica.checks import observer
from tests.mesh.replica.raw_writer import (
    add,
    append,
    create,
    inc,
    multi,
    put,
    raw_writer,
    rem,
    root_writer,
)
from tests.mesh.replica.world import TODAY_MS, new_mesh, node_of
from tests.mesh.worknode.deltas import Fields, entry_deltas

# True and 1 are equal in Python but are different values to a replica.
VALUES = (None, 1, True, "a")
START = pack(TODAY_MS, 100)
seeds = st.integers(0, 2**32)


class Cluster:
    """A mesh with three authors and two tasks."""

    def __init__(self):
        self.mesh = new_mesh()
        self.root = root_writer(self.mesh)
        self.authors = [raw_writer(self.mesh, name) for name in "abc"]
        creates = [create(root_worknode(self.mesh.id), shared=key) for key in (b"x", b"y")]
        self.tasks = [op.node for op in creates]
        self.setup = [*map(self.root.grant, self.authors), self.root.data(*creates)]

    def observer(self):
        node = observer(self.mesh)
        node.receive(self.setup)
        return node

    def pick_field(self, random):
        """Pick mostly the same field, so that operations conflict."""
        first, second = self.tasks
        others = [(second, NS_PLAIN, "f"), (first, NS_COMMENT, "f"), (first, NS_PLAIN, "g")]
        return (first, NS_PLAIN, "f") if random.random() < 0.8 else random.choice(others)

    def check(self, node, state):
        assert dict(replica_contents(node.replica, self.tasks)) == dict(lattice_contents(state))


def deltas_of(entries):
    """Return the deltas of *entries*, which must list each author's log in order."""
    logs, deltas = defaultdict(list), []
    for entry in entries:
        if entry.header.lane == LANE_DATA:
            deltas += entry_deltas(entry, logs[entry.header.author]).values()
            logs[entry.header.author].append(entry.id)
    return deltas


def state_of(entries):
    return reduce(Fields.join, deltas_of(entries), Fields())


def lattice_contents(state):
    """Yield (field, (encoded value, metadata)) for each non-empty field."""
    for key, register in state.registers.cells.items():
        # The tie-breaker ends with the entry id and the operation index.
        winner = register.stamp - 1, register.replica[-34:]
        yield (*decoded(key), REGISTER), (encode(register.value), winner)
    for kind, fields in ((MULTI, state.multi_values), (SET, state.sets)):
        for key, lattice in fields.cells.items():
            if dots := set(lattice.store.dots()):
                yield (*decoded(key), kind), (encode(lattice.values()), dots)
    for key, counter in state.counters.cells.items():
        yield (*decoded(key), COUNTER), (encode(counter.value), len(counter.store.cells))
    for key, log in state.logs.cells.items():
        stamps = sorted(stamp for stamp, _ in log.appends.values())
        yield (*decoded(key), LOG), (encode(log.values()), stamps)


def replica_contents(replica, tasks):
    """Yield the same pairs as `lattice_contents`, using the replica's own readers."""
    for task in tasks:
        reader = reading.read_fields(replica, task)
        for ns, name, kind in reader.cell_keys():
            cell = reader.cells[ns, name, kind]
            if kind == REGISTER:
                value = reader.register(ns, name)
                metadata = cell.hlc, replica.store.dot_id(cell.dot)
            elif kind == COUNTER:
                value, metadata = reader.total(ns, name), cell.writes
            elif kind == LOG:
                stamps, _, value = zip(*reading.log(replica, task, ns, name), strict=True)
                metadata = list(stamps)
            else:
                value, ids = tuple(reader.members(ns, name, kind)), replica.table.ids
                metadata = {Dot(ids[dot_entry(at)], dot_index(at) + 1) for at in cell.dots}
            yield (task, ns, name, kind), (encode(value), metadata)


def scrambled(items, random):
    """Yield all *items*, some repeatedly, in shuffled batches of random size."""
    pending = [*items, *random.choices(items, k=len(items) // 2)]
    random.shuffle(pending)
    while pending:
        size = random.randint(1, 4)
        yield pending[:size]
        del pending[:size]


def arbitrary_entries(cluster, random):
    """
    Sign entries directly, to reach cases that the write path rarely or never produces.

    Timestamps tie or are zero or negative. Removals cite dots of other fields, dots that do not
    exist, and entries before the author's first.
    """
    entries = []
    for number in range(12):
        hlc = START + number
        refs = [entry.id for entry in random.sample(entries, min(3, number))]
        ops = []
        for index in range(random.randint(1, 6)):
            task, ns, name = cluster.pick_field(random)
            dots = [
                (ref, at) for ref in range(-2, len(refs) + 1) for at in range(6 if ref else index)
            ]
            kills, value = random.sample(dots, random.randrange(6)), random.choice(VALUES)
            choices = [
                put(task, name, value),
                multi(task, name, value, kills),
                add(task, name, value, kills),
                rem(task, name, kills),
                inc(task, name, random.randint(-3, 3)),
                append(task, name, value),
            ]
            op = random.choice(choices)
            (stamp,) = random.choices((START, hlc, 0, -1), weights=(12, 2, 2, 1))
            ops.append(evolve(op, age=hlc - stamp, payload=evolve(op.payload, ns=ns)))
        entries.append(random.choice(cluster.authors).data(*ops, refs=refs, hlc=hlc))
    return entries


def random_write(cluster, random):
    kind = random.choice((SetRegister, SetMulti, AddToSet, RemoveFromSet, Increment, Append))
    value = random.randint(-3, 3) if kind is Increment else random.choice(VALUES)
    return kind(*cluster.pick_field(random), value)


def mutate(state, write, stamp):
    """Perform *write* with the lattice's own mutator, bypassing operations and entries."""
    replica_id = b"local"
    name, mutator = {
        SetRegister: (
            "registers",
            lambda s: s.write(replica=replica_id, stamp=stamp, value=write.value),
        ),
        SetMulti: ("multi_values", lambda s: s.write(replica=replica_id, value=write.value)),
        AddToSet: ("sets", lambda s: s.add(replica=replica_id, value=write.value)),
        RemoveFromSet: ("sets", lambda s: s.remove(value=write.value)),
        Increment: ("counters", lambda s: s.increment(replica=replica_id, amount=write.amount)),
        Append: ("logs", lambda s: s.append(replica=replica_id, stamp=stamp, value=write.value)),
    }[type(write)]
    delta = getattr(state, name).apply((write.node, write.ns, write.name), mutator)
    return state.join(Fields(**{name: delta}))


def values_of(state):
    return {field: value for field, (value, _) in lattice_contents(state)}


@pytest.mark.full
@given(seeds)
def test_replica_equals_the_join_after_every_batch(seed):
    cluster, random = Cluster(), Random(seed)
    entries, hashes = arbitrary_entries(cluster, random), set()
    for node in (cluster.observer(), cluster.observer()):
        for batch in scrambled(entries, random):
            node.receive(batch)
            cluster.check(node, state_of(node.log()))
        cluster.check(node, state_of(entries))
        hashes.add(node.replica.state_hash())
    assert len(hashes) == 1


@pytest.mark.full
@given(seeds)
def test_join_ignores_order_duplication_and_grouping(seed):
    random = Random(seed)
    entries = arbitrary_entries(Cluster(), random)
    groups = deltas_of(entries)
    for _ in range(3):
        groups = [reduce(Fields.join, batch) for batch in scrambled(groups, random)]
    assert reduce(Fields.join, groups, Fields()) == state_of(entries)


@pytest.mark.full
@given(seeds)
def test_snapshots_restarts_and_rebuilds_apply_nothing_twice(seed):
    cluster, random = Cluster(), Random(seed)
    entries, node = arbitrary_entries(cluster, random), cluster.observer()
    for batch in scrambled(entries, random):
        node.receive(batch)
        if random.random() < 0.4:
            node.run(node.replica.snapshot(least=1))
        if random.random() < 0.4:
            node.reload()
        if random.random() < 0.2:
            node.replica.entry_store.fold.fold_again(cluster.tasks)
        cluster.check(node, state_of(node.log()))
    node.receive(entries)
    cluster.check(node, state_of(entries))


@pytest.mark.full
@given(seeds)
def test_concurrent_local_writes_match_the_lattice_mutators(seed):
    cluster, random = Cluster(), Random(seed)
    nodes = [node_of(cluster.mesh, author.signer, cluster.setup) for author in cluster.authors]
    for _ in range(10):
        node, peer = random.sample(nodes, 2)
        node.receive([entry for entry in peer.log() if random.random() < 0.6])
        node.tick(random.randrange(2))
        writes = [random_write(cluster, random) for _ in range(random.randint(1, 4))]
        expected = state_of(node.log())
        for stamp, write in enumerate(writes, start=2 * START):
            expected = mutate(expected, write, stamp)
        node.write(*writes)
        state = state_of(node.log())
        assert values_of(state) == values_of(expected)
        cluster.check(node, state)

    merged = reduce(Fields.join, (state_of(node.log()) for node in nodes))
    entries = [entry for node in nodes for entry in node.log()]
    for node in nodes:
        for batch in scrambled(entries, random):
            node.receive(batch)
        cluster.check(node, merged)


@pytest.mark.parametrize("revocation_first", [False, True])
def test_revocation_leaves_the_join_of_the_remaining_deltas(revocation_first):
    cluster = Cluster()
    author, task, node = cluster.authors[0], cluster.tasks[0], cluster.observer()
    valid = author.data(inc(task, "f", 1), add(task, "f", "a"), hlc=START)
    revocation = cluster.root.cut(author.leaf, [author])
    revoked = author.data(inc(task, "f", 10), rem(task, "f", [(-1, 1)]))
    if not revocation_first:
        node.receive([valid, revoked])
        cluster.check(node, state_of([valid, revoked]))
    node.receive([revocation, valid, revoked])
    cluster.check(node, state_of([valid]))
    assert reading.members(node.replica, task, NS_PLAIN, "f", SET) == ["a"]
