"""Playback of real nodes' recordings in the simulator."""

from __future__ import annotations

from pathlib import Path

from mesh.node.recorder import DATABASE, INPUTS, frames
from mesh.node.recording_codec import digest
from mesh.storage import Home, SqliteStore
from simulations.disk import Disk
from simulations.world import World
from tests.simulations.playback import Playback


def play_recording(home: Path, record: Path, *, scratch: Path) -> Playback:
    """
    Replay a real node's recorded inputs on a simulated host, and compare the behaviour.

    *record* is the recording's folder, and *home* that of the node that made it.
    """
    database = scratch / f"{record.name}.db"
    database.write_bytes((record / DATABASE).read_bytes())
    world = World(seed=1, signatures="ed25519")
    host = world.add("played", seed=Home.open(home).seed())
    with SqliteStore(database) as store:
        host.disk = Disk(store)
        playback = Playback(host, digest)
        playback.run(frames(record / INPUTS))
    return playback
