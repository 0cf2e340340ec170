"""What is said of words that are no command, option or argument here: what was likely meant."""

from __future__ import annotations

from collections.abc import Sequence
from difflib import get_close_matches
from typing import Final

import click

from mesh.core.errors import UsageError

#: What other trackers and programs call a command of ours.
_CALLED: Final = {
    **dict.fromkeys(("add", "new"), "create"),
    **dict.fromkeys(("del", "remove", "rm"), "delete"),
    **dict.fromkeys(("complete", "finish", "resolve"), "done"),
    **dict.fromkeys(("change", "modify", "set"), "update"),
    **dict.fromkeys(("cat", "get", "info", "view"), "show"),
    **dict.fromkeys(("find", "grep"), "search"),
    **dict.fromkeys(("unassign", "unclaim"), "release"),
    **dict.fromkeys(("mine", "my", "todo"), "list --mine"),
    **dict.fromkeys(("pick", "take"), "claim"),
    **dict.fromkeys(("message", "msg", "send"), "tell"),
    "blocked": "list --stage waiting",
    "snooze": "defer",
    "undefer": "defer --until now",
    "ls": "list",
    "mv": "move",
    "next": "ready",
    "note": "remember",
    "start": "up",
}
#: Never suggested for a typo: an agent runs what it is told to.
_DESTRUCTIVE: Final = frozenset(
    [
        "archive",
        "cancel",
        "close",
        "delete",
        "detach",
        "down",
        "drain",
        "fail",
        "forget",
        "leave",
        "recover",
        "redact",
        "remove",
        "restore",
        "revoke",
        "stop",
    ]
)
#: Arguments of several words, which a shell hands over as one only if they are quoted.
_TEXTS: Final = frozenset({"question", "text", "title"})
#: What finds the task that a command was not told.
_WHICH: Final = {
    "claim": "the best is taken by: mesh ready --claim",
    **dict.fromkeys(("done", "fail", "handoff", "progress", "release"), "yours: mesh list --mine"),
}
#: Options that say the same as a field, where a command has them.
_OPTIONS: Final = {"depends_on": "--after", "parent": "--under"}


def no_command(name: str, known: Sequence[str]) -> UsageError:
    """What is said of a command that there is not, with the one that was likely meant."""
    safe = [one for one in known if one not in _DESTRUCTIVE]
    near = [_CALLED[name]] if name in _CALLED else get_close_matches(name, safe, n=1, cutoff=0.6)
    hint = f"did you mean `mesh {near[0]}`? " if near else ""
    return UsageError(f"no command {name!r:.60}", hint=f"{hint}`mesh help --all` lists them")


def explained(error: click.ClickException) -> UsageError:
    """*error* of click as one of ours, with what to type instead where that is known."""
    context = getattr(error, "ctx", None)
    message = error.format_message().rstrip(".")
    problem, _, suggestion = message.partition(" Did you mean")
    if any(f"'{name}'" in suggestion for name in _DESTRUCTIVE):
        message = problem.rstrip(".")
    hint = f"see `{context.command_path if context else 'mesh'} --help`"
    if context is None:
        return UsageError(message, hint=hint)
    if isinstance(error, click.NoSuchOption):
        if instead := _instead(error.option_name, context.command):
            return UsageError(f"no option {error.option_name!r:.60}", hint=f"{instead}; {hint}")
    elif isinstance(error, click.MissingParameter) and context.info_name in _WHICH:
        hint = f"{_WHICH[context.info_name]}; {hint}"
    elif "extra argument" in message and _ends_with_text(context.command):
        hint = f"put a text with spaces into quotes; {hint}"
    return UsageError(message, hint=hint)


def _instead(option: str, command: click.Command) -> str:
    """How the field that *option* names is given to *command*; empty if there is none."""
    from mesh.worknode.fuzzy_match import nearest  # noqa: PLC0415 - as above
    from mesh.worknode.kinds import SHIPPED  # noqa: PLC0415 - only after a mistake

    options = {each for parameter in command.params for each in parameter.opts}
    fields = [field.name for field in SHIPPED["task"].fields]
    if option == "--title" and command.name == "create":
        return "the title needs no option: mesh create TITLE"
    field = nearest(option.lstrip("-"), fields)
    if field is None or "--set" not in options:
        return ""
    instead = _OPTIONS.get(field)
    return f"write {instead} …" if instead in options else f"write --set {field}=…"


def _ends_with_text(command: click.Command) -> bool:
    places = [one.name for one in command.params if isinstance(one, click.Argument)]
    return bool(places) and places[-1] in _TEXTS
