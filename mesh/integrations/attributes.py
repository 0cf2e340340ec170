"""
Leaves out the attributes of dataclasses with which a step would exceed its limits.

Fields are always kept. Only the other attributes are left out, since a later run often never reads
them.

Refusing such a value would break graphs that never resume. Calling `__post_init__` again would run
code on values that other members can write.
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Callable, Iterator
from typing import Any

from mesh.api.sdk.current import current_task
from mesh.api.sdk.journal import Journal
from mesh.integrations.objects import ATTRIBUTES, CLASS, LOST, warn_of_missing


def fitted_to_step(data: Any) -> Any:
    """Return as much of the stored form *data* as a step of the current task can store."""
    return fitted(data, Journal(current_task()).can_store)


def fitted(data: Any, fits: Callable[[Any], bool]) -> Any:
    """
    Return the stored form *data* with as many attributes as *fits* allows; warn of the others.

    Small attributes are preferred. If *data* is too large even without any, it is returned whole.
    """
    sizes: Counter[str] = Counter()
    for form in _objects(data):
        for name in form.get(LOST, ()):
            warn_of_missing(name, "its value cannot be stored")
        for name in form.get(ATTRIBUTES, ()):
            sizes[_full_name(form, name)] += len(json.dumps(form["value"][name]))
    left_out = set(sizes)
    if not left_out or fits(data) or not fits(_without(data, left_out)):
        return data
    for name, _ in reversed(sizes.most_common()):
        if fits(_without(data, left_out - {name})):
            left_out.remove(name)
        else:
            warn_of_missing(name, "its step would exceed a limit")
    return _without(data, left_out)


def _objects(data: Any) -> Iterator[dict[str, Any]]:
    """Yield the stored form of each object in *data*."""
    if isinstance(data, dict):
        if data.keys() >= {CLASS, "value"}:
            yield data
        data = list(data.values())
    for member in data if isinstance(data, list) else ():
        yield from _objects(member)


def _full_name(form: dict[str, Any], attribute: str) -> str:
    return f"{form[CLASS].replace(':', '.').rpartition('.')[2]}.{attribute}"


def _without(data: Any, left_out: set[str]) -> Any:
    if isinstance(data, list):
        return [_without(member, left_out) for member in data]
    if not isinstance(data, dict):
        return data
    if CLASS in data and ATTRIBUTES in data:
        dropped = {name for name in data[ATTRIBUTES] if _full_name(data, name) in left_out}
        content = {name: it for name, it in data["value"].items() if name not in dropped}
        kept = [name for name in data[ATTRIBUTES] if name not in dropped]
        data = {**data, "value": content, ATTRIBUTES: kept}
    return {key: _without(member, left_out) for key, member in data.items()}
