"""
Gives back what the sessions of this machine held when they ended.

A node speaks for its agents: while it is heard, others take them for alive. So it looks whether the
process still lives with which a session ends. A session with a name of its own outlives processes,
and ends by `mesh release`.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Final

import trio
import trio.lowlevel

from capability.ids import TRASH, WorknodeId
from capability.ops import NS_PLAIN
from crdt.hlc import milliseconds
from mesh.core.effects import Log
from mesh.core.errors import DamagedRecord, Denied, MeshError
from mesh.core.writes import FinishTask, Move, ReleaseTask, Write
from mesh.features.agents.registry import agent_of, folder, process_of, session_name
from mesh.features.memory.index import recollection
from mesh.features.query.search import refreshed
from mesh.node.node import Node
from mesh.observe.processes import lives
from mesh.operations.timeslice import Turns, caught_up
from mesh.worknode.node_profile import has_left
from mesh.worknode.reading import look

#: How often it is looked. A killed worker's task goes on within twice this time.
LOOK_S: Final = 1.0
#: So long people may want to see who has worked here of late. A guess.
ENDED_S: Final = 604_800
#: How often ended agents are archived. This is not urgent.
TIDY_S: Final = 3_600
#: Agents archived per pass, so that they fit in one write. The rest wait for the next pass.
TIDY_MAX: Final = 200


async def keep(node: Node) -> None:
    """Look after the sessions for as long as the node runs."""
    tidy_at_s = trio.current_time()
    while True:
        turns = Turns(node, is_patient=True)
        try:
            await node.settled()
            await caught_up(node, turns)
            await give_back(node)
            await _forget_who_left(node)
            if trio.current_time() >= tidy_at_s:
                await tidy(node)
                tidy_at_s = trio.current_time() + TIDY_S
            await node.idle(node.waiting.count(node.now().mono_ms))
            # So that the first agent to ask need not wait for it. A new member has its log first.
            if not node.replica.held.is_behind:
                await recollection(node, turns)
                await refreshed(node, turns)
        except DamagedRecord as error:
            node.distrust(error)
        except MeshError as error:
            # The disk refuses, or the home may not write. It is tried again.
            node.log(Log("warning", "session.not_released", (("error", str(error)),)))
        await trio.sleep(LOOK_S)


async def _forget_who_left(node: Node) -> None:
    """Dial nobody who has said that it leaves for good."""
    for peer in node.peers_gone():
        if has_left(node.replica.store, peer):
            await node.forget(peer)


async def tidy(node: Node) -> None:
    """
    Archive agents of this node whose process has ended long ago.

    Each shell that takes a task is an agent, so a month leaves thousands. What they did keeps their
    names.
    """
    replica, before_ms = node.replica, node.now().wall_ms - 1_000 * ENDED_S
    gone: list[Write] = []
    for agent in replica.store.siblings(folder(replica)):
        birth, creation = replica.store.births.get(agent), replica.store.creation(agent)
        is_own = birth is not None and birth.key[:32] == node.node_key
        if not is_own or creation is None or milliseconds(creation[1].hlc) > before_ms:
            continue
        process = process_of(replica, agent)
        if process is not None and not lives(process):
            gone.append(Move(agent, TRASH))
        if len(gone) == TIDY_MAX:
            break
    if gone:
        with suppress(Denied):  # Not every member may archive.
            await node.submit(gone)


async def give_back(node: Node) -> None:
    """Release what ended sessions of this node hold. Cost: O(tasks that are held)."""
    for task in node.tasks.claimed():
        await _fail_overlong(node, task)
        replica = node.replica
        claim = replica.store.course(task).holder
        if claim is None or replica.author_of(claim.at) != node.node_key:
            continue
        agent = agent_of(replica, node.node_key, claim.session)
        process = process_of(replica, agent)
        if process is None or lives(process):
            continue
        session = session_name(replica, agent)
        await node.submit([ReleaseTask(task)], session=session)
        node.log(Log("info", "session.ended", (("session", session), ("task", task.hex()))))


async def _fail_overlong(node: Node, task: WorknodeId) -> None:
    """Whoever hangs holds a task no longer than `max_duration`: the attempt has failed."""
    replica = node.replica
    claim = replica.store.course(task).holder
    most_s = look(replica, task).register(NS_PLAIN, "max_duration")
    if claim is None or type(most_s) is not int:
        return
    is_own = replica.author_of(claim.at) == node.node_key
    if is_own and node.now().wall_ms > milliseconds(claim.hlc) + 1_000 * most_s:
        session = session_name(replica, agent_of(replica, node.node_key, claim.session))
        reason = f"it took longer than its max_duration, {most_s} s"
        await node.submit([FinishTask(task, ok=False, account=reason)], session=session)
