"""
Claims that a terminal has made before people were known by their names.

An earlier version took a person for the process of his shell, unless he had given a name there.
What these hold is his to finish or to give back, after an upgrade too: where he is refused, it is
asked for them.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

from cli.client.session import find_session
from mesh.core.errors import Conflict, MeshError
from mesh.core.sessions import label

if TYPE_CHECKING:
    from cli.app import App

#: By these a claim ends.
ENDS: Final = frozenset({"done", "fail", "handoff", "release"})


def call(app: App, ask: Callable[[dict[str, Any]], Any], given: dict[str, Any]) -> Any:
    """What *ask* answers the person, or else whom he was taken for."""
    # What comes next is the person's.
    again = {name: value for name, value in given.items() if name != "claim_next"}
    try:
        data = ask(given)
    except MeshError as error:
        if error.code != Conflict.code or (found := _ask_others(app, ask, again)) is None:
            raise
        return found
    for at, one in enumerate(data if isinstance(data, list) else ()):
        if one.get("error", {}).get("code") == Conflict.code:
            data[at] = _ask_others(app, ask, {**again, "node": one["node"]}) or one
    return data


def _ask_others(app: App, ask: Callable[[dict[str, Any]], Any], given: dict[str, Any]) -> Any:
    """The first answer that is no error, None if there is none."""
    person = app.session
    try:
        for app.session in (find_session(is_by_process=True)[0], label(person)):
            with suppress(MeshError):
                return ask(given)
    finally:
        app.session = person
    return None
