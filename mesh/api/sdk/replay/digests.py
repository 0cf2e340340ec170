"""
Digests of a step's call, which tell whether two calls are for the same thing.

*Data* is what has a JSON form, and also sets, bytes, and mappings with other keys. A client or a
lock is not data: it differs between two processes, and says nothing about the item at hand. The
data beside it in a dictionary or a model still counts.

The digest of the data ignores its classes, zones and set fields, as in earlier releases.
Those *details* have a digest of their own.

A function's *surroundings* are its closure, defaults and `self`. They may hold a whole data set,
so only a bounded part of them is read, and a large value is *abridged* to its size and a sample.
`contents` tells such values apart where that matters.
"""

from __future__ import annotations

import hashlib
import re
import sys
from collections import UserDict, deque
from collections.abc import (
    Callable,
    ItemsView,
    Iterable,
    Iterator,
    KeysView,
    Mapping,
    Sequence,
    ValuesView,
)
from contextlib import contextmanager, suppress
from datetime import datetime, time
from enum import Enum
from functools import cache, partial
from itertools import islice
from numbers import Number
from types import (
    BuiltinMethodType,
    ClassMethodDescriptorType,
    CodeType,
    FunctionType,
    MappingProxyType,
    MethodDescriptorType,
    MethodType,
    MethodWrapperType,
    ModuleType,
    NoneType,
    SimpleNamespace,
    WrapperDescriptorType,
)
from typing import Any, Final

from crdt.classes import field, frozen
from mesh.api.sdk.documents import Worknode
from mesh.api.sdk.replay.contents import Contents
from mesh.api.sdk.typed.details import zone_details
from mesh.api.sdk.values import field_names, fields_of, usual_form

#: How many members are read of an argument, and of a value in a closure or in `self`. The second
#: limit is lower because a closure may hold a whole data set, and is read at each call. Guesses.
_ARGUMENT_MEMBERS_MAX: Final = 100_000
_SURROUNDING_MEMBERS_MAX: Final = 1_000
#: How many bytes or characters of one call's surroundings are read before values are abridged, and
#: how many members the sample of such a value has. Guesses.
_SURROUNDING_BYTES_MAX: Final = 256 * 1024
_SAMPLE_MEMBERS: Final = 128
#: Other mappings and sequences may fetch each member from a disk or a server.
_CONTAINERS_IN_MEMORY: Final = (dict, list, tuple, deque, range, MappingProxyType, UserDict)
#: Begins the digest of a call with an abridged value. The digests that 0.8.0 has stored are never
#: abridged.
ABRIDGED: Final = "~"
_DEPTH_MAX: Final = 40
_NO_DATA: Final = "?"
_OF_JSON: Final[frozenset[type]] = frozenset({str, int, float, bool, NoneType, list, dict})
#: How many functions are read for one call: the step's own, and those in arguments and closures.
_FUNCTIONS_MAX: Final = 20
#: Before Python 3.12, a comprehension is a function, and so part of the names of lambdas in it.
_COMPREHENSION: Final = re.compile(r"<(?:list|set|dict)comp>\.")
#: The callables that digests know only by their class, although they have a name.
_NAMED_BUILT_INS: Final = (
    ClassMethodDescriptorType,
    MethodDescriptorType,
    MethodWrapperType,
    WrapperDescriptorType,
    type(cache(len)),
)


@frozen
class Fingerprint:
    """
    A call's function and arguments, with the function's closure and `self`.

    Attributes:
        digest: Covers the data, and is the same in any process.
        details: Covers the details of the arguments; empty if they are plain JSON.
        identities: The ids of the objects that are not data, and the hashes of abridged texts. They
            are valid only within one run.
        objects: Keeps those objects alive, so that Python does not reuse their ids.
        functions: Covers the names of the function, and of those among its arguments.
        uncompared: Identifies the parts of the arguments that are not compared between runs. It is
            valid only within one run.
        contents: The abridged values. Calls with equal fingerprints may still differ in these.
        portable_digest: Like `digest`, but equal in all versions of Python.
        portable_functions: Likewise for `functions`. It ignores the order of a lambda's names.
    """

    digest: str = ""
    identities: tuple[int, ...] = ()
    objects: tuple[object, ...] = field(default=(), eq=False)
    functions: str = field(default="", eq=False)
    uncompared: tuple[object, ...] = field(default=(), eq=False)
    contents: Contents = field(factory=Contents, eq=False)
    portable_digest: str = field(default="", eq=False)
    portable_functions: str = field(default="", eq=False)
    details: str = ""

    def continues(self, earlier: Fingerprint) -> bool:
        """Whether this call goes on with the conversation of *earlier*, which fixes their order."""
        messages = self._messages()
        if not (earlier_messages := earlier._messages()):
            return bool(messages)
        return earlier_messages[-1] in messages[:-1]

    def _messages(self) -> list[object]:
        return next((it.messages for it in self.objects if isinstance(it, Uncompared)), [])


