"""Long work in short pieces, so that whoever asks for something meanwhile hardly waits."""

from __future__ import annotations

from time import perf_counter
from typing import Final

import trio

from crdt.classes import define, field
from mesh.node.node import Node

#: Worknodes that the backlog reads between two looks at the clock.
READ_AT_ONCE: Final = 16
#: A piece; a call waits for some ten of them, one each time it gives its turn to others.
PIECE_S: Final = 0.002
#: A piece is put off until nobody has asked for so long, once; most are answered by then.
QUIET_S: Final = 0.02


@define
class Turns:
    """
    The turns of one long piece of work on *node*.

    Attributes:
        is_patient: Nobody waits for it, so calls and peers go first.
    """

    node: Node
    is_patient: bool = False
    _began_s: float = field(factory=perf_counter)

    async def next(self) -> None:
        """To be called often: lets others have their turn as soon as a piece is done."""
        if perf_counter() - self._began_s < PIECE_S:
            return
        if self.is_patient:
            await trio.sleep(max(0.0, self.node.busy_s + QUIET_S - perf_counter()))
        await trio.lowlevel.checkpoint()
        self._began_s = perf_counter()


async def caught_up(node: Node, turns: Turns) -> None:
    """
    Have the backlog know all that has changed.

    After a start that is every open task. Who asked for one of them would hold up the links by it.
    """
    while not node.tasks.refresh(READ_AT_ONCE):
        await turns.next()
        await node.settled()
