"""
The cost of many Worknodes: memory, start-up, listing, showing one, and an idle sync.

Each has the ten fields of a typical task. They arrive as a peer's entries, ten Worknodes in each.
Start-up is from a snapshot, and memory is the growth of a fresh process. Expected: O(Worknodes) for
start-up and listing, O(1) for showing one and for comparing roots.
"""

from __future__ import annotations

import gc
import json
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from capability.entry import decode_entry
from capability.keys import SeedSigner
from mesh.core.inputs import Now
from mesh.core.records import PutEntry, PutMeta
from mesh.replica.replica import Replica
from mesh.storage import SqliteStore
from mesh.worknode.items.view import LazyView, Views, walk
from tests.bench.corpus import Disk, Writer, filled, tasks
from tests.bench.measure import Curve, Results, Row, best, rss_bytes, timed
from tests.mesh.replica.world import TODAY_MS, seed

SIZES = (1_000, 10_000, 100_000)
PER_ENTRY = 10


def _entries(writer: Writer, count: int) -> Iterator[bytes]:
    yield writer.mesh.genesis.encode()
    yield from (grant.encode() for grant in writer.mesh.grants)
    creates, nodes = tasks(writer, count)
    for at in range(0, count, PER_ENTRY):
        listed = []
        for i in range(at, at + PER_ENTRY):
            listed += [creates[i], *filled(nodes[i], i)]
        yield writer.author.data(*listed).encode()


def _grown(before: int) -> int:
    gc.collect()
    return rss_bytes() - before


def fill(folder: Path) -> dict[str, float]:
    """Apply the entries in a file, in this fresh process, and save a snapshot."""
    now = Now(0, TODAY_MS + 1000)
    signer = SeedSigner(seed("bench reader"))
    with (folder / "entries").open("rb") as file, SqliteStore(folder / "mesh.db") as store:
        genesis = decode_entry(_next(file))
        store.commit([PutMeta("mesh_id", genesis.id), PutEntry(1, genesis, (), own=False)])
        home = Disk(store, signer, Replica.load(store, signer=signer, now=now), now)
        home.receive([_next(file)])
        before = rss_bytes()

        def receive() -> None:
            while window := [entry for _ in range(50) if (entry := _next(file))]:
                home.receive(window)

        taken = timed(receive).wall_s
        grown = _grown(before)
        home.run(home.replica.snapshot(least=1))
        (folder / "state").write_bytes(home.replica.state_hash())
    return {"take": taken, "live": grown}


def start(folder: Path) -> dict[str, float]:
    """Start from that snapshot in another fresh process, and time the reads."""
    now = Now(0, TODAY_MS + 2000)
    signer = SeedSigner(seed("bench reader"))
    with SqliteStore(folder / "mesh.db") as store:
        found: list[Replica] = []
        before = rss_bytes()
        taken = timed(lambda: found.append(Replica.load(store, signer=signer, now=now))).wall_s
        grown = _grown(before)
        (replica,) = found
        assert replica.state_hash() == (folder / "state").read_bytes()
        node = next(n for n in replica.store.worknodes if replica.store.exists(n))
        show = best(lambda: timed(lambda: Views(replica).view(node))).wall_s
        views, every = Views(replica), walk(replica.store, replica.store.root)
        listed = timed(lambda: [views.view(node) for _, node in every]).wall_s
        # The order of siblings is cached by now.
        order = best(lambda: timed(lambda: list(walk(replica.store, replica.store.root)))).wall_s
        nodes = [node for _, node in walk(replica.store, replica.store.root)]
        where = timed(lambda: [LazyView(views, n)["status"] == "claimed" for n in nodes]).wall_s
        sync = best(lambda: timed(replica.port.roots)).wall_s
    return {
        "start": taken,
        "held": grown,
        "show": show,
        "list": listed,
        "where": where,
        "order": order,
        "sync": sync,
    }


def _next(file: Any) -> bytes:
    size = int.from_bytes(file.read(4), "big")
    data: bytes = file.read(size)
    return data


def _child(step: str, folder: Path) -> dict[str, float]:
    command = [sys.executable, "-m", "tests.bench.large_tree", step, str(folder)]
    done = subprocess.run(command, check=True, capture_output=True, text=True)
    found: dict[str, float] = json.loads(done.stdout)
    return found


def _measured(count: int) -> dict[str, float]:
    with tempfile.TemporaryDirectory(prefix="bench-") as name:
        folder = Path(name)
        with (folder / "entries").open("wb") as file:
            for entry in _entries(Writer.make(), count):
                file.write(len(entry).to_bytes(4, "big") + entry)
        found = _child("fill", folder)
        starts = [_child("start", folder) for _ in range(3)]
        for what in starts[0]:
            found[what] = min(one[what] for one in starts)
    return found


CURVES = (
    ("take", "apply Worknodes of ten fields", "O(n)"),
    ("start", "start-up from the snapshot", "O(n)"),
    ("list", "list all Worknodes whole", "O(n)"),
    ("where", "look at the status of each", "O(n)"),
    ("order", "put all Worknodes in order, again", "O(n)"),
    ("show", "show one Worknode", "O(1)"),
    ("sync", "compare roots, nothing to do", "O(1)"),
)


def run_benchmark() -> Results:
    """Report figures for the largest size, and curves for all sizes."""
    found = {count: _measured(count) for count in SIZES}
    count, most = SIZES[-1], found[SIZES[-1]]
    size = f"{count:,} Worknodes of ten fields"
    each, restarted = most["live"] / count / 1024, most["held"] / count / 1024
    rows = (
        Row("memory of a Worknode, as received", "mesh", size, each, "KiB", "≤ 2.5"),
        Row("memory of a Worknode, after a restart", "mesh", size, restarted, "KiB", "≤ 2.5"),
        Row("start-up from the snapshot", "mesh", size, most["start"], "s", "≤ 3 s"),
        Row("apply all of them", "mesh", size, most["take"], "s"),
        Row("list all, whole", "mesh", size, most["list"], "s"),
        Row("put all in order, again", "mesh", size, most["order"] * 1e3, "ms"),
        Row("show one", "mesh", size, most["show"] * 1e3, "ms"),
        Row("compare with nothing to do", "mesh", size, most["sync"] * 1e6, "µs"),
    )
    curves = tuple(
        Curve(what, tuple((n, found[n][name]) for n in SIZES), bound)
        for name, what, bound in CURVES
    )
    return Results(rows, curves)


if __name__ == "__main__":
    print(json.dumps({"fill": fill, "start": start}[sys.argv[1]](Path(sys.argv[2]))))
