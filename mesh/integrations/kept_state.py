"""
`keep=`: attributes of PydanticAI's `deps` or of OpenAI's context, stored with the tools' steps.

A resumed run skips its finished tools. So a tool's step stores the whole value of each named
attribute that has changed during the call, beside the result, and a later run puts it back:

    {"$kept": {"reply": "shop 3fa2c1d0 2", "order": [5, 0], "values": {"total": …}}, "result": …}

The frameworks start the tool calls of one model reply together, some of them in threads. So a value
carries its *order*, and never replaces a later one. Before a tool is really called, the values that
other calls of the same reply have stored are put back, so that the tool continues from them.
"""

from __future__ import annotations

import itertools
import json
from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, MutableMapping
from contextlib import suppress
from contextvars import ContextVar
from functools import cached_property, partial
from typing import Any, Final, NotRequired, TypedDict

from pydantic import BaseModel

from mesh.api.sdk.errors import Fail
from mesh.api.sdk.process.context_managers import contextmanager
from mesh.api.sdk.replay.digests import digests_of
from mesh.api.sdk.values import fields_of
from mesh.core.errors import UsageError
from mesh.integrations.agent_run import AgentRun, current_steps, object_to, setting
from mesh.integrations.attributes import fitted_to_step
from mesh.integrations.objects import NotStorable, restored, stored

_KEPT: Final = "$kept"
_ABSENT: Final = object()
#: How often a value is read while a tool in another thread keeps changing its size. A guess.
_READINGS_MAX: Final = 20
#: The state of the run whose tool the calling code is in.
_ENCLOSING: Final[ContextVar[KeptState | None]] = ContextVar("mesh kept state", default=None)
#: The tool calls that the calling code is in.
_CALLS: Final[ContextVar[tuple[object, ...]]] = ContextVar("mesh tool calls", default=())


class _Value(TypedDict):
    """Without `data`, the attribute or key was deleted."""

    data: NotRequired[Any]
    #: Whether the value is still the object with which the run began. The handler may hold that
    #: object too, so it is restored in place.
    is_original: NotRequired[bool]


class _Record(TypedDict):
    reply: str
    #: Sorts the records: the number of steps in the line, and then a counter within the run.
    order: list[int]
    values: dict[str, _Value]


def names_to_keep(keep: object) -> tuple[str, ...]:
    """Return the option `keep` as a tuple. Raises UsageError."""
    if isinstance(keep, Iterable) and not isinstance(keep, str):
        names = tuple(keep)
        if all(isinstance(name, str) for name in names):
            return names
    raise UsageError(
        f"invalid keep: {keep!r:.60}", hint='pass a list of attribute names, such as ["seat"]'
    )


