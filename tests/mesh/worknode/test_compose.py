"""Composing writes from user input: every value format and action, and error remedies."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from capability.ids import CLASS_OWN, own_key, worknode_id
from capability.ops import NS_COMMENT, NS_PLAIN, NS_WORK
from capability.values import check_value
from crdt.cells import REGISTER, SET, DotCell, RegisterCell
from mesh.core.errors import NotFound, UsageError
from mesh.core.writes import (
    AddToSet,
    Append,
    Create,
    Increment,
    RemoveFromSet,
    SetMulti,
    SetRegister,
)
from mesh.worknode.items.compose import create_writes, field_of, shared_key, update_writes
from mesh.worknode.items.kinds import KindRegistry
from mesh.worknode.items.parsing import ParseContext, parse
from mesh.worknode.items.schema import Field, Kind
from mesh.worknode.lookup.reading import FieldReader
from mesh.worknode.syntax.dates import parse_instant
from mesh.worknode.syntax.text import (
    from_json,
    iso,
    parse_decimal,
    parse_duration,
    parse_nanoseconds,
    to_json,
)

NODE, OTHER, AUTHOR = b"n" * 16, b"o" * 16, b"a" * 32


def find(text: str) -> bytes:
    if text in {"other", "this"}:
        return OTHER if text == "other" else NODE
    raise NotFound(f"no Worknode {text!r}")


CLOSED = Kind("closed", 3, (Field("size", "register", "int", least=1),), open=False)
REGISTRY = KindRegistry.from_config({"closed": CLOSED.to_value()})
PARSING = ParseContext(REGISTRY, now_ms=1_000_000, find=find)


def updated(kind: str = "task", **actions: object) -> list[object]:
    return list(update_writes(PARSING, kind, NODE, **actions))  # type: ignore[arg-type]


def test_a_create_carries_its_fields_and_knows_its_id() -> None:
    composed = create_writes(
        PARSING,
        author=AUTHOR,
        parent=NODE,
        kind="task",
        title="  Fix \n it ",
        fields={"priority": "1", "labels": "a, b", "status": "in-progress", "foo": "bar"},
        nonce=bytes(16),
        after=[OTHER],
    )
    node = worknode_id(NODE, CLASS_OWN, own_key(AUTHOR, bytes(16)))
    assert composed.node == node
    assert composed.writes == (
        Create(NODE, "task", nonce=bytes(16)),
        SetRegister(node, NS_PLAIN, "title", "Fix it"),
        SetRegister(node, NS_PLAIN, "priority", 1),
        AddToSet(node, NS_PLAIN, "labels", "a"),
        AddToSet(node, NS_PLAIN, "labels", "b"),
        SetRegister(node, NS_WORK, "status", "in_progress"),
        SetRegister(node, NS_PLAIN, "foo", "bar"),
        AddToSet(node, NS_PLAIN, "depends_on", (2, OTHER)),
    )


def test_a_key_gives_the_same_worknode_twice() -> None:
    first, second = (
        create_writes(PARSING, author=a, parent=NODE, kind="task", title="x", key=shared_key("k"))
        for a in (AUTHOR, bytes(32))
    )
    assert first == second
    assert shared_key("k") == b"k" and len(shared_key("k" * 100)) == 32


@pytest.mark.parametrize(
    ("title", "kind"), [("", "task"), (" \n", "task"), ("x" * 1025, "task"), ("x", "tusk")]
)
def test_a_create_without_title_or_known_kind_is_refused(title: str, kind: str) -> None:
    with pytest.raises(UsageError):
        create_writes(PARSING, author=AUTHOR, parent=NODE, kind=kind, title=title, nonce=bytes(16))


@pytest.mark.parametrize(
    ("field", "raw", "value"),
    [
        (Field("f"), "text", "text"),
        (Field("f"), "", ""),
        (Field("f", value="int"), " -3 ", -3),
        (Field("f", value="int"), 7, 7),
        (Field("f", value="bool"), "Yes", True),
        (Field("f", value="bool"), False, False),
        (Field("f", value="decimal"), "012.50", (3, "12.5")),
        (Field("f", value="decimal"), 0.1, (3, "0.1")),
        (Field("f", value="decimal"), "-0.0", (3, "0")),
        (Field("f", value="decimal"), "1e3", (3, "1000")),
        (Field("f", value="instant"), "1970-01-01T00:00:01Z", (4, 1000)),
        (Field("f", value="instant"), "2h", (4, 1_000_000 + 7_200_000)),
        (Field("f", value="duration"), "1h 30m", 5_400),
        (Field("f", value="duration"), 90, 90),
        (Field("f", value="node"), "other", (2, OTHER)),
        (Field("f", value="comment"), "hm", (1, ("text", "hm"))),
        (
            Field("f", value="any"),
            {"b": [1, None], "a": 1.5},
            (1, ("a", (3, "1.5")), ("b", (0, 1, None))),
        ),
        (Field("f", value="choice", choices=("in_progress",)), "In Progress", "in_progress"),
        (Field("f", value="choice", choices=("completed", "failed")), "DONE", "completed"),
        (Field("f", value="choice", choices=("completed", "failed")), "COMPLETE", "completed"),
        (Field("priority", value="int"), "high", 1),
        (Field("priority", value="int"), "P1", 1),
        (Field("priority", value="int"), 1.0, 1),
    ],
)
def test_values_are_read_by_the_schema(field: Field, raw: object, value: object) -> None:
    parsed = parse(field, raw, PARSING)
    assert parsed == value and type(parsed) is type(value)
    check_value(parsed)


@pytest.mark.parametrize(
    ("field", "raw"),
    [
        (Field("f"), 3),
        (Field("f", value="int"), "3.5"),
        (Field("f", value="int"), True),
        (Field("f", value="int", least=0), "-1"),
        (Field("f", value="int", most=4), 5),
        (Field("f", value="bool"), "maybe"),
        (Field("f", value="decimal"), "inf"),
        (Field("f", value="decimal"), "1e99"),
        (Field("f", value="instant"), "03/04/2026"),
        (Field("f", value="instant"), "some day"),
        (Field("f", value="duration"), "3"),
        (Field("f", value="duration"), "3h later"),
        (Field("f", value="duration"), -1),
        (Field("f", value="duration"), "999999999999w"),
        (Field("f", value="choice", choices=("a",)), "b"),
        (Field("f", value="comment"), 3),
        (Field("f", value="any"), object()),
    ],
)
def test_invalid_value_is_refused_with_the_field_and_the_value(field: Field, raw: object) -> None:
    with pytest.raises(UsageError, match="field 'f'"):
        parse(field, raw, PARSING)


def test_invalid_priority_lists_the_valid_ones() -> None:
    with pytest.raises(UsageError) as caught:
        updated(set={"priority": "dunno"})
    assert "'dunno'" in caught.value.message
    assert "0 critical, 1 high" in caught.value.hint


@pytest.mark.parametrize(
    ("typed", "suggestion"), [("cancled", "cancelled"), ("finnished", "completed")]
)
def test_invalid_choice_suggests_the_nearest_and_lists_all(typed: str, suggestion: str) -> None:
    with pytest.raises(UsageError) as caught:
        updated(set={"status": typed})
    assert f"did you mean {suggestion}?" in caught.value.hint
    assert "in_progress" in caught.value.hint


@pytest.mark.parametrize(
    ("typed", "suggestion"), [("prioriy", "priority"), ("Label", "labels"), ("tags", "labels")]
)
def test_a_field_name_like_a_known_one_is_stored_with_a_warning(
    typed: str, suggestion: str
) -> None:
    warnings: list[str] = []
    parsing = ParseContext(REGISTRY, warn=warnings.append)
    writes = update_writes(parsing, "task", NODE, set={typed: "1"}, add=[(typed, "2")])
    assert writes == (SetRegister(NODE, NS_PLAIN, typed, "1"), AddToSet(NODE, NS_PLAIN, typed, "2"))
    assert len(warnings) == 2
    assert all(
        f"did you mean {suggestion}?" in text and f"new:{typed}" in text for text in warnings
    )


def test_new_field_needs_confirming_only_once() -> None:
    expected = [SetRegister(NODE, NS_PLAIN, "tags", "1")]
    assert updated(set={"new:tags": "1"}) == expected
    reader = FieldReader({(NS_PLAIN, "tags", REGISTER): RegisterCell(1, 1, "0")}, ())
    assert updated(set={"tags": "1"}, reader=reader) == expected


def test_comma_separated_members_are_split_in_every_action() -> None:
    assert updated(add=[("labels", "a, b"), ("external_links", "https://x.org/?a=1,2")]) == [
        AddToSet(NODE, NS_PLAIN, "labels", "a"),
        AddToSet(NODE, NS_PLAIN, "labels", "b"),
        AddToSet(NODE, NS_PLAIN, "external_links", "https://x.org/?a=1,2"),
    ]
    # An older version stored the whole text as one member.
    removed = updated(remove=[("labels", "a,b")])
    assert removed == [
        RemoveFromSet(NODE, NS_PLAIN, "labels", member) for member in ("a,b", "a", "b")
    ]


def test_setting_a_set_splits_on_commas() -> None:
    cell = DotCell()
    cell.add(1, 1, "a", lambda _: b"")
    cell.add(1, 2, "b", lambda _: b"")
    reader = FieldReader({(NS_PLAIN, "labels", SET): cell}, ())
    assert updated(set={"labels": "b, c"}, reader=reader) == [
        AddToSet(NODE, NS_PLAIN, "labels", "c"),
        RemoveFromSet(NODE, NS_PLAIN, "labels", "a"),
    ]
    assert updated(set={"labels": ""}, reader=reader) == [
        RemoveFromSet(NODE, NS_PLAIN, "labels", member) for member in "ab"
    ]


def test_a_worknode_is_not_linked_to_itself() -> None:
    with pytest.raises(UsageError, match="itself"):
        updated(add=[("depends_on", "this")])


def test_kind_is_case_insensitive() -> None:
    assert REGISTRY.known("Task").name == REGISTRY.known("TASK").name == "task"
    with pytest.raises(UsageError) as caught:
        REGISTRY.known("taks")
    assert "did you mean task?" in caught.value.hint


def test_missing_worknode_is_not_found() -> None:
    with pytest.raises(NotFound):
        updated(add=[("depends_on", "nothing")])


def test_each_action_becomes_the_write_for_its_field() -> None:
    assert updated(
        set={"due": "", "description": "", "title": " a  b "},
        add=[("labels", "x"), ("comments", "hm"), ("retry_count", "2"), ("mine", "y")],
        remove=[("labels", "z"), ("retry_count", 1)],
    ) == [
        SetRegister(NODE, NS_PLAIN, "due", None),
        SetRegister(NODE, NS_PLAIN, "description", ""),
        SetRegister(NODE, NS_PLAIN, "title", "a b"),
        AddToSet(NODE, NS_PLAIN, "labels", "x"),
        Append(NODE, NS_COMMENT, "comments", (1, ("text", "hm"))),
        Increment(NODE, NS_WORK, "retry_count", 2),
        AddToSet(NODE, NS_PLAIN, "mine", "y"),
        RemoveFromSet(NODE, NS_PLAIN, "labels", "z"),
        Increment(NODE, NS_WORK, "retry_count", -1),
    ]


def test_a_multi_value_field_is_set() -> None:
    kind = Kind("m", 1, (Field("name", "multi"),))
    parsing = ParseContext(KindRegistry.from_config({"m": kind.to_value()}))
    assert update_writes(parsing, "m", NODE, set={"name": "a"}) == (
        SetMulti(NODE, NS_PLAIN, "name", "a"),
    )


@pytest.mark.parametrize(
    "actions",
    [
        {"set": {"comments": "a"}},
        {"add": [("title", "a")]},
        {"remove": [("title", "a")]},
        {"remove": [("comments", "a")]},
        {"set": {"title": " "}},
        {"set": {"_import": "x"}},
        {"set": {"": "x"}},
        {"set": {"a\nb": "x"}},
        {"set": {"x" * 129: "x"}},
    ],
)
def test_action_that_does_not_fit_the_field_is_refused_with_a_remedy(
    actions: dict[str, object],
) -> None:
    with pytest.raises(UsageError):
        updated(**actions)


def test_an_open_kind_takes_unknown_fields_and_a_closed_one_does_not() -> None:
    assert updated("never heard of", set={"foo": 3}) == [SetRegister(NODE, NS_PLAIN, "foo", 3)]
    assert field_of(REGISTRY.get("task"), "foo").type == "register"
    with pytest.raises(UsageError) as caught:
        updated("closed", set={"foo": "x"})
    assert "size" in caught.value.hint
    assert updated("closed", set={"size": "2"}) == [SetRegister(NODE, NS_PLAIN, "size", 2)]


def test_instants_keep_their_zone_and_their_nanoseconds() -> None:
    assert parse_nanoseconds("2025-12-14T11:21:13.878680387-07:00") % 10**9 == 878_680_387
    assert parse_nanoseconds("1970-01-01T01:00:00+01:00") == 0
    assert parse_instant("2025-12-14T12:00:00.5Z", 0) % 1000 == 500
    assert iso(parse_instant("2025-12-14T12:00:00+11:00", 0)) == "2025-12-14T01:00:00.000Z"
    assert iso(1 << 62).endswith("ms")


@given(st.integers(0, 500), st.integers(0, 100), st.integers(0, 100), st.integers(0, 10**6))
def test_durations_are_added_up(weeks: int, days: int, hours: int, seconds: int) -> None:
    text = f"{weeks}w {days}d{hours}h {seconds}s"
    assert parse_duration(text) == ((weeks * 7 + days) * 24 + hours) * 3_600 + seconds


@given(
    st.decimals(
        allow_nan=False, allow_infinity=False, places=6, min_value=-(10**9), max_value=10**9
    )
)
def test_decimals_have_one_spelling(number: object) -> None:
    value = parse_decimal(str(number))
    check_value(value)
    assert isinstance(value, tuple) and parse_decimal(str(value[1])) == value


json_values = st.recursive(
    st.none()
    | st.booleans()
    | st.integers(-(2**63), 2**63 - 1)
    | st.text(st.characters(exclude_categories=["Cs"])),
    lambda inner: st.lists(inner, max_size=4) | st.dictionaries(st.text("abc"), inner, max_size=4),
    max_leaves=12,
)


@pytest.mark.full
@given(json_values)
def test_json_without_fractions_round_trips(document: object) -> None:
    value = from_json(document)
    check_value(value)
    assert to_json(value) == document


def test_json_too_deep_is_refused() -> None:
    deep: object = 0
    for _ in range(20):
        deep = [deep]
    with pytest.raises(UsageError):
        from_json(deep)
