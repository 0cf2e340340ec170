"""The messages of `mesh.swarm.arbiters`. None is signed."""

from __future__ import annotations

from enum import IntEnum
from typing import Annotated, Final

from capability.form import Value, ascending, record, unsigned
from capability.ids import NodeKey, WorknodeId
from crdt.classes import frozen
from mesh.core.inputs import RateCount
from mesh.core.limits import PEERS_MAX
from mesh.core.message_codec import Size, codec_of
from mesh.swarm.clearances import RETRY_MS_MAX, Ruling, Verdict

#: The most nodes on a question's path, including its asker. An estimate: twice the diameter of a
#: mesh of a thousand nodes.
PATH_MAX: Final = 16
#: The most rates in one question. If a task has more, the outermost ones are checked only against
#: the asker's log. A guess.
COUNTS_MAX: Final = 16

type _Path = Annotated[tuple[NodeKey, ...], Size(1, PATH_MAX)]


class Purpose(IntEnum):
    """What a question is for."""

    CLAIM = 0
    #: Only asks whether the arbiter answers.
    PROBE = 1
    #: Returns an unused clearance, and gets no answer.
    WITHDRAW = 2


@frozen
class Askers:
    """These live nodes ask before they claim, and answer as arbiters. *nodes* is sorted."""

    nodes: Annotated[tuple[NodeKey, ...], Size(1, PEERS_MAX)]

    def check_form(self) -> None:
        ascending(self.nodes, "askers")


@frozen
class Question:
    """
    A question on its way to *arbiter*.

    *path* begins with the asker, and ends with the node that sends this message. *counts* has the
    task's rates, the innermost first.
    """

    arbiter: NodeKey
    path: _Path
    number: int
    purpose: Purpose
    task: WorknodeId
    attempt: int = 0
    counts: Annotated[tuple[RateCount, ...], Size(most=COUNTS_MAX)] = ()


@frozen
class Answer:
    """The answer to question *number*. *path* has the nodes still to visit, the asker first."""

    path: _Path
    number: int
    ruling: Ruling


Message = Askers | Question | Answer


def write_answer(it: Answer) -> tuple[Value, ...]:
    return it.path, it.number, int(it.ruling.verdict), it.ruling.rate, it.ruling.retry_ms


def read_answer(fields: tuple[Value, ...]) -> Answer:
    """Decode the message's fields. Raises FormError."""
    path, number, verdict, rate, retry_ms = record(fields, 5, "answer")
    ruling = Ruling(
        Verdict(unsigned(verdict, "verdict", most=max(Verdict))),
        unsigned(rate, "rate", most=COUNTS_MAX - 1),
        unsigned(retry_ms, "retry", most=RETRY_MS_MAX),
    )
    return Answer(codec_of(_Path).read(path), unsigned(number, "number"), ruling)
