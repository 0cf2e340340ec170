"""A command that is a row of the table: words become arguments, the node is asked, and answers."""

from __future__ import annotations

import os
import sys
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, Final

from cli import interrupts
from cli.client.branch import current_branch
from cli.client.link import blaming_link, linked_project
from cli.output import renderer_of
from cli.output.render import short
from mesh.core.errors import MeshError, NotFound, Unavailable, Unknown, UsageError
from mesh.core.sessions import is_person
from mesh.operations.specs import OPERATIONS
from mesh.storage.errors import HomeMissing

if TYPE_CHECKING:
    from cli.app import App
    from mesh.operations.spec import Argument, Operation

#: In a stream nothing may happen for days.
_FOREVER_S: Final = 366 * 86_400.0
#: Of these people are shown a line each, which the node has at hand.
_LISTED: Final = frozenset({"list", "ready", "search", "tree", "view_show"})
#: How what is said of the end of a task is given; what stands behind the task is another one.
_SAID_BY: Final = {"done": "--result", "fail": "--reason", "release": "--note"}
#: These default to the project that `mesh link` has recorded in the current repository.
_IN_PROJECT: Final = frozenset({"continue", "create", "prime", "ready"})


def arguments_of(operation: Operation, typed: Mapping[str, Any]) -> dict[str, Any]:
    """
    The arguments of a call, from what was *typed*; what was not is left out.

    Args:
        operation: Whose arguments they are.
        typed: By the argument's name a value, or of what is repeatable several; by `NAME_file` the
            text of the file that was named in its place.

    Raises:
        UsageError: A pair has no `=`, or a value came twice.
    """
    given = {}
    if operation.name in {"update", "edit"}:
        typed = _with_fields(typed)
    for argument in operation.arguments:
        value = typed.get(argument.name)
        file = typed.get(f"{argument.name}_file")
        if argument.is_words:
            value = " ".join(value or ()) or None
        if argument.type == "pairs":
            value = [_pair(argument, text) for text in value or ()]
            value += [] if file is None else [[argument.file, file]]
        elif argument.is_several and value is not None:
            # One is asked for by itself: its answer is no list.
            value = value[0] if len(value) == 1 else list(value)
        elif argument.type == "texts":
            value = list(value or ())
        elif file is not None:
            if value is not None:
                raise UsageError(f"{argument.name} is given twice", hint="as text, or by --file")
            value = file
        # 0 is a value.
        if value is not None and value is not False and value != []:
            given[argument.name] = value
    return _with_zone(operation, given)


def _with_zone(operation: Operation, args: dict[str, Any]) -> dict[str, Any]:
    """Default to the shell's time zone: a node started by a service manager may have another."""
    if all(argument.name != "zone" for argument in operation.arguments):
        return args
    from mesh.operations.local_time import zone_name  # noqa: PLC0415 - slow to import

    return {"zone": zone_name(), **args}


def _with_fields(typed: Mapping[str, Any]) -> Mapping[str, Any]:
    """`mesh update TASK status=done`, as people write it: what has the form of a field is one."""
    words = typed.get("node") or ()
    fields = [word for word in words[1:] if "=" in word and word.partition("=")[0].isidentifier()]
    nodes = [word for word in words if word not in fields]
    return {**typed, "node": nodes, "set": [*(typed.get("set") or ()), *fields]}


def _pair(argument: Argument, text: str) -> list[str]:
    """NAME=VALUE in its two parts."""
    name, sign, value = text.partition("=")
    if not sign or not name.strip():
        raise UsageError(f"{text!r:.80} is not {argument.value}", hint="for example priority=1")
    return [name.strip(), value]


def ask(app: App, operation: Operation, given: dict[str, Any]) -> int:
    """Do *operation* and show what came of it. Returns the exit code."""
    if operation.is_stream:
        return _follow(app, operation, given)
    if operation.acts or given.get("mine") or _names_caller(given):
        _introduce(app, operation, given)
    if operation.name in _IN_PROJECT and "under" not in given and (project := linked_project()):
        given["under"] = project
    if isinstance(given.get("node"), list):
        _find_each(app, operation, given["node"])
    has_more = given.get("claim") or given.get("explain")
    if operation.name in _LISTED and not app.is_json and not has_more:
        given["answer"] = "short"
    try:
        data = _call(app, operation, given)
    except HomeMissing:
        if not operation.is_quiet:
            raise
        app.done(None)
        return 0
    if any(
        argument.is_several and isinstance(given.get(argument.name), list)
        for argument in operation.arguments
    ):
        return _show_each(app, operation, data)
    app.done(data, renderer_of(operation)(data))
    if operation.name == "claim" and given.get("person") and given.get("process"):
        app.note("yours while the program runs that asked; for longer: export MESH_SESSION=NAME")
    _say_if_cut(app, operation, given, data)
    return 0


