"""
Holding: a busy node of a large mesh writes fewer entries, since each one costs every member.

- A Python run's cost is a held row (`mesh.replica.write.pending`). It is durable and visible here
  at once, and enters the log with its session's next entry.
- `serve` sends a run's result with its request for the next task (`mesh.features.runs.loops`).
- A claim that is this node's own to arbitrate is decided inside the write window, and so shares the
  entry of the result before it (`mesh.features.tasks.claiming.arbitration`).

No entry stays open beyond its batch, so none is signed twice. The price is that an attached file,
which must be readable when its call returns, has an entry of its own.

`MESH_ALWAYS_HOLD=1` makes any node hold, so that tests reach these paths in a small mesh.
"""

from __future__ import annotations

import os
from typing import Final

from mesh.core.inputs import Now
from mesh.gossip.broadcast import Broadcast

VARIABLE: Final = "MESH_ALWAYS_HOLD"
IS_FORCED: Final = os.environ.get(VARIABLE) == "1"


def is_holding(broadcast: Broadcast, now: Now) -> bool:
    return IS_FORCED or broadcast.is_gathering(now)
