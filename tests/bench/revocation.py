"""
How long a member's machine takes to take back all that one agent wrote.

Of tasks with ten fields each, entries hold one; the agent has set a field of ten thousand of them,
ten to an entry. Timed is what happens when the revocation comes in: verdicts, the Worknodes that
are folded again, events, and the commit. Expected: O(what it wrote), whatever else there is.
"""

from __future__ import annotations

from functools import partial
from random import Random

from capability.entry import LANE_DATA
from capability.ops import NS_PLAIN, OP_REGISTER
from mesh.replica.replica import Replica
from tests.bench.corpus import Writer, disk, filled, tasks
from tests.bench.measure import SEED, Answer, Curve, Row, Took, took
from tests.mesh.replica.hand import hand, put

#: Operations of the agent, and of all.
WRITTEN = 10_000
TOTAL = 1_000_000
FIELDS_EACH = 10


def revoke_once(total: int, written: int) -> Took:
    """One revocation among so many operations."""
    writer = Writer.make()
    creates, nodes = tasks(writer, total // FIELDS_EACH)
    listed = [op for i, made in enumerate(creates) for op in (made, *filled(nodes[i], i)[1:])]
    others = writer.entries(listed, FIELDS_EACH)
    agent = hand(writer.mesh, "agent")
    grant = writer.root.grant(agent)
    # It writes last, or nobody would see it.
    agent.tips[LANE_DATA] = (0, writer.mesh.id, writer.author.tips[LANE_DATA][2])
    chosen = Random(SEED).sample(nodes, k=min(written, len(nodes)))
    ops = [put(node, "status", "defaced") for node in chosen]
    own = [agent.data(*ops[at : at + 10]).encode() for at in range(0, len(ops), 10)]
    with disk(writer.mesh) as home:
        home.receive([*others, grant.encode(), *own])
        assert _defaced(home.replica, chosen) == len(chosen)
        cut = writer.root.cut(grant.id, ()).encode()
        taken = took(partial(home.receive, [cut]))
        assert _defaced(home.replica, chosen) == 0
        return taken


def _defaced(replica: Replica, nodes: list[bytes]) -> int:
    cells = (replica.store.cell(node, (NS_PLAIN, "status", OP_REGISTER)) for node in nodes)
    return sum(getattr(cell, "value", None) == "defaced" for cell in cells)


def answer() -> Answer:
    """Seconds at the stated size, and how they grow with all that others wrote."""
    points = [(total, revoke_once(total, WRITTEN)) for total in (TOTAL // 10, TOTAL)]
    size = f"{WRITTEN:,} among {TOTAL:,} operations"
    row = Row("an agent revoked, and all it wrote", "mesh", size, points[-1][1].wall_s, "s", "≤ 2")
    curve = Curve(
        "revoke an agent, by what others wrote", tuple((n, t.wall_s) for n, t in points), "O(1)"
    )
    return Answer((row,), (curve,))
