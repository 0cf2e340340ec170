"""
A mesh of a current node and a released one, to show that a feature keeps them in sync.

    with mixed_mesh(tmp_path) as (new, old):
        task = new.ok("create", "Design")["id"]
        converge(new, old)
        assert old.ok("show", task)["title"] == "Design"
"""

import contextlib
import time

from tests.cli.machine import LOOPBACK_ONLY, RUN_S_MAX, Machine
from tests.released.release import LATEST, ReleasedMachine


@contextlib.contextmanager
def mixed_mesh(folder, release=LATEST):
    """Yield two running machines: the founder `new`, and the member `old` that runs *release*."""
    new, old = Machine(folder / "new"), ReleasedMachine(folder / "old", release)
    try:
        new.ok("init", "--name", "acme", "--node-name", "new")
        new.ok("up", *LOOPBACK_ONLY)
        old.ok("join", new.ok("invite")["tickets"][0], "--name", "old", *LOOPBACK_ONLY)
        yield new, old
    finally:
        new.end()
        old.end()


def converge(first, second):
    """Wait until both nodes have the same entries, then require the same state."""
    deadline = time.monotonic() + RUN_S_MAX
    while True:
        first.ok("sync", "--wait")
        ours, theirs = first.ok("status"), second.ok("status")
        if ours["frontier_hash"] == theirs["frontier_hash"]:
            break
        assert time.monotonic() < deadline
    assert ours["state_hash"] == theirs["state_hash"]
