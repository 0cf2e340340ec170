"""
The one check: whether a value has arrived as it was sent, and which details it needs for that.

A value of its declared class, or under `Any`, must arrive equal: with that class, its zone, its set
fields and its private attributes. Any other value is *converted*, as a dictionary is to a
dataclass, and must lose nothing by that.
"""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Callable, Mapping
from contextlib import suppress
from datetime import date, datetime, time
from decimal import Decimal
from functools import partial
from typing import Any, Final
from uuid import UUID

from mesh.api.sdk.typed.details import (
    ASSIGNED,
    CLASS,
    HAVE_STATE,
    KEYS,
    NO_DETAILS,
    SET_FIELDS,
    TAG,
    Details,
    details_at,
    state_details,
    with_members,
    zone_details,
    zone_name,
)
from mesh.api.sdk.typed.forms import in_order, key_text
from mesh.api.sdk.typed.members import (
    COLLECTIONS,
    are_equal,
    is_model,
    is_record,
    members_of,
    without_arguments,
)
from mesh.api.sdk.typed.private_state import is_response, lost_attribute
from mesh.api.sdk.typed.records import Model, Record
from mesh.api.sdk.typed.shapes import SCALARS, UNKNOWN, UNTYPED, Anything, Dictionary, Misfit, Shape
from mesh.api.sdk.values import usual_form

#: If two values of one of these classes are equal, no program could tell them apart.
_WHOLLY_COMPARED: Final = frozenset({*SCALARS, date, UUID})
_OF_JSON: Final = frozenset({*SCALARS, list, dict})


class Change(Misfit):
    """A part of a value fits its type, but has arrived as another value."""

    #: The name of the innermost field on its path.
    field = ""


class Loss(Change):
    """A private attribute has lost its value, which not even a conversion may cause."""


def details_of(
    value: Any, declared: Shape, *, may_convert_records: bool, is_lenient: bool = False
) -> Details:
    """
    Return the tags, classes, state and set fields of *value*.

    Unless it *may_convert_records*, a record of another class gets its own name as its tag. It then
    cannot be read until the annotation names that class. So does a value whose class `Any` cannot
    restore, unless it *is_lenient*: within a converted record, or a library's response.
    """
    shape = declared.narrowed(value)
    if shape is UNTYPED:
        return NO_DETAILS
    cls = type(value)
    details = state_details(value) if isinstance(value, HAVE_STATE) else {}
    if shape is not declared and (tag := declared.tag_of(value)):
        details[TAG] = tag
    if isinstance(shape, Anything):
        if (kept := shape.of_class(cls)) is None and not is_lenient:
            name = without_arguments(cls).__name__
            return {CLASS: UNKNOWN + name, **({TAG: name} if is_record(cls) else {})}
        if kept is not None and cls not in _OF_JSON:
            details[CLASS] = cls.__name__
        shape = kept or shape.required("dict" if is_record(cls) else "str")
    if is_record(cls):
        is_converted = not shape.owns(value)
        if is_converted and isinstance(shape, Record) and not may_convert_records:
            return {TAG: without_arguments(cls).__name__}
        is_lenient = is_lenient or is_response(cls) or (is_converted and may_convert_records)
        details |= _set_fields(value, shape)
        if is_model(cls) and not isinstance(shape, Record):
            # Only a dump has its members in the order of the JSON.
            value = value.model_dump(warnings=False)
    details |= _details_of_keys(value, shape, is_lenient=is_lenient)
    of_member = partial(details_of, may_convert_records=may_convert_records, is_lenient=is_lenient)
    return _with_details_of_members(details, value, shape, of_member)


def _with_details_of_members(
    details: Details, value: Any, shape: Shape, of_member: Callable[[Any, Shape], Details]
) -> Details:
    members = {}
    for position, (name, member) in enumerate((members_of(value) or {}).items()):
        inner = shape.at(name)
        if member is None or type(member) is inner.json_class:
            continue
        if type(member) in SCALARS and isinstance(inner, Anything):
            continue
        if found := of_member(member, inner):
            members[name if shape.has_names else position] = found
    return with_members(details, members) if members else details


def _set_fields(value: Any, shape: Shape) -> Details:
    if not (isinstance(shape, Model) and shape.owns(value)):
        return NO_DETAILS
    set_fields = shape.fields.keys() & value.__pydantic_fields_set__
    return {SET_FIELDS: sorted(set_fields)} if len(set_fields) < len(shape.fields) else NO_DETAILS