class Uncompared:
    """An argument that may say which item a call is for, but may also differ between runs."""

    def __init__(self, context: object, messages: object = None) -> None:
        reader = _Reader()
        text = reader.read_surroundings((context, messages))
        self.identity = (_digest([text]), *reader.identities())
        #: The conversation that an agent's run is given.
        self.messages: list[object] = list(messages) if isinstance(messages, list) else []
        self._objects = reader.objects


def digests_of(
    function: Callable[..., Any] | None, args: Iterable[Any], kwargs: Mapping[str, Any], salt: str
) -> tuple[str, Fingerprint]:
    """
    Return the digest of the arguments that are data, or "" if none is; and the fingerprint.

    What a `partial` has bound counts as arguments, also if the `partial` is itself an argument.

    Only calls with the same *salt* have equal digests. It also keeps the digest of a short secret
    from being looked up in a table.
    """
    reader = _Reader()
    data = []
    everything = []
    uncompared: list[object] = []
    while isinstance(function, partial):
        args = (*function.args, *args)
        kwargs = {**function.keywords, **kwargs}
        function = function.func
    arguments = _by_place(args, kwargs)
    for place, value in arguments:
        objects_before = len(reader.objects)
        text = reader.read(value, _ARGUMENT_MEMBERS_MAX)
        everything.append(f"{place}={text}")
        if len(reader.objects) > objects_before:
            # The argument may contain a function, whose closure is not an explicit argument. So
            # read the argument again without looking into functions.
            data_reader = _Reader(functions_max=0)
            text = data_reader.read(value, _ARGUMENT_MEMBERS_MAX)
            uncompared += [it for it in data_reader.objects if not _is_function(it)]
        if text != _NO_DATA:
            data.append(f"{place}={text}")
    may_have_details = bool(data) and not reader.is_plain
    if function is not None:
        everything.append(reader.read_function(function))
    functions = list(filter(callable, (function, *(value for _, value in arguments))))
    mark = ABRIDGED if reader.has_abridged else ""
    digest = _digest([salt, *everything])
    portable = [_COMPREHENSION.sub("", text) for text in everything]
    fingerprint = Fingerprint(
        mark + digest,
        reader.identities(),
        (*reader.objects, *uncompared),
        _digest([salt, *map(_name_of_function, functions)]),
        tuple(it.identity if isinstance(it, Uncompared) else id(it) for it in uncompared),
        Contents(reader.sampled),
        mark + (digest if portable == everything else _digest([salt, *portable])),
        _digest([salt, *map(_portable_name, functions)]),
        details_digest([value for _, value in arguments], salt) if may_have_details else "",
    )
    return _digest([salt, *data]) if data else "", fingerprint


def details_digest(values: Iterable[object], salt: str) -> str:
    """Return the digest of the data in *values* with its details; "" if it has none."""
    reader = _ReaderOfDetails(functions_max=0)
    texts = [reader.read(value, _ARGUMENT_MEMBERS_MAX) for value in values]
    data = [text for text in texts if text != _NO_DATA]
    return _digest([salt, *data]) if reader.has_details else ""


def _is_function(value: object) -> bool:
    return isinstance(value, FunctionType | MethodType | BuiltinMethodType | partial)


def _name_of_function(function: object) -> str:
    """Return a function's name; for a lambda, the names and string constants that it uses."""
    if isinstance(function, partial):
        return _name_of_function(function.func)
    if isinstance(function, FunctionType) and function.__name__ == "<lambda>":
        code = function.__code__
        texts = [it for it in code.co_consts if isinstance(it, str)]
        return " ".join([*code.co_names, *code.co_freevars, *texts])
    return _own_name(function)


def _portable_name(function: object) -> str:
    while isinstance(function, partial):
        function = function.func
    if isinstance(function, FunctionType) and function.__name__ == "<lambda>":
        code = function.__code__
        return " ".join(sorted({*_names_in(code), *code.co_freevars}))
    return _own_name(function)


def _names_in(code: CodeType) -> Iterator[str]:
    """Yield the names and string constants, also those of comprehensions that are not inlined."""
    yield from code.co_names
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from _names_in(constant)
        elif isinstance(constant, str):
            yield constant


