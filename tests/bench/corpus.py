"""Inputs for benchmarks: a mesh, its authors, and their encoded entries."""

from __future__ import annotations

import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from attrs import define

from capability.ids import root_worknode
from capability.keys import SeedSigner
from capability.ops import Op
from crdt.codec import Value
from mesh.core.effects import Effect, Persist
from mesh.core.inputs import Now
from mesh.core.records import PutEntry, PutMeta
from mesh.replica.replica import Replica
from mesh.storage import SqliteStore
from tests.mesh.replica.raw_writer import RawWriter, create, put, raw_writer, root_writer
from tests.mesh.replica.world import TODAY_MS, Mesh, new_mesh, seed

#: The same workload as for the CRDT libraries: keys are tasks, and values are short words.
KEYS: Final = 1_000
UPDATES: Final = 100_000
STATES: Final = ("pending", "claimed", "in_progress", "review", "done")
#: Bytes of entries in one anti-entropy response.
WINDOW_BYTES: Final = 256 * 1024
#: The fields of a typical task.
FIELDS: Final = (
    "title",
    "status",
    "priority",
    "assignee",
    "estimate",
    "due",
    "branch",
    "summary",
    "reviewer",
    "progress",
)


@define
class Writer:
    """A member whose entries are built directly, as a peer would send them."""

    mesh: Mesh
    root: RawWriter
    author: RawWriter

    @classmethod
    def make(cls) -> Writer:
        mesh = new_mesh("bench")
        root, author = root_writer(mesh), raw_writer(mesh, "bench author")
        mesh.grants.append(root.grant(author))
        return cls(mesh, root, author)

    @property
    def top(self) -> bytes:
        """The root Worknode."""
        return root_worknode(self.mesh.id)

    def entries(self, listed: Sequence[Op], group: int) -> list[bytes]:
        """Return the operations as signed entries, *group* in each."""
        return [
            self.author.data(*listed[at : at + group]).encode()
            for at in range(0, len(listed), group)
        ]


def tasks(writer: Writer, count: int) -> tuple[list[Op], list[bytes]]:
    """Return the operations that create *count* tasks under the root, and their ids."""
    made = [create(writer.top, shared=b"task-%d" % i) for i in range(count)]
    return made, [op.node for op in made]


def state_of(i: int) -> str:
    """Return the status that update *i* sets."""
    return STATES[(i + i // KEYS) % len(STATES)]


def updates(nodes: Sequence[bytes], count: int) -> list[Op]:
    """Return *count* status updates, cycling through *nodes*."""
    return [put(nodes[i % len(nodes)], "status", state_of(i)) for i in range(count)]


def field_value(name: str, i: int) -> Value:
    """Return a typical value for a field: a small number, a word or a sentence."""
    match name:
        case "title":
            return f"Mend the {i}th thing that broke"
        case "status":
            return state_of(i)
        case "priority" | "estimate" | "progress":
            return i % 5
        case "summary":
            return f"It came up in the review of change {i * 7919 % 100_000}"
        case _:
            return f"{name}-{i % 97}"


def filled(node: bytes, i: int) -> list[Op]:
    """Return the operations that set the ten fields of task *i*."""
    return [put(node, name, field_value(name, i)) for name in FIELDS]


def windows(entries: Sequence[bytes]) -> Iterator[list[bytes]]:
    """Split entries into the batches in which anti-entropy sends them."""
    window: list[bytes] = []
    size = 0
    for entry in entries:
        if window and size + len(entry) > WINDOW_BYTES:
            yield window
            window, size = [], 0
        window.append(entry)
        size += len(entry)
    if window:
        yield window


@define
class Disk:
    """A replica on a real database, with one commit per batch as in the driver."""

    store: SqliteStore
    signer: SeedSigner
    replica: Replica
    now: Now

    def run(self, effects: Sequence[Effect]) -> None:
        """Commit all records in one transaction."""
        records = [r for e in effects if isinstance(e, Persist) for r in e.records]
        self.store.commit(records)
        self.replica.entry_store.committed()

    def receive(self, entries: Sequence[bytes]) -> None:
        """Apply and commit a peer's entries, one anti-entropy batch at a time."""
        for window in windows(entries):
            outcome, effects, offence = self.replica.receive(window, self.now)
            assert not offence and len(outcome.stored) == len(window), (offence, outcome)
            self.run(effects)

    def load(self) -> Replica:
        """Load the replica again, as a restart does."""
        return Replica.load(self.store, signer=self.signer, now=self.now)


@contextmanager
def disk(mesh: Mesh, *, name: str = "bench reader") -> Iterator[Disk]:
    """Yield a new replica that has the genesis and the grants."""
    signer = SeedSigner(seed(name))
    now = Now(0, TODAY_MS + 1000)
    with (
        tempfile.TemporaryDirectory(prefix="bench-") as folder,
        SqliteStore(Path(folder) / "mesh.db") as store,
    ):
        store.commit([PutMeta("mesh_id", mesh.id), PutEntry(1, mesh.genesis, (), own=False)])
        made = Disk(store, signer, Replica.load(store, signer=signer, now=now), now)
        made.receive([grant.encode() for grant in mesh.grants])
        yield made