def _names_caller(args: Mapping[str, Any]) -> bool:
    """Whether an assignee is `me`, which needs the caller's session."""
    assignees = args.get("assignee") or ()
    return not {"me", "@me"}.isdisjoint([assignees] if isinstance(assignees, str) else assignees)


def _call(app: App, operation: Operation, given: dict[str, Any]) -> Any:
    """The answer; a title that names nothing may stand for an id."""
    while True:
        try:
            return _call_once(app, operation, given)
        except MeshError as error:
            if error.code != NotFound.code:
                raise
            if (explained := blaming_link(error)) is not error:
                raise explained from None
            from cli.client import titles  # noqa: PLC0415 - only after a mistake

            given = titles.with_ids(app, operation, given, error)


def _call_once(app: App, operation: Operation, given: dict[str, Any]) -> Any:
    def call(given: dict[str, Any]) -> Any:
        name = operation.sent_as or operation.name
        return app.call(name, given, is_write=operation.effect == "write")

    if not is_person(app.session):
        return call(given)
    from cli.client import legacy_claims  # noqa: PLC0415 - for people only

    return (
        legacy_claims.call(app, call, given)
        if operation.name in legacy_claims.ENDS
        else call(given)
    )


def _find_each(app: App, operation: Operation, nodes: list[str]) -> None:
    """
    Before anything is done, put ids in the place of titles that people type.

    A task is not to end without its result, either: words behind it may be one, and no next task.
    """
    for at, text in enumerate(nodes):
        if sys.stdin.isatty() or (operation.name in _SAID_BY and " " in text.strip()):
            try:
                nodes[at] = _call(app, OPERATIONS["show"], {"node": text})["id"]
            except MeshError as error:
                # A running node's answer is of no class of its own.
                if error.code != NotFound.code:
                    raise
                hint = f"nothing was done; {error.hint}"
                if at and " " in text.strip() and operation.name in _SAID_BY:
                    option = _SAID_BY[operation.name]
                    hint = f"nothing was done; what came of it goes behind {option}"
                raise NotFound(error.message, hint=hint) from None


def _introduce(app: App, operation: Operation, given: dict[str, Any]) -> None:
    """Say who asks, where nobody has named the session."""
    taken = {argument.name for argument in operation.arguments}
    if not app.session:
        from cli.client.session import find_session  # noqa: PLC0415 - only where somebody acts

        app.session, process = find_session(app.home.path)
        if "process" in taken:
            given["process"] = process
    if "branch" in taken and (branch := current_branch()) is not None:
        given["branch"] = branch
    if "folder" in taken:
        given["folder"] = os.getcwd()  # noqa: PTH109 - `Path.cwd` makes two objects of it
    if "person" in taken and (is_person(app.session) or sys.stdin.isatty()):
        given["person"] = True


def _follow(app: App, operation: Operation, given: dict[str, Any]) -> int:
    render = renderer_of(operation)
    with interrupts.ending(0):
        try:
            app.call(
                operation.name,
                given,
                timeout_s=_FOREVER_S,
                told=lambda item: app.line(item, render(item)),
            )
        except Unknown:
            # Nothing is asked for that may or may not have happened.
            raise Unavailable(
                "the node has stopped", hint="mesh up, then go on from the last cursor: --cursor C"
            ) from None
    return 0


def _show_each(app: App, operation: Operation, data: list[dict[str, Any]]) -> int:
    """One list of results; what was refused is also said as an error, and decides the code."""
    from cli.client.socket import Answered  # noqa: PLC0415 - beside its use

    refused = [Answered(item["error"], item["status"]) for item in data if "error" in item]
    code = refused[0].exit_code if refused else 0
    render = renderer_of(operation)
    app.done(data, "\n".join(render(item) for item in data if "error" not in item), code=code)
    for error in refused:
        app.warn(error)
    return code


def _say_if_cut(app: App, operation: Operation, given: dict[str, Any], data: Any) -> None:
    """A list that is as long as the node makes them, and was not asked to be, may go on."""
    bounds = {argument.name: argument.default for argument in operation.arguments}
    if (
        "past" in bounds
        and "limit" not in given
        and isinstance(data, list)
        and len(data) >= bounds["limit"]
    ):
        app.note(f"{len(data)} are shown, there may be more: --past {short(data[-1])}")
