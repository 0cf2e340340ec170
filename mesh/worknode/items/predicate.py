"""
Conditions on items, as in `mesh list --where 'status != done and due < now + 2d'`.

    CONDITION   NAME OPERATOR VALUE, or NAME alone: the field is set
    OPERATOR    = == != < <= > >=, ~ for "contains", !~ for the opposite, `in (VALUE, …)`
    combined    and or not, or && || !, and parentheses

A value extends to the next operator, and is parsed like a write to that field: `high`, `in
progress`, `fri 17:00`. In quotes it may contain anything. A condition has no loops and a limited
length, so evaluating it always takes microseconds.
"""

from __future__ import annotations

import operator
import re
from collections.abc import Callable, Mapping
from itertools import chain
from typing import Any, Final

from crdt.classes import define, field, frozen
from mesh.core.errors import UsageError
from mesh.worknode.items.compose import NEW
from mesh.worknode.items.parsing import ParseContext, parse
from mesh.worknode.items.schema import Field, ValueType
from mesh.worknode.lifecycle.stage import STAGE_WORDS
from mesh.worknode.syntax.fuzzy_match import (
    FIELD_ALIASES,
    alternatives,
    as_choice,
    choice_of,
    nearest,
    searchable,
)
from mesh.worknode.syntax.text import Json, iso, parse_duration, to_json

#: The length of a condition, and the nesting of its parentheses. Guesses.
CONDITION_CHARACTERS_MAX: Final = 2_000
CONDITION_DEPTH_MAX: Final = 32

_TOKEN: Final = re.compile(
    r"""\s*(?:(?P<quoted>"(?:[^"\\]|\\.)*"|'(?:[^'\\]|\\.)*')"""
    r"""|(?P<sign>&&|\|\||==|!=|<=|>=|!~|[=<>~!(),])|(?P<word>[^\s"'=<>~!(),&|]+))"""
)
_COMPARE: Final[Mapping[str, Callable[[Any, Any], bool]]] = {
    "<": operator.lt,
    "<=": operator.le,
    ">": operator.gt,
    ">=": operator.ge,
}
_EQUAL: Final = {"=", "==", "!="}
_JOINS: Final = {"and": "and", "&&": "and", "or": "or", "||": "or"}
_NOW: Final = re.compile(r"now\s*(?:([+-])\s*(.+))?", re.IGNORECASE)
NULL_WORDS: Final = {"none", "null", "unset", "nothing"}

View = Mapping[str, Any]
Test = Callable[[View], bool]

#: The keys of a view besides its fields: how to read each, and its type.
_VIEW_KEYS: Final[tuple[tuple[str, Callable[[View], Json], ValueType], ...]] = (
    ("id", lambda view: view["id"], "text"),
    ("short", lambda view: view["short"], "text"),
    ("title", lambda view: view["title"], "text"),
    ("kind", lambda view: view["kind"], "text"),
    ("path", lambda view: view["path"], "text"),
    ("children", lambda view: view["children"], "int"),
    ("created", lambda view: view["created"]["at"], "instant"),
    ("created_by", lambda view: view["created"]["by"], "text"),
    ("updated", lambda view: view["updated"]["at"], "instant"),
    ("updated_by", lambda view: view["updated"]["by"], "text"),
)
_VIEW_FIELDS: Final = {name: (get, Field(name, value=value)) for name, get, value in _VIEW_KEYS}


@frozen
class FieldRef:
    """A field named in a filter or sort order, with a function that reads it from an item."""

    name: str
    get: Callable[[View], Json]
    schema: Field | None


#: A user's own field of this name comes first.
_STAGE: Final = FieldRef(
    "stage", lambda view: view["fields"].get("stage") or view.get("stage"), Field("stage")
)


def resolve_field(name: str, parsing: ParseContext) -> FieldRef:
    """
    Resolve a field name, across all kinds.

    Raises:
        UsageError: No kind has it, and it looks like a typo. `new:NAME` accepts it anyway.
    """
    if name in _VIEW_FIELDS:
        return FieldRef(name, *_VIEW_FIELDS[name])
    if name == "status":
        return FieldRef(name, lambda view: view["status"], None)
    known = {
        declared.name: declared
        for kind in parsing.registry.kinds.values()
        for declared in kind.fields
    }
    if name == "stage" and name not in known:
        return _STAGE
    name = name if name in known else FIELD_ALIASES.get(as_choice(name), name)
    if name not in known and not name.startswith(NEW):
        all_names = sorted({*known, *_VIEW_FIELDS})
        if (suggestion := nearest(name, all_names)) is not None:
            raise UsageError(
                f"no field {name!r:.60} is defined for any kind of item",
                hint=f"did you mean {suggestion}? For a custom field, write {NEW}{name}",
            )
    plain = name.removeprefix(NEW)
    return FieldRef(plain, lambda view: view["fields"].get(plain), known.get(plain))


