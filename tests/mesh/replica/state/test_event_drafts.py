"""Events from one entry: one per Worknode and type, in entry order."""

from __future__ import annotations

from capability import ops
from capability.ids import TRASH
from capability.ops import Op
from mesh.replica.state.event_drafts import Draft, EntryInfo, EventDrafts
from tests.mesh.replica.raw_writer import add, create, move, put

FACTS = EntryInfo(7, b"i" * 32, b"a" * 32, 3, 99, b"l" * 32)
ONE, TWO = b"1" * 16, b"2" * 16


def draft(kind: str, node: bytes, data: object) -> Draft:
    return Draft(99, kind, node, b"a" * 32, b"s" * 16, data)  # type: ignore[arg-type]


def drafts() -> EventDrafts:
    return EventDrafts(FACTS, b"s" * 16)


def test_an_entry_that_changes_nothing_is_no_event() -> None:
    assert drafts().drafts() == []


def test_creates_and_moves_are_separate_events_and_come_first() -> None:
    events = drafts()
    creation = create(ONE, shared=b"k", kind="task")
    events.note(put(ONE, "f", 1))
    for op in (creation, move(creation.node, TWO), move(ONE, TRASH), move(creation.node, TWO)):
        events.note(op)
    assert events.drafts() == [
        draft("node.created", creation.node, "task"),
        draft("node.moved", creation.node, TWO),
        draft("node.archived", ONE, TRASH),
        draft("node.moved", creation.node, TWO),
        draft("node.updated", ONE, ("f",)),
    ]


def test_field_changes_of_a_worknode_form_one_event() -> None:
    events = drafts()
    for op in (put(TWO, "b", 1), put(ONE, "f", 1), add(TWO, "a", 1), put(TWO, "b", 2)):
        events.note(op)
    result = events.drafts()
    assert [(event.node, event.type) for event in result] == [
        (TWO, "node.updated"),
        (ONE, "node.updated"),
    ]
    assert [event.data for event in result] == [("b", "a"), ("f",)]


def test_plain_writes_produce_the_same_events_as_individual_ones() -> None:
    together, individually = drafts(), drafts()
    written = [(TWO, "b"), (ONE, "f"), (TWO, "a"), (TWO, "b"), (ONE, "f")]
    together.note_fields(written)
    for node, name in written:
        individually.note(put(node, name, 0))
    assert together.drafts() == individually.drafts() != []
    for events in (together, individually):
        events.note(put(ONE, "more", 0))
    assert together.drafts() == individually.drafts()


def test_task_transitions_have_their_own_events() -> None:
    events = drafts()
    events.note(Op(ops.OP_CLAIM, 0, ONE, (), ops.Claim(1, 60)))
    events.note(Op(ops.OP_RESULT, 0, ONE, (), ops.Result(1, ok=False, value=None)))
    events.note(Op(ops.OP_RELEASE, 0, ONE, (), ops.Release(())))
    reported = [(event.type, event.data) for event in events.drafts()]
    assert reported == [
        *(("task.claimed", 1), ("task.failed", 1), ("task.released", ())),
        ("node.updated", ("status",)),
    ]
