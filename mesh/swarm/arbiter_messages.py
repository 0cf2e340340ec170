"""The messages of `mesh.swarm.arbiters`. None is signed."""

from __future__ import annotations

from enum import IntEnum
from typing import Final

from attrs import astuple

from capability.form import Value, array, ascending, fixed, record, unsigned
from capability.ids import WORKNODE_BYTES, NodeKey, WorknodeId
from capability.keys import PUBLIC_BYTES
from crdt.classes import frozen
from mesh.core.inputs import RateCount
from mesh.core.limits import PEERS_MAX
from mesh.swarm.clearances import RETRY_MS_MAX, Ruling, Verdict

#: The most nodes on a question's path, including its asker. An estimate: twice the diameter of a
#: mesh of a thousand nodes.
PATH_MAX: Final = 16
#: The most rates in one question. If a task has more, the outermost ones are checked only against
#: the asker's log. A guess.
COUNTS_MAX: Final = 16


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

    nodes: tuple[NodeKey, ...]


@frozen
class Question:
    """
    A question on its way to *arbiter*.

    *path* begins with the asker, and ends with the node that sends this message. *counts* has the
    task's rates, the innermost first.
    """

    arbiter: NodeKey
    path: tuple[NodeKey, ...]
    number: int
    purpose: Purpose
    task: WorknodeId
    attempt: int = 0
    counts: tuple[RateCount, ...] = ()


@frozen
class Answer:
    """The answer to question *number*. *path* has the nodes still to visit, the asker first."""

    path: tuple[NodeKey, ...]
    number: int
    ruling: Ruling


Message = Askers | Question | Answer


def _node(value: Value) -> NodeKey:
    return NodeKey(fixed(value, PUBLIC_BYTES, "node"))


def _item(value: Value) -> WorknodeId:
    return WorknodeId(fixed(value, WORKNODE_BYTES, "item"))


def _path(value: Value) -> tuple[NodeKey, ...]:
    return tuple(map(_node, array(value, "path", least=1, most=PATH_MAX)))


def _count(value: Value) -> RateCount:
    subtree, starts_max, period_ms, started = record(value, 4, "rate")
    return RateCount(
        _item(subtree),
        unsigned(starts_max, "starts", least=1),
        unsigned(period_ms, "period", least=1),
        unsigned(started, "started"),
    )


def read_askers(fields: tuple[Value, ...]) -> Askers:
    """Decode the message's fields. Raises FormError."""
    (listed,) = record(fields, 1, "askers")
    nodes = tuple(map(_node, array(listed, "askers", least=1, most=PEERS_MAX)))
    ascending(nodes, "askers")
    return Askers(nodes)


def write_question(it: Question) -> tuple[Value, ...]:
    counts = tuple(map(astuple, it.counts))
    return it.arbiter, it.path, it.number, int(it.purpose), it.task, it.attempt, counts


def read_question(fields: tuple[Value, ...]) -> Question:
    """Decode the message's fields. Raises FormError."""
    arbiter, path, number, purpose, task, attempt, counts = record(fields, 7, "question")
    return Question(
        _node(arbiter),
        _path(path),
        unsigned(number, "number"),
        Purpose(unsigned(purpose, "purpose", most=max(Purpose))),
        _item(task),
        unsigned(attempt, "attempt"),
        tuple(map(_count, array(counts, "rates", most=COUNTS_MAX))),
    )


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
    return Answer(_path(path), unsigned(number, "number"), ruling)