def quoted(text: str) -> str:
    """Quote a text, so that a filter expression (`--where`) treats it as a literal value."""
    return '"' + re.sub(r'([\\"])', r"\\\1", text) + '"'


@define
class Predicate:
    """A parsed filter expression (`--where`); call it with an item's JSON document to test it."""

    text: str
    parsing: ParseContext
    #: Whether `stage = open` and the like select stages, as they do for `--stage`.
    has_stage_words: bool = True
    #: Names that no kind declares. An item may still have such fields.
    unknown: list[str] = field(factory=list, init=False)
    #: Every field that the condition reads.
    names: set[str] = field(factory=set, init=False)
    #: The words that are compared with `status` or `stage` but name none, by that field's name.
    _unknown_words: list[tuple[str, str]] = field(factory=list, init=False, repr=False)
    #: The values of those fields in the tested items, as far as these are the items' own.
    _met: set[tuple[str, str]] = field(factory=set, init=False, repr=False)
    _tokens: list[tuple[str, str]] = field(factory=list, repr=False)
    _test: Test = field(init=False, repr=False)
    #: For a test that passes only with certain statuses: those, as they were written.
    _statuses: dict[Test, tuple[str, ...]] = field(factory=dict, init=False, repr=False)

    def __attrs_post_init__(self) -> None:
        if len(self.text) > CONDITION_CHARACTERS_MAX:
            raise UsageError(
                f"the filter condition is too long: {len(self.text)} characters",
                hint=f"shorten it to at most {CONDITION_CHARACTERS_MAX} characters",
            )
        self._tokens = list(_tokens(self.text))
        self._test = self._disjunction(0)
        if self._tokens:
            raise self._syntax_error(
                f"unexpected {self._tokens[-1][1]!r} after the end of the expression"
            )

    def __call__(self, view: View) -> bool:
        for name, _ in self._unknown_words:
            if own := view["status"] if name == "status" else view["fields"].get("stage"):
                self._met.add((name, as_choice(str(own))))
        return self._test(view)

    def check_words(self, *, has_tested_all: bool = True) -> None:
        """
        Refuse a mistyped status or stage, which would select nothing, or after `!=` everything.

        Call it for a new condition, and not for a stored one. After a query, the tested items may
        have shown that the word is a value of the user's own.
        """
        for name, word in self._unknown_words:
            known = [*STAGE_WORDS] if name == "stage" else self._known_statuses()
            if (name, as_choice(word)) in self._met:
                continue
            if name == "stage":
                may_be_own = not has_tested_all or any(it == name for it, _ in self._met)
            else:
                may_be_own = not self.parsing.registry.statuses()
            if nearest(word, known) or not may_be_own:
                raise _unknown_word(name, word, known)

    def _known_statuses(self) -> list[str]:
        registry = self.parsing.registry
        return list(dict.fromkeys(chain.from_iterable(map(registry.statuses, registry.kinds))))

    @property
    def statuses(self) -> tuple[str, ...]:
        """Each match has one of these statuses, or a synonym. Empty if it may have any."""
        return self._statuses.get(self._test, ())

    def _any_of(self, tests: list[Test]) -> Test:
        if len(tests) == 1:
            return tests[0]
        each = [self._statuses.get(test, ()) for test in tests]
        statuses = tuple(chain.from_iterable(each)) if all(each) else ()
        return self._only_with(statuses, lambda view: any(test(view) for test in tests))

    def _all_of(self, tests: list[Test]) -> Test:
        if len(tests) == 1:
            return tests[0]
        statuses = next(filter(None, map(self._statuses.get, tests)), ())
        return self._only_with(statuses, lambda view: all(test(view) for test in tests))

    def _only_with(self, statuses: tuple[str, ...], test: Test) -> Test:
        self._statuses[test] = statuses
        return test

    def _syntax_error(self, reason: str) -> UsageError:
        example = "write for example: status != done and due < now + 2d"
        return UsageError(f"the condition {self.text!r:.80} cannot be read: {reason}", hint=example)

    # -- reading; the next token is the last of the list ------------------------------------------

    def _next(self) -> tuple[str, str]:
        return self._tokens[-1] if self._tokens else ("end", "")

    def _accept_connective(self, word: str) -> bool:
        kind, text = self._next()
        if kind != "quoted" and _JOINS.get(text.lower()) == word:
            self._tokens.pop()
            return True
        return False

    def _disjunction(self, depth: int) -> Test:
        if depth > CONDITION_DEPTH_MAX:
            raise self._syntax_error(f"brackets are nested more than {CONDITION_DEPTH_MAX} deep")
        tests = [self._conjunction(depth)]
        while self._accept_connective("or"):
            tests.append(self._conjunction(depth))
        return self._any_of(tests)

    def _conjunction(self, depth: int) -> Test:
        tests = [self._operand(depth)]
        while self._accept_connective("and"):
            tests.append(self._operand(depth))
        return self._all_of(tests)

    def _operand(self, depth: int) -> Test:
        is_not = False
        while self._next() == ("sign", "!") or self._next()[1].lower() == "not":
            self._tokens.pop()
            is_not = not is_not
        if self._next() == ("sign", "("):
            self._tokens.pop()
            test = self._disjunction(depth + 1)
            if self._next() != ("sign", ")"):
                raise self._syntax_error("a bracket is not closed")
            self._tokens.pop()
        else:
            test = self._comparison()
        return (lambda view: not test(view)) if is_not else test

    def _comparison(self) -> Test:
        kind, name = self._next()
        if kind != "word":
            raise self._syntax_error(
                f"expected a field name, not {name!r}" if name else "the expression is incomplete"
            )
        self._tokens.pop()
        field_ref = resolve_field(name, self.parsing)
        self.names.add(field_ref.name)
        if field_ref.schema is None and field_ref.name == name != "status":
            self.unknown.append(name)
        kind, sign = self._next()
        if kind == "word" and sign.lower() == "in":
            self._tokens.pop()
            return self._membership(field_ref)
        if kind != "sign" or sign in {"&&", "||", ")", "(", ",", "!"}:
            if kind == "word" and sign.lower() not in _JOINS:
                raise self._syntax_error(f"expected an operator between {name} and {sign}")
            return lambda view: field_ref.get(view) not in (None, "", [], 0, False)
        self._tokens.pop()
        return self._compared(field_ref, sign, *self._value())

    def _membership(self, field_ref: FieldRef) -> Test:
        tests = []
        if self._next() != ("sign", "("):
            raise self._syntax_error("`in` needs brackets around its values, as in (a, b)")
        while self._next()[1] in {"(", ","}:
            self._tokens.pop()
            tests.append(self._compared(field_ref, "=", *self._value()))
        if self._next() != ("sign", ")"):
            raise self._syntax_error("a bracket is not closed")
        self._tokens.pop()
        return self._any_of(tests)

    def _value(self) -> tuple[str, bool]:
        """Consume a quoted text, or the words up to the next operator; say if it was quoted."""
        kind, text = self._next()
        if kind == "quoted":
            self._tokens.pop()
            return re.sub(r"\\(.)", r"\1", text[1:-1]), True
        words = []
        while self._next()[0] == "word" and self._next()[1].lower() not in _JOINS:
            words.append(self._tokens.pop()[1])
        if not words:
            raise self._syntax_error("a value is missing after an operator")
        return " ".join(words), False

    # -- comparing --------------------------------------------------------------------------------

    def _compared(self, field_ref: FieldRef, sign: str, text: str, is_quoted: bool) -> Test:  # noqa: FBT001
        get = field_ref.get
        if sign in {"~", "!~"}:
            needle = searchable(text)
            return lambda view: _contains(get(view), needle) == (sign == "~")
        if sign in _EQUAL and text.lower() in NULL_WORDS:
            # Options such as `--assignee none` quote the word too, so it keeps both meanings.
            matching: tuple[Json, ...] = (None, "", [], text) if is_quoted else (None, "", [])
            return lambda view: (get(view) in matching) == (sign != "!=")
        if field_ref.name == "status" and sign in _EQUAL:
            return self._status_test(sign, text)
        if field_ref is _STAGE and sign in _EQUAL and self.has_stage_words:
            if as_choice(text) not in STAGE_WORDS:
                self._unknown_words.append(("stage", text))
            return lambda view: _has_stage(view, text) == (sign != "!=")
        expected = self._read(field_ref, text)
        if sign in _EQUAL:
            return lambda view: _is_like(get(view), expected) == (sign != "!=")
        compare = _COMPARE[sign]
        return lambda view: _is_ordered(compare, get(view), expected)

    def _status_test(self, sign: str, text: str) -> Test:
        # An item without a status equals a text without a word.
        statuses = (text,) if as_choice(text) else ()
        if statuses and not any(choice_of(text, (it,)) for it in self._known_statuses()):
            self._unknown_words.append(("status", text))
        if sign == "!=":
            return lambda view: not self._has_status(view, text)
        return self._only_with(statuses, lambda view: self._has_status(view, text))

    def _has_status(self, view: View, text: str) -> bool:
        """Return whether an item has the status *text* or a synonym, as `done` for completed."""
        choices = self.parsing.registry.statuses(view["kind"])
        return as_choice(str(view["status"] or "")) == as_choice(choice_of(text, choices) or text)

    def _read(self, field_ref: FieldRef, text: str) -> Json:
        """Parse the value in a comparison into the form that the field has in an item's JSON."""
        schema = field_ref.schema
        if schema is None or schema.value in {"comment", "any"}:
            return text
        moment = _NOW.fullmatch(text) if schema.value == "instant" else None
        if moment is not None:
            ahead_ms = 1_000 * parse_duration(moment[2]) if moment[2] else 0
            return iso(self.parsing.now_ms + (-ahead_ms if moment[1] == "-" else ahead_ms))
        return to_json(parse(schema, text, self.parsing))


