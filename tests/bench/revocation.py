"""
The time that a node takes to undo all writes of a revoked agent.

The agent has changed a field of 10,000 tasks, ten per entry. The time covers everything that the
revocation causes: validating entries again, rebuilding the affected Worknodes, events and the
commit. Expected: O(the agent's writes), regardless of the size of the log.
"""

from __future__ import annotations

from functools import partial
from random import Random

from capability.entry import LANE_DATA
from capability.ops import NS_PLAIN, OP_REGISTER
from mesh.replica.replica import Replica
from tests.bench.corpus import Writer, disk, filled, tasks
from tests.bench.measure import SEED, Curve, Results, Row, Timing, timed
from tests.mesh.replica.raw_writer import put, raw_writer

#: The operations of the agent, and of all authors.
WRITTEN = 10_000
TOTAL = 1_000_000
FIELDS_EACH = 10


def revoke_once(total: int, written: int) -> Timing:
    """Time one revocation of *written* operations among *total*."""
    writer = Writer.make()
    creates, nodes = tasks(writer, total // FIELDS_EACH)
    listed = [op for i, made in enumerate(creates) for op in (made, *filled(nodes[i], i)[1:])]
    others = writer.entries(listed, FIELDS_EACH)
    agent = raw_writer(writer.mesh, "agent")
    grant = writer.root.grant(agent)
    # The agent writes last, so that its values win.
    agent.tips[LANE_DATA] = (0, writer.mesh.id, writer.author.tips[LANE_DATA][2])
    chosen = Random(SEED).sample(nodes, k=min(written, len(nodes)))
    ops = [put(node, "status", "defaced") for node in chosen]
    own = [agent.data(*ops[at : at + 10]).encode() for at in range(0, len(ops), 10)]
    with disk(writer.mesh) as home:
        home.receive([*others, grant.encode(), *own])
        assert _defaced(home.replica, chosen) == len(chosen)
        cut = writer.root.cut(grant.id, ()).encode()
        taken = timed(partial(home.receive, [cut]))
        assert _defaced(home.replica, chosen) == 0
        return taken


def _defaced(replica: Replica, nodes: list[bytes]) -> int:
    cells = (replica.store.cell(node, (NS_PLAIN, "status", OP_REGISTER)) for node in nodes)
    return sum(getattr(cell, "value", None) == "defaced" for cell in cells)


def run_benchmark() -> Results:
    """Measure the full size, and how the time grows with the other authors' writes."""
    points = [(total, revoke_once(total, WRITTEN)) for total in (TOTAL // 10, TOTAL)]
    size = f"{WRITTEN:,} among {TOTAL:,} operations"
    row = Row("an agent revoked, and all it wrote", "mesh", size, points[-1][1].wall_s, "s", "≤ 2")
    curve = Curve(
        "revoke an agent, by what others wrote", tuple((n, t.wall_s) for n, t in points), "O(1)"
    )
    return Results((row,), (curve,))
