"""A mesh of three voters."""

from __future__ import annotations

import trio

from mesh.core.errors import Conflict, Unavailable
from tests.mesh.features.members import Member, Members
from tests.waiting import until


async def three_voters(mesh: Members) -> tuple[Member, Member, Member]:
    """Return three voting members that are all connected to each other."""
    bert, carl = await mesh.join("bert"), await mesh.join("carl")
    voters = (mesh.anna, bert, carl)
    for member in voters:
        await mesh.anna.do("voters_add", who=member.node.node_key.hex())
    await mesh.agree(*voters)
    for member in voters:
        await until(
            lambda voter=member: (
                len(voter.node.peers_gone()) == 0 and len(voter.node.known_peers()) == 2
            )
        )
    return voters


async def claimed(member: Member, task: str) -> bool:
    """Claim a task and return whether that won; retry while the voters are slow."""
    with trio.fail_after(60):
        while True:
            try:
                return bool((await member.do("claim", node=task))["claim"]["won"])
            except Conflict:
                return False
            except Unavailable:
                await trio.lowlevel.checkpoint()