def _details_of_keys(value: Any, shape: Shape, *, is_lenient: bool) -> Details:
    if not (isinstance(shape, Dictionary) and isinstance(value, Mapping)):
        return NO_DETAILS
    declared = shape.fields[0].shape
    if not isinstance(declared, Anything) or (classes := set(map(type, value))) <= {str}:
        return NO_DETAILS
    if len(classes) == 1 and declared.of_class(cls := classes.pop()):
        return {KEYS: cls.__name__}
    names = " or ".join(sorted({type(key).__name__ for key in value}))
    return NO_DETAILS if is_lenient else {KEYS: f"{UNKNOWN}{names} as a key"}


def check_constraints(value: Any, declared: Shape) -> None:
    """Raise Misfit if *value* or a member breaks the constraints of its annotation."""
    shape = declared.narrowed(value)
    if misfit := declared.violation(value) or (shape is not declared and shape.violation(value)):
        raise misfit
    if isinstance(shape, Model | Anything) or shape is UNTYPED:
        return  # A model has checked its members.
    for name, member in (members_of(value) or {}).items():
        try:
            if isinstance(shape, Dictionary):
                check_constraints(name, shape.fields[0].shape)
            check_constraints(member, shape.at(name))
        except Misfit as misfit:
            misfit.path.insert(0, name)
            raise


def compare(
    sent: Any, arrived: Any, declared: Shape, details: Details, form_of: Callable[[Any], Any]
) -> Details:
    """
    Return *details* itself if *arrived* is what was *sent*, or else further details to try.

    Those assign each field that its class has changed. Raises Change if no details can help.
    *form_of* has given the value its JSON.
    """
    shape = declared.narrowed(sent)
    is_any = isinstance(shape, Anything)
    if isinstance(shape, Anything):
        kept = shape.named(details[CLASS]) if CLASS in details else shape.of_class(type(sent))
        shape = kept or UNTYPED
    is_own = shape.owns(sent)
    if not is_own:
        sent, arrived = _comparable(sent, arrived, form_of)
    elif type(sent) is not type(arrived) and not shape.owns(arrived):
        if shape is declared or is_any or TAG in details:
            raise _change_of_class(sent, arrived)
        # A model has chosen another member of a union than we would.
        return {**details, TAG: declared.tag_for(shape)}
    elif type(shape) is Model:
        details = _with_set_fields(sent, arrived, shape, details)
    before = members_of(sent)
    after = members_of(arrived)
    if before is None or after is None:
        _compare_wholly(sent, arrived, shape)
        return details
    is_own_record = is_own and is_record(type(sent))
    if not is_own_record:
        after = _paired(sent, arrived, before, after)
    may_assign = is_own_record and isinstance(shape, Record) and shape.is_result
    further = _compare_members(before, after, shape, details, form_of, may_assign=may_assign)
    if is_own and further is details:
        _compare_state(sent, arrived, is_record=is_own_record)
    return further


def _compare_wholly(sent: object, arrived: object, shape: Shape) -> None:
    if shape is not UNTYPED and isinstance(sent, datetime | time):
        _compare_zones(sent, arrived)
    if not _is_same(sent, arrived):
        raise _change(sent, arrived)


def _compare_state(sent: Any, arrived: Any, *, is_record: bool) -> None:
    """Compare what two values of one class have beside their members."""
    if is_record and (name := lost_attribute(sent, arrived)):
        change = Loss("is no field, so its value is not stored", name)
        change.field = name
        raise change
    if isinstance(sent, defaultdict) and sent.default_factory is not arrived.default_factory:
        raise Change("has a default_factory that cannot be stored, unlike `list` or `int`")
    if isinstance(sent, deque) and sent.maxlen != arrived.maxlen:
        raise Change(f"had the maxlen {sent.maxlen}, and has {arrived.maxlen}")


def _compare_members(
    before: Mapping[Any, Any],
    after: Mapping[Any, Any],
    shape: Shape,
    details: Details,
    form_of: Callable[[Any], Any],
    *,
    may_assign: bool,
) -> Details:
    further = {}
    for position, (name, member) in enumerate(before.items()):
        other = after.get(name)
        if type(member) is type(other) and type(member) in _WHOLLY_COMPARED and member == other:
            continue
        place = name if shape.has_names else position
        known = details and details_at(details, place)
        try:
            found = compare(member, other, shape.at(name), known, form_of)
        except Change as change:
            if ASSIGNED in known or not may_assign:
                change.path.insert(0, name)
                change.field = change.field or (name if isinstance(shape, Record) else "")
                raise
            found = {**known, ASSIGNED: 1}
        if found is not known:
            further[place] = found
    return with_members(details, further) if further else details


