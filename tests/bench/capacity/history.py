"""
Writes the history of an aged home, in a process that imports the version under test.

    python -m tests.bench.capacity.history RECORDING HOME TASKS SECONDS

It prints JSON: the rounds that it replayed, and the ids of the mesh and of the unused grants.
"""

from __future__ import annotations

import gc
import json
import math
import pickle
import sys
import time
from pathlib import Path
from typing import Any, Final

from attrs import frozen

from capability import permissions
from capability.bodies import MEMBER
from capability.keys import SeedSigner
from capability.limits import NEVER_MS
from capability.verifier import Verifier
from mesh.core.effects import Effect, Persist
from mesh.core.inputs import IssueGrant, Now
from mesh.node.clock import wall_ms
from mesh.node.setup import init_mesh
from mesh.replica.replica import Replica
from mesh.storage import Home, SqliteStore
from tests.bench.capacity.replay import Author, Log, Player, Recording, Script

#: The members that can be replayed beside the authors of the history.
MACHINES_MAX: Final = 400
#: Simulated time between two tasks. The files of 200,000 tasks have not expired yet.
_TASK_MS: Final = 12_000
_SNAPSHOT_ENTRIES: Final = 20_000
_PROGRESS_ROUNDS: Final = 100


@frozen
class AgedHome:
    """A stopped node's home, with the grants of the members that have not written yet."""

    path: Path
    version: str
    mode: str
    recording: Recording
    tasks: int
    mesh_id: bytes
    grants: list[bytes]


def signer_of(machine: int) -> SeedSigner:
    return SeedSigner(machine.to_bytes(32, "big"))


def _commit(store: SqliteStore, replica: Replica, effects: list[Effect]) -> None:
    store.commit([record for e in effects if isinstance(e, Persist) for record in e.records])
    replica.entry_store.committed()


def _admit(store: SqliteStore, replica: Replica, count: int, now: Now) -> list[Author]:
    # A recording may set a budget.
    authors, rights = (
        [],
        ((replica.store.root,), permissions.MEMBER | permissions.PLAN, 4, NEVER_MS),
    )
    for signer in map(signer_of, range(count)):
        effects, leaf = replica.issue_grant(IssueGrant(1, signer.public, MEMBER, *rights), now)
        _commit(store, replica, effects)
        authors.append(Author(signer, leaf))
    return authors


def write(
    recording: Recording,
    home: Path,
    tasks: int,
    seconds: float = math.inf,
    machines: int = MACHINES_MAX,
) -> dict[str, Any]:
    """Replay rounds until the home has *tasks* tasks, or for *seconds* of CPU time."""
    script, rounds = Script(recording), math.ceil(tasks / recording.tasks)
    round_ms = recording.tasks * _TASK_MS
    began_ms = wall_ms() - (rounds + 1) * round_ms
    log, now = Log(init_mesh(home, "bench", began_ms).mesh_id), Now(0, began_ms)
    with SqliteStore(home / "mesh.db") as store:
        # The signatures are valid, and checking them would take a fifth of the time.
        options = {"verifier": Verifier(verify=lambda *_: True), "now": now}
        replica = Replica.load(store, signer=SeedSigner(Home.open(home).seed()), **options)
        authors = _admit(store, replica, machines + len(recording.authors), now)
        player = Player(script, log, authors[machines:])
        for done in range(rounds + 1):
            now = Now((done + 1) * round_ms, began_ms + (done + 1) * round_ms)
            templates = script.round if done else script.setup
            batch = [player.write(now.wall_ms).encode() for _ in templates]
            log.files.clear()
            outcome, effects, offence = replica.receive(batch, now)
            assert not offence and len(outcome.stored) == len(batch), (offence, outcome.refused)
            _commit(store, replica, effects + replica.snapshot(least=_SNAPSHOT_ENTRIES))
            if done and done % _PROGRESS_ROUNDS == 0:
                print(f"  {done * recording.tasks:,} of {tasks:,} tasks", file=sys.stderr)
                gc.collect()
                gc.freeze()
            if time.process_time() > seconds:
                break
        _commit(store, replica, replica.snapshot(least=1))
    ids = (log.mesh_id, *(author.leaf for author in authors[:machines]))
    return {"rounds": done, "ids": [each.hex() for each in ids]}


if __name__ == "__main__":
    recorded, path, count, limit_s = sys.argv[1:]
    loaded = pickle.loads(Path(recorded).read_bytes())
    print(json.dumps(write(loaded, Path(path), int(count), float(limit_s))))