class KeptState:
    """The object that all tools of a run share, and the names of its attributes that are kept."""

    def __init__(self, shared: Any, names: tuple[str, ...]) -> None:
        self.shared = shared
        self.names = names
        self._originals = {name: self._get(name) for name in names}
        #: The order of the value that each attribute has now.
        self._orders: dict[str, list[int]] = {}
        self._count = itertools.count()
        #: For each running call, the values that a later run would have without that call's record.
        #: The call stores only the values that differ from these.
        self._baselines: dict[object, dict[str, str]] = {}

    @classmethod
    def of(cls, shared: object, names: tuple[str, ...]) -> KeptState:
        """Return the state of a new run. Raises Fail if a name cannot be kept."""
        enclosing = _ENCLOSING.get()
        if enclosing is not None and enclosing.shared is shared:
            # A sub-agent works on the same object.
            if set(names) <= set(enclosing.names):
                return enclosing
            names = (*enclosing.names, *names)
        state = cls(shared, names)
        for name in names:
            if state._get(name) is _ABSENT and not isinstance(shared, MutableMapping):
                raise Fail(
                    f"keep names {name!r}, but the agent's deps or context, a "
                    f"{type(shared).__name__}, has no such attribute; correct the name, or give "
                    "the attribute a first value"
                )
            state._text_of(name)
        return state

    async def tool_step(
        self, run: AgentRun, request: int, name: str, tool: str, work: Callable[[], Awaitable[Any]]
    ) -> Any:
        """Call *work* as the step *name*. The model asked for it in its reply to *request*."""
        call = partial(self._call, f"{run.label} {request}", tool, work)
        outcome = await run.tool_step(name, call)
        if not _has_record(outcome):
            return outcome
        self._restore(outcome[_KEPT])
        return outcome["result"]

    # -- storing --------------------------------------------------------------------------------

    async def _call(self, reply: str, tool: str, work: Callable[[], Awaitable[Any]]) -> Any:
        if self.names:
            for earlier in self._stored_records[reply]:
                self._restore(earlier)
        with self._watching() as baseline, self._refusing_other_changes(tool):
            with setting(_ENCLOSING, self):
                result = await work()
            record = self._record(reply, baseline)
        if record["values"] or _has_record(result):
            result = {_KEPT: record, "result": result}
        return fitted_to_step(result)

    @contextmanager
    def _watching(self) -> Iterator[dict[str, str]]:
        call = object()
        self._baselines[call] = {name: self._text_of(name) for name in self.names}
        try:
            with setting(_CALLS, (*_CALLS.get(), call)):
                yield self._baselines[call]
        finally:
            del self._baselines[call]

    def _record(self, reply: str, baseline: dict[str, str]) -> _Record:
        order = [len(current_steps().line.results), next(self._count)]
        values = {}
        for name in self.names:
            if (text := self._text_of(name)) != baseline[name]:
                values[name] = json.loads(text)
                self._orders[name] = order
                self._tell_calls_beside(name, text)
        return {"reply": reply, "order": order, "values": values}

    def _tell_calls_beside(self, name: str, text: str) -> None:
        """
        Make a newly stored value the baseline of the parallel calls.

        If one of them changes the attribute back, it then stores that change. The enclosing calls
        keep their baselines: they must store the value too, since a later run may skip the steps
        inside them.
        """
        for call, baseline in list(self._baselines.items()):
            if call not in _CALLS.get():
                baseline[name] = text

    def _text_of(self, name: str) -> str:
        """Return an attribute's `_Value` as JSON. Raises Fail."""
        value = self._get(name)
        if value is _ABSENT:
            return "{}"
        is_original = value is self._originals[name] and _can_be_filled(value)
        try:
            return json.dumps(_Value(data=_stored_at_rest(value), is_original=is_original))
        except (NotStorable, RecursionError) as error:
            raise Fail(
                f"keep names {name!r}, whose value cannot be stored; let it hold only JSON values, "
                "dataclasses or Pydantic models, without a cycle"
            ) from error

    @contextmanager
    def _refusing_other_changes(self, tool: str) -> Iterator[None]:
        before = self._digest_of_the_rest()
        yield
        if self._digest_of_the_rest() != before:
            object_to(
                f"tool {tool!r}, or one beside it, has changed its agent's "
                f"{type(self.shared).__name__}, and a resumed run would lack that change",
                "name the attribute in keep=[…], or put a cache or a client into an object of a "
                "plain class; see: mesh help --page frameworks",
            )

    def _digest_of_the_rest(self) -> str:
        rest = self.shared
        if self.names:
            members = rest if isinstance(rest, Mapping) else _attributes(rest)
            rest = {name: value for name, value in dict(members).items() if name not in self.names}
        digest, _ = digests_of(None, [rest], {}, salt="")
        return digest

    # -- restoring ------------------------------------------------------------------------------

    @cached_property
    def _stored_records(self) -> defaultdict[str, list[_Record]]:
        """What earlier runs have stored, by reply."""
        records = defaultdict(list)
        for text in list(current_steps().line.results.values()):
            if f'"{_KEPT}"' in text and _has_record(outcome := json.loads(text)):
                records[outcome[_KEPT]["reply"]].append(outcome[_KEPT])
        return records

    def _restore(self, record: _Record) -> None:
        for name, value in record["values"].items():
            # Other members can write a step, so only the program decides which names are set.
            if name in self.names and record["order"] > self._orders.get(name, []):
                self._orders[name] = record["order"]
                self._put_back(name, value)

    def _put_back(self, name: str, value: _Value) -> None:
        new = restored(value["data"]) if "data" in value else _ABSENT
        if value.get("is_original") and _fill(self._originals[name], new):
            new = self._originals[name]
        if self._get(name) is not new:
            self._set(name, new)

    # -- the attributes, or a mapping's keys ----------------------------------------------------

    def _get(self, name: str) -> Any:
        if isinstance(self.shared, MutableMapping):
            return self.shared.get(name, _ABSENT)
        return getattr(self.shared, name, _ABSENT)

    def _set(self, name: str, value: object) -> None:
        is_mapping = isinstance(self.shared, MutableMapping)
        if is_mapping and value is _ABSENT:
            del self.shared[name]
        elif is_mapping:
            self.shared[name] = value
        elif value is _ABSENT:
            delattr(self.shared, name)
        else:
            setattr(self.shared, name, value)


def _has_record(outcome: object) -> bool:
    return isinstance(outcome, dict) and outcome.keys() == {_KEPT, "result"}


def _stored_at_rest(value: object) -> Any:
    for _ in range(_READINGS_MAX - 1):
        with suppress(RuntimeError):
            return stored(value)
    return stored(value)


def _fields(value: object) -> Mapping[str, Any] | None:
    # A model may iterate over something other than its fields.
    return dict(BaseModel.__iter__(value)) if isinstance(value, BaseModel) else fields_of(value)


def _attributes(value: object) -> Mapping[str, Any]:
    return _fields(value) or getattr(value, "__dict__", {})


def _can_be_filled(value: object) -> bool:
    return isinstance(value, list | dict | set) or _fields(value) is not None


def _fill(target: Any, source: Any) -> bool:
    """Give *target* the content of *source*. Return False if they are of different kinds."""
    if not isinstance(target, type(source)):
        return False
    if isinstance(target, list):
        target[:] = source
    elif isinstance(target, dict | set):
        target.clear()
        target.update(source)
    elif (fields := _fields(source)) is not None:
        for name, member in fields.items():
            if getattr(target, name, _ABSENT) != member:
                _set_field(target, name, member)
    else:
        return False
    return True


def _set_field(target: object, name: str, member: object) -> None:
    # The value was valid when it was stored, and the object may be frozen.
    object.__setattr__(target, name, member)
    if isinstance(target, BaseModel):
        target.model_fields_set.add(name)