def _comparable(sent: Any, arrived: Any, form_of: Callable[[Any], Any]) -> tuple[Any, Any]:
    """Return the two sides of a conversion in like forms. Raises Change if it changes a class."""
    if hasattr(sent, "tolist"):  # Of NumPy.
        sent = sent.tolist()
    if is_model(type(sent)) and not is_record(type(arrived)):
        sent = form_of(sent)
    if getattr(arrived, "__pydantic_root_model__", False) and not is_model(type(sent)):
        arrived = arrived.root
    if is_record(type(sent)) and is_record(type(arrived)):
        if without_arguments(type(sent)) is not without_arguments(type(arrived)):
            raise _change_of_class(sent, arrived)
    elif isinstance(sent, set | frozenset | deque) and isinstance(arrived, list | tuple):
        # A list is no usual form of these, so only their own type restores them.
        raise _change_of_class(sent, arrived)
    elif isinstance(sent, list | tuple) and isinstance(arrived, set | frozenset):
        sent = in_order(sent)
    return sent, arrived


def _change_of_class(sent: object, arrived: object) -> Change:
    return Change(f"was a {_class_name(sent, arrived)}, and is a {_class_name(arrived, sent)}")


def _with_set_fields(sent: Any, arrived: Any, shape: Shape, details: Details) -> Details:
    """Name the set fields even if all are set, if the model has not read them all."""
    set_fields = shape.fields.keys() & sent.__pydantic_fields_set__
    if set_fields == shape.fields.keys() & arrived.__pydantic_fields_set__:
        return details
    if SET_FIELDS in details:
        raise Change("has other fields set")
    return {**details, SET_FIELDS: sorted(set_fields)}


def _compare_zones(sent: datetime | time, arrived: object) -> None:
    if not isinstance(arrived, datetime | time):
        return
    zone = sent.tzinfo
    if zone is not None and zone.utcoffset(None) is None and zone_name(sent) is None:
        raise Change(f"has the zone {zone!r:.60}, which lacks a name such as `ZoneInfo` has")
    if zone_details(sent) != zone_details(arrived):
        raise _change(zone, arrived.tzinfo)


def _class_name(value: object, other: object) -> str:
    cls = type(value)
    is_namesake = cls.__name__ == type(other).__name__
    return f"{cls.__module__}.{cls.__qualname__}" if is_namesake else cls.__name__


def _paired(
    sent: Any, arrived: Any, before: Mapping[Any, Any], after: Mapping[Any, Any]
) -> Mapping[Any, Any]:
    """Return the members that have arrived, under the names that they were sent with."""
    if isinstance(sent, COLLECTIONS) or isinstance(arrived, COLLECTIONS):
        are_collections = isinstance(sent, COLLECTIONS) and isinstance(arrived, COLLECTIONS)
        # A named tuple may add its defaults.
        is_completed = hasattr(arrived, "_fields") and len(after) > len(before)
        if not are_collections or not (is_completed or len(before) == len(after)):
            raise _change(sent, arrived)
    elif isinstance(sent, Mapping) and isinstance(arrived, Mapping):
        if list(before) != list(after):
            after = {**{key_text(key): it for key, it in after.items()}, **after}
            if len(sent) != len(arrived) or not all(key in after for key in before):
                raise Change(f"had the keys {list(sent)!r:.60}, and has {list(arrived)!r:.60}")
        for key, other in zip(sent, arrived, strict=True):
            if isinstance(key, datetime | time) and key == other:
                _compare_zones(key, other)
    elif isinstance(sent, Mapping) and is_model(type(arrived)):
        fields = type(arrived).model_fields.items()
        return {**{it.alias: after.get(name) for name, it in fields if it.alias}, **after}
    return after


def _is_same(sent: Any, arrived: Any) -> bool:
    """Whether the two are equal, or one is the other's JSON form, as for a date and its text."""
    if are_equal(sent, arrived):
        return True
    with suppress(Exception):
        if isinstance(arrived, Decimal) and isinstance(sent, float):
            return Decimal(str(sent)) == arrived
        if isinstance(sent, str) and not isinstance(arrived, tuple(SCALARS)):
            return members_of(arrived) is None
        if isinstance(sent, date | time) and isinstance(arrived, str):
            # Pydantic writes UTC as `Z`.
            return bool(sent.fromisoformat(arrived).isoformat() == sent.isoformat())
        return are_equal(usual_form(sent), usual_form(arrived))
    return False


def _change(sent: object, arrived: object) -> Change:
    return Change(f"was {sent!r:.60}, and is {arrived!r:.60}")
