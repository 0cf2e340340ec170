"""
What a value's JSON cannot say about it.

Details form a tree like the value's, without the branches that need none. They hold only the names
of classes, fields and zones. A dictionary's members are known by their positions, so that nothing
in the details needs to be masked or erased.

They are stored beside the JSON. Tags within it would change ids and keys, so that a batch that is
submitted again would pay twice. Refusing each ambiguous value would refuse most Pydantic models,
and would fail a step after its call.
"""

from __future__ import annotations

import base64
import json
import zlib
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Mapping
from datetime import datetime, time
from typing import Any, Final

from mesh.core.errors import UsageError
from mesh.core.json_values import DETAILS_BYTES_MAX, VALUE_BYTES_MAX

type Details = Mapping[str, Any]
#: A field's name, or any other member's position.
type Place = str | int

NO_DETAILS: Final[Details] = {}
#: The name of a union's member, or of a subclass.
TAG: Final = "as"
#: The class of a value under `Any`, unless it is one of JSON. Other types ignore it.
CLASS: Final = "is"
#: Likewise for the keys of a dictionary.
KEYS: Final = "keys"
#: The fields of a Pydantic model that were set, unless all were.
SET_FIELDS: Final = "set"
#: This field is assigned after its object is made, since the class would give it another value.
ASSIGNED: Final = "assign"
#: A step's result that its class could not hold. Each later run checks the constraints, and unless
#: this is 0, as for a conversion, it compares the JSON and the value again.
REFUSED: Final = "refused"
#: A step's result whose JSON lacks something: the name of that field, if it is known.
LOST: Final = "lost"
#: Beside those of a step's result: the digest of the details of its arguments.
_CALL: Final = "call"
#: The details of the members: by name, or else as a list.
MEMBERS: Final = "in"
_ZONE: Final = "zone"
_FOLD: Final = "fold"
_MAXLEN: Final = "maxlen"
_FACTORY: Final = "factory"
#: The factories of a `defaultdict` that have a name in the details.
_FACTORIES: Final[Mapping[str, Any]] = {
    "None": None,
    **{it.__name__: it for it in (list, dict, set, int, float, str, deque, Counter, OrderedDict)},
}

#: Longer details are compressed. Those of a long list repeat themselves.
_PLAIN_BYTES_MAX: Final = 1_000
_EXPANDED_BYTES_MAX: Final = 32 * VALUE_BYTES_MAX


def details_at(details: Details, place: Place) -> Details:
    """Return the details of a member."""
    if MEMBERS not in details:
        return NO_DETAILS
    members: list[Details] | dict[Place, Details] = details[MEMBERS]
    if isinstance(members, dict):
        return members.get(place, NO_DETAILS)
    if isinstance(place, int) and place < len(members):
        return members[place]
    return NO_DETAILS


def with_members(details: Details, members: Mapping[Any, Details]) -> Details:
    """Return *details* with those of these *members* replaced. Their places are of one kind."""
    if isinstance(next(iter(members)), str):
        return {**details, MEMBERS: {**details.get(MEMBERS, {}), **members}}
    count = max(len(details.get(MEMBERS, ())), max(members) + 1)
    listed = [members.get(place) or details_at(details, place) for place in range(count)]
    return {**details, MEMBERS: listed}


def as_in_0_12(details: Details) -> Details:
    """Return *details* without those that 0.12.0 did not store."""
    if CLASS in details:
        return NO_DETAILS
    kept = {name: it for name, it in details.items() if name not in {KEYS, _MAXLEN, _FACTORY}}
    match details.get(MEMBERS):
        case list(members):
            kept[MEMBERS] = list(map(as_in_0_12, members))
        case dict(members):
            kept[MEMBERS] = {name: as_in_0_12(it) for name, it in members.items()}
    return kept


# -- state: zones, the length of a deque, and the factory of a `defaultdict` --------------------

HAVE_STATE: Final = (datetime, time, deque, defaultdict)


def state_details(value: object) -> dict[str, Any]:
    """Return what a value of `HAVE_STATE` has beside its members or its ISO form."""
    if isinstance(value, deque):
        return {} if value.maxlen is None else {_MAXLEN: value.maxlen}
    if isinstance(value, defaultdict):
        name = next((name for name, it in _FACTORIES.items() if it is value.default_factory), None)
        return {} if name is None else {_FACTORY: name}
    return zone_details(value) if isinstance(value, datetime | time) else {}


def with_state(value: Any, details: Details) -> Any:
    """Return *value* with the state in its *details*."""
    if isinstance(value, datetime | time):
        return _with_zone(value, details)
    if _MAXLEN in details and isinstance(value, deque):
        return type(value)(value, details[_MAXLEN])
    if _FACTORY in details and isinstance(value, defaultdict):
        value.default_factory = _FACTORIES[details[_FACTORY]]
    return value


def zone_name(value: datetime | time) -> str | None:
    # In pytz, the name is called `zone`.
    return getattr(value.tzinfo, "key", None) or getattr(value.tzinfo, "zone", None)


def zone_details(value: datetime | time) -> dict[str, Any]:
    """Return what the ISO form of *value* lacks. That form has only an offset."""
    details: dict[str, Any] = {}
    if name := zone_name(value):
        details[_ZONE] = name
    if value.fold:
        details[_FOLD] = 1
    return details


def _with_zone(value: datetime | time, details: Details) -> datetime | time:
    from zoneinfo import ZoneInfo  # noqa: PLC0415 - slow to import

    zone = ZoneInfo(details[_ZONE]) if _ZONE in details else value.tzinfo
    zoned = value.replace(tzinfo=zone, fold=details.get(_FOLD, 0))
    if isinstance(value, datetime) and zoned.utcoffset() != value.utcoffset():
        # This machine has other rules for the zone than the sender. The instant matters most.
        return value.astimezone(zone)
    return zoned


# -- the stored text ----------------------------------------------------------------------------


def details_text(details: Details, what: str) -> str:
    """Return ASCII text, which is empty without details. The UsageError is about *what*."""
    if not details:
        return ""
    text = json.dumps(details, separators=(",", ":"))
    is_readable = len(text) <= _EXPANDED_BYTES_MAX
    if len(text) > _PLAIN_BYTES_MAX:
        text = base64.b64encode(zlib.compress(text.encode())).decode()
    if len(text) > DETAILS_BYTES_MAX or not is_readable:
        raise UsageError(
            f"{what} has too many members whose class, zone or set fields differ",
            hint="divide it, or attach it to the task as a file: m.attach(task, path)",
        )
    return text


def with_call(text: str, call: str) -> str:
    """Add the digest of a *call* to stored details. A worker of 0.12.0 ignores it there."""
    return details_text({**details_in(text), _CALL: call}, "a step")


def without_call(text: str) -> tuple[str, str | None]:
    """Undo `with_call`. A step from before 0.13.0 has no digest."""
    try:
        details = dict(details_in(text))
    except UsageError:
        return text, None  # Reading the result reports that.
    call = details.pop(_CALL, None)
    return details_text(details, "a step"), call


def details_in(text: str) -> Details:
    """Read what `details_text` has returned. Raises UsageError if the text is damaged."""
    if not text:
        return NO_DETAILS
    try:
        if not text.startswith("{"):
            compressed = base64.b64decode(text)
            text = zlib.decompressobj().decompress(compressed, _EXPANDED_BYTES_MAX).decode()
        return dict(json.loads(text))
    except (ValueError, TypeError, RecursionError, zlib.error) as error:
        raise UsageError(f"the details of a value are damaged: {error}") from None