def _unknown_word(name: str, word: str, known: list[str]) -> UsageError:
    if name == "stage":
        hint = f"{alternatives(word, known)}; for a field of your own, write {NEW}stage"
        return UsageError(f"{word!r:.60} is not a task stage", hint=hint)
    is_stage = as_choice(word) in STAGE_WORDS
    hint = f"it is a stage, so write: stage = {word}" if is_stage else alternatives(word, known)
    return UsageError(f"{word!r:.60} is not a known status", hint=hint)


def _tokens(text: str) -> list[tuple[str, str]]:
    """Split a filter expression into (token type, text) pairs, in reverse order."""
    tokens = []
    at = 0
    text = text.rstrip()
    while at < len(text):
        match = _TOKEN.match(text, at)
        if match is None:
            raise UsageError(
                f"the condition {text!r:.80} cannot be read starting at {text[at:]!r:.20}",
                hint="put quotes around values that contain punctuation",
            )
        tokens.append((match.lastgroup or "", match[match.lastgroup or 0]))
        at = match.end()
    return tokens[::-1]


def _number(value: Json) -> float | None:
    if isinstance(value, int | float):
        return float(value)
    try:
        return float(value) if isinstance(value, str) else None
    except ValueError:
        return None


def _is_like(value: Json, expected: Json) -> bool:
    if isinstance(value, list):
        return any(_is_like(item, expected) for item in value)
    if isinstance(value, str) and isinstance(expected, str):
        return searchable(value) == searchable(expected)
    return value == expected or (
        value is not None and _number(value) == _number(expected) is not None
    )


def _has_stage(view: View, word: str) -> bool:
    if own := view["fields"].get("stage"):
        return _is_like(own, word)
    return view.get("stage") in STAGE_WORDS.get(as_choice(word), ())


def _contains(value: Json, needle: str) -> bool:
    if isinstance(value, list):
        return any(_contains(item, needle) for item in value)
    if isinstance(value, dict):
        return _contains(value.get("text"), needle)
    return value is not None and needle in searchable(str(value))


def _is_ordered(compare: Callable[[Any, Any], bool], value: Json, expected: Json) -> bool:
    """Apply an ordering comparison such as `<` to a field's value; False if it is unset."""
    if value is None or isinstance(value, list | dict):
        return False
    numbers = _number(value), _number(expected)
    if None not in numbers:
        return compare(*numbers)
    return compare(searchable(str(value)), searchable(str(expected)))