def qualified_name(function: object) -> str:
    """
    Return a name for spans and metrics, which comes from the code and never from its data.

    An integration gives its functions a `public_name`, since their own names are part of digests.
    """
    while isinstance(function, partial):
        function = function.func
    if isinstance(function, _NAMED_BUILT_INS):
        return str(getattr(function, "__qualname__", None) or _own_name(function))
    public_name = vars(function).get("public_name") if isinstance(function, FunctionType) else None
    return str(public_name or _own_name(function))


def _own_name(function: object) -> str:
    is_named = isinstance(function, FunctionType | MethodType | BuiltinMethodType | type)
    return str(getattr(function if is_named else type(function), "__qualname__", ""))


def _by_place(args: Iterable[Any], kwargs: Mapping[str, Any]) -> list[tuple[int | str, Any]]:
    return [*enumerate(args), *sorted(kwargs.items())]


class _Reader:
    """Turns values into text that is equal for equal data, and collects what is not data."""

    def __init__(self, functions_max: int = _FUNCTIONS_MAX) -> None:
        self._functions_max = functions_max
        self.objects: list[object] = []
        self._members_left = 0
        self._functions: list[object] = []
        self.has_abridged = False
        #: Whether all that was read is of the classes of JSON.
        self.is_plain = True
        #: The values of which only a sample was read.
        self.sampled: list[object] = []
        self._is_in_surroundings = False
        self._bytes_left = _SURROUNDING_BYTES_MAX
        self._hashes: list[int] = []

    def identities(self) -> tuple[int, ...]:
        return (*map(id, self.objects), *self._hashes)

    def read(self, value: object, members_max: int) -> str:
        outer_members_left = self._members_left
        self._members_left = members_max
        try:
            return self._text(value, 0)
        except Exception:  # noqa: BLE001 - another thread has changed it, or its own code has failed
            return self._object(value)
        finally:
            self._members_left = outer_members_left

    def read_function(self, function: Any) -> str:
        """
        Return a text for a function's name, defaults, closure, bound arguments and `self`.

        The function's id would not do, since each evaluation of a `lambda` or a bound method
        creates a new object.
        """
        if any(function is earlier for earlier in self._functions):
            return "as before"
        self._functions.append(function)
        if isinstance(function, partial):
            bound = (function.args, function.keywords)
            given = " ".join(self.read(it, _SURROUNDING_MEMBERS_MAX) for it in bound)
            return f"{self.read_function(function.func)} {given}"
        if isinstance(function, MethodType):
            return f"{self.read_function(function.__func__)} {self._read_self(function.__self__)}"
        if isinstance(function, BuiltinMethodType):
            return f"{function.__name__} {self._read_self(function.__self__)}"
        if not isinstance(function, FunctionType):
            return self._read_self(function)
        self.objects.append(function.__code__)
        values = [function.__defaults__, function.__kwdefaults__]
        for cell in function.__closure__ or ():
            with suppress(ValueError):  # The variable has no value yet.
                values.append(cell.cell_contents)
        return f"{function.__qualname__} {self.read_surroundings(values)}"

    def read_surroundings(self, values: Iterable[object]) -> str:
        was_in_surroundings = self._is_in_surroundings
        self._is_in_surroundings = True
        try:
            return " ".join(self.read(value, _SURROUNDING_MEMBERS_MAX) for value in values)
        finally:
            self._is_in_surroundings = was_in_surroundings

    def _read_self(self, owner: object) -> str:
        attributes = getattr(owner, "__dict__", None)
        if not attributes or isinstance(owner, type | ModuleType | Mapping):
            return self.read_surroundings([owner])
        # Skip callable attributes. An API client stores bound methods of its components, and the
        # attributes of those components change with each request.
        own = {name: value for name, value in attributes.copy().items() if not callable(value)}
        return f"{type(owner).__qualname__} {self.read_surroundings([own])}"

    def _text(self, value: Any, depth: int) -> str:
        self._members_left -= 1
        if self._members_left < 0 or depth > _DEPTH_MAX:
            return "…"
        if type(value) not in _OF_JSON:
            self.is_plain = False
        if self._is_in_surroundings and (abridged := self._abridged(value)) is not None:
            self.has_abridged = True
            return abridged
        if (scalar := _scalar_text(value)) is not None:
            return scalar
        text_of = partial(self._text, depth=depth + 1)
        if (fields := _named_members(value)) is not None:
            items = islice(fields.items(), self._members_left)
            texts = sorted(f"{text_of(key)}:{text_of(member)}" for key, member in items)
            return f"{{{len(fields)} {','.join(texts)}}}"
        if isinstance(value, Sequence | KeysView | ValuesView | ItemsView):
            return f"[{len(value)} {','.join(map(text_of, islice(value, self._members_left)))}]"
        if isinstance(value, set | frozenset):
            # Each process iterates a set in another order, so its first members differ between
            # runs. Of a set that is too large to read whole, only the size counts.
            members = value if len(value) <= self._members_left else ()
            with self._abridging_all():
                return f"<{len(value)} {','.join(sorted(map(text_of, members)))}>"
        is_function = isinstance(value, FunctionType | MethodType | partial)
        if is_function and len(self._functions) < self._functions_max:
            return self.read_function(value)
        if isinstance(value, partial):
            self.objects.append(value)
            bound = {place: text_of(it) for place, it in _by_place(value.args, value.keywords)}
            data = [f"{place}={text}" for place, text in bound.items() if text != _NO_DATA]
            return f"({','.join(data)})" if data else _NO_DATA
        return self._object(value)

    def _abridged(self, value: Any) -> str | None:
        """Return the size and a sample of a value that is too costly to read; otherwise None."""
        if isinstance(value, str | bytes | bytearray):
            if self._may_read(len(value)):
                return None
            self.sampled.append(value)
            if not isinstance(value, bytearray):
                # Python computes this only once for each object.
                self._hashes.append(hash(value))
            return f"{len(value)} {value[:: len(value) // _SAMPLE_MEMBERS]!r}"
        if _is_array(value):
            if self._may_read(value.nbytes):
                return None
            self.sampled.append(value)
            sample = value.flat[:: max(1, value.size // _SAMPLE_MEMBERS)]
            return f"{value.shape} {_scalar_text(sample)}"
        is_container = isinstance(value, Mapping | Sequence)
        may_fetch = is_container and not isinstance(value, _CONTAINERS_IN_MEMORY)
        if may_fetch and len(value) > _SAMPLE_MEMBERS:
            return f"{type(value).__qualname__} {len(value)}"
        return None

    def _may_read(self, size: int) -> bool:
        if size > max(self._bytes_left, 2 * _SAMPLE_MEMBERS):
            return False
        self._bytes_left -= size
        return True

    @contextmanager
    def _abridging_all(self) -> Iterator[None]:
        """Abridge every large value in the block, so that the order of reading does not matter."""
        bytes_left = self._bytes_left
        self._bytes_left = 0
        try:
            yield
        finally:
            self._bytes_left = bytes_left

    def _object(self, value: object) -> str:
        self.objects.append(value)
        return _NO_DATA


class _ReaderOfDetails(_Reader):
    """Puts the details of each value before its text."""

    has_details = False

    def _text(self, value: Any, depth: int) -> str:
        text = super()._text(value, depth)
        if text in {_NO_DATA, "…"} or not (details := _details_text(value)):
            return text
        self.has_details = True
        return f"{details}:{text}"


def _details_text(value: Any) -> str:
    cls = value.__class__
    # A framework restores a subclass of a JSON class as that class.
    is_json = isinstance(value, tuple(_OF_JSON)) and not isinstance(value, Enum)
    if (is_json and field_names(cls) is None) or isinstance(value, Worknode | partial):
        return ""
    # Modules get renamed, and a generic model is the same with or without its arguments.
    parts = [cls.__name__.partition("[")[0]]
    if isinstance(value, datetime | time):
        parts += map(str, zone_details(value).items())
    return " ".join([*parts, *sorted(getattr(value, "__pydantic_fields_set__", ()))])


def _named_members(value: Any) -> Mapping[Any, Any] | None:
    if isinstance(value, SimpleNamespace):
        return vars(value)
    return value if isinstance(value, Mapping) else fields_of(value)


def _scalar_text(value: Any) -> str | None:
    if isinstance(value, Worknode):
        # A task's snapshot differs in each run.
        return repr(value.id)
    is_secret = hasattr(type(value), "get_secret_value")  # Pydantic's, such as an account number.
    value = usual_form(value.get_secret_value() if is_secret else value)
    if isinstance(value, str):
        return f"{len(value)}'{value}"
    if isinstance(value, Number | None):
        return str(value)
    if isinstance(value, bytes | bytearray):
        return hashlib.blake2b(value).hexdigest()
    return hashlib.blake2b(value.tobytes()).hexdigest() if _is_array(value) else None


def _is_array(value: Any) -> bool:
    """Whether *value* is a NumPy array or scalar that holds data, and not Python objects."""
    numpy = sys.modules.get("numpy")
    is_numpys = numpy is not None and isinstance(value, numpy.ndarray | numpy.generic)
    return is_numpys and not value.dtype.hasobject


def _digest(texts: Iterable[str]) -> str:
    digest = hashlib.blake2b(digest_size=8)
    for text in texts:
        digest.update(text.encode(errors="surrogatepass") + b"\0")
    return digest.hexdigest()
