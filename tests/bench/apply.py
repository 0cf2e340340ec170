"""
The rate at which a node applies a peer's updates, from bytes to disk, with every check.

Each update sets the status of one of 1,000 tasks, and an entry has 1, 10 or 100 updates. The time
includes decoding, hashing, verifying the signature and the permissions, applying, emitting events
and committing (`synchronous=FULL`), with a node's garbage collector settings. Expected: O(updates)
+ O(signatures).
"""

from __future__ import annotations

import gc
from functools import partial

from cli.daemon.main import COLLECT_AFTER
from crdt.cells import REGISTER, RegisterCell
from tests.bench.corpus import KEYS, UPDATES, Writer, disk, state_of, tasks, updates
from tests.bench.measure import RUNS, Curve, Results, Row, Timing, best, timed

GROUPS = (1, 10, 100)


def entries_of(group: int, count: int, keys: int) -> tuple[Writer, list[bytes], list[bytes]]:
    """Return an author, the entries that create its tasks, and *count* signed updates of them."""
    writer = Writer.make()
    creates, nodes = tasks(writer, keys)
    first = writer.entries(creates, 100)
    return writer, first, writer.entries(updates(nodes, count), group)


def apply_once(writer: Writer, first: list[bytes], entries: list[bytes]) -> Timing:
    """Time how long a new replica takes to apply *entries*, after it has applied *first*."""
    with disk(writer.mesh) as home:
        home.receive(first)
        return timed(partial(home.receive, entries))


def check(count: int = 1_000) -> None:
    """Check that the measured code really applies the updates: the last write wins."""
    writer, first, entries = entries_of(100, count, KEYS)
    node = tasks(writer, KEYS)[1][(count - 1) % KEYS]
    with disk(writer.mesh) as home:
        home.receive(first + entries)
        cell = home.replica.store.cell(node, (0, "status", REGISTER))
        assert isinstance(cell, RegisterCell) and cell.value == state_of(count - 1)


def run_benchmark() -> Results:
    """Measure the rate and the bytes per update for each group size, and how the time grows."""
    check()
    gc.set_threshold(*COLLECT_AFTER)
    rows = []
    for group in GROUPS:
        # Use fewer updates, because signing each separately is slow.
        count = UPDATES if group > 1 else UPDATES // 5
        writer, first, entries = entries_of(group, count, KEYS)
        taken = best(partial(apply_once, writer, first, entries), runs=RUNS if group > 1 else 3)
        size = f"{count:,} updates, {KEYS:,} keys"
        target = "≥ 344,000" if group == 100 else ""
        who = f"mesh, signed per {group}"
        rows.append(Row("remote updates applied", who, size, count / taken.wall_s, "/s", target))
        rows.append(Row("… per second of CPU time", who, size, count / taken.cpu_s, "/s"))
        wire = sum(map(len, entries)) / count
        rows.append(Row("bytes of an update on the wire", who, size, wire, "B"))
    points = []
    for count in (1_000, 10_000, 100_000):
        made = entries_of(100, count, KEYS)
        points.append((count, best(partial(apply_once, *made), runs=3).wall_s))
    return Results(tuple(rows), (Curve("apply updates, signed per 100", tuple(points), "O(n)"),))
