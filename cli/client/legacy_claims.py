"""
Claims made at a terminal before people were identified by their user names.

Earlier versions identified a person by the shell's process, or by an explicit session name. The
person must still be able to finish or release those claims after an upgrade, so a call that is
refused is retried under the old sessions.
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

#: The operations that end a claim.
ENDING_OPERATIONS: Final = frozenset({"done", "fail", "handoff", "release"})


def call(app: App, send: Callable[[dict[str, Any]], Any], args: dict[str, Any]) -> Any:
    """
    Send a request that ends a user's task claim, retrying under their older identities.

    Earlier versions recorded a claim under the shell's process or a plain session name, so ending
    it under the user name fails with a conflict.
    """
    # The next task must be claimed by the person, not by an old session.
    retry_args = {name: value for name, value in args.items() if name != "claim_next"}
    try:
        data = send(args)
    except MeshError as error:
        if (
            error.code != Conflict.code
            or (found := _try_old_sessions(app, send, retry_args)) is None
        ):
            raise
        return found
    for at, result in enumerate(data if isinstance(data, list) else ()):
        if result.get("error", {}).get("code") == Conflict.code:
            data[at] = (
                _try_old_sessions(app, send, {**retry_args, "node": result["node"]}) or result
            )
    return data


def _try_old_sessions(app: App, send: Callable[[dict[str, Any]], Any], args: dict[str, Any]) -> Any:
    """
    Retry a request under each name by which earlier versions identified the user.

    Returns the first successful result, or None.
    """
    person = app.session
    try:
        for app.session in (find_session(is_by_process=True)[0], label(person)):
            with suppress(MeshError):
                return send(args)
    finally:
        app.session = person
    return None
