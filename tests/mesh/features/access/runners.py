"""Many past runners, whose entries are signed without running their nodes."""

import os
from functools import partial

from capability import ops
from capability.entry import KIND_DATA, LANE_DATA, make_entry
from capability.keys import SeedSigner
from mesh.core.inputs import TakeIn
from mesh.core.writes import Increment, SetRegister
from mesh.node.clock import wall_ms
from mesh.node.setup import read_ticket
from mesh.replica.write.genesis import member_grant
from mesh.worknode.lookup.reading import read_fields


async def _body_of(node, write):
    await node.submit([write])
    return node.replica.entry_store.read(node.replica.table.last).body


async def bodies(founder):
    """Return the bodies of two writes: one counts a run, and the other needs ADMIN."""
    node, root = founder.node, founder.node.replica.store.root
    return [
        await _body_of(node, Increment(root, ops.NS_PLAIN, "runs", 1)),
        await _body_of(node, SetRegister(root, ops.NS_CONFIG, "setting", "x")),
    ]


def runs(member):
    """Count the runners whose work is valid."""
    replica = member.node.replica
    return read_fields(replica, replica.store.root).total(ops.NS_PLAIN, "runs") - 1


def runner_entries(text, name, written):
    """Return the grant of a machine that joins with a ticket, and an entry for each body."""
    (ticket, facts), key = read_ticket(text), SeedSigner(os.urandom(32))
    entries, prev = [grant := member_grant(ticket, facts, key.public, name, wall_ms())], ticket.mesh
    sign = partial(make_entry, key, mesh_id=ticket.mesh, lane=LANE_DATA, kind=KIND_DATA)
    for seq, body in enumerate(written, 1):
        entries.append(
            sign(seq=seq, prev=prev, hlc=grant.header.hlc + seq, leaf=grant.id, body=body)
        )
        prev = entries[-1].id
    return tuple(entry.encode() for entry in entries)


async def take_in(member, entries):
    await member.node.request(partial(TakeIn, entries=tuple(entries)))


async def admit_runners(inviter, count, written):
    for first in range(0, count, 50):
        uses = min(50, count - first)
        made = await inviter.do("invite", uses=uses, role="worker", ephemeral=True)
        logs = (runner_entries(t, f"ci-{n}", written) for n, t in enumerate(made["tickets"], first))
        await take_in(inviter, (entry for log in logs for entry in log))
