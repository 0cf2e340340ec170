"""Suggestions for unknown commands, options and arguments."""

from __future__ import annotations

from collections.abc import Sequence
from difflib import get_close_matches
from typing import Final

import click

from mesh.core.errors import UsageError

#: The names that other trackers and programs use for our commands.
_SYNONYMS: Final = {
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
    **dict.fromkeys(("outputs", "results"), "export --batch KEY --format csv"),
    "map": "help --page run-a-batch",
    "snooze": "defer",
    "undefer": "defer --until now",
    "ls": "list",
    "mv": "move",
    "next": "ready",
    "note": "remember",
    "start": "up",
}
#: Never suggested for a typo, because an agent runs what is suggested.
_DESTRUCTIVE: Final = frozenset(
    [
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
#: Free-text arguments, which need quotes if they contain spaces.
_TEXTS: Final = frozenset({"question", "text", "title"})
#: Hints for a command that was given no task or program.
_MISSING_HINTS: Final = {
    "claim": "to take the most urgent task: mesh ready --claim",
    **dict.fromkeys(
        ("done", "fail", "handoff", "progress", "release"), "list your tasks: mesh list --mine"
    ),
    **dict.fromkeys(("stop", "restart"), "to stop this node: mesh down; a task: mesh cancel TASK"),
}
#: Fields that some commands have an option for.
_OPTIONS: Final = {"depends_on": "--after", "parent": "--under"}


def no_command(name: str, known: Sequence[str]) -> UsageError:
    """Return the error for an unknown command, suggesting the closest one."""
    closest = get_close_matches(name, known, n=1, cutoff=0.6)
    # The second closest is no substitute for a destructive command: it may do the opposite.
    safe = [command for command in closest if command not in _DESTRUCTIVE]
    similar = [_SYNONYMS[name]] if name in _SYNONYMS else safe
    hint = f"did you mean `mesh {similar[0]}`? " if similar else ""
    return UsageError(f"no command {name!r:.60}", hint=f"{hint}`mesh help --all` lists them")


def to_usage_error(error: click.ClickException) -> UsageError:
    """Convert a click exception to a `UsageError`, with a suggested correction if there is one."""
    context = getattr(error, "ctx", None)
    message = error.format_message().rstrip(".")
    problem, _, suggestion = message.partition(" Did you mean")
    if any(f"'{name}'" in suggestion for name in _DESTRUCTIVE):
        message = problem.rstrip(".")
    hint = f"see `{context.command_path if context else 'mesh'} --help`"
    if context is None:
        return UsageError(message, hint=hint)
    if isinstance(error, click.NoSuchOption):
        if instead := _alternative(error.option_name, context.command):
            return UsageError(f"no option {error.option_name!r:.60}", hint=f"{instead}; {hint}")
    elif isinstance(error, click.MissingParameter) and context.info_name in _MISSING_HINTS:
        hint = f"{_MISSING_HINTS[context.info_name]}; {hint}"
    elif "extra argument" in message and _ends_with_text(context.command):
        hint = f"put quotes around text that contains spaces; {hint}"
    return UsageError(message, hint=hint)


def _alternative(option: str, command: click.Command) -> str:
    """Suggest how to set the task field that the unknown *option* resembles; empty if none."""
    from mesh.worknode.items.kinds import BUILT_IN_KINDS  # noqa: PLC0415 - only after an error
    from mesh.worknode.syntax.fuzzy_match import nearest  # noqa: PLC0415 - as above

    options = {name for parameter in command.params for name in parameter.opts}
    fields = [field.name for field in BUILT_IN_KINDS["task"].fields]
    if option == "--title" and command.name == "create":
        return "the title needs no option: mesh create TITLE"
    if option == "--batch" and command.name in {"archive", "delete"}:
        return (
            "to abandon a batch: mesh cancel --batch KEY; to run it again: mesh reopen --batch KEY"
        )
    field = nearest(option.lstrip("-"), fields)
    if field is None or "--set" not in options:
        return ""
    instead = _OPTIONS.get(field)
    return f"write {instead} …" if instead in options else f"write --set {field}=…"


def _ends_with_text(command: click.Command) -> bool:
    positionals = [param.name for param in command.params if isinstance(param, click.Argument)]
    return bool(positionals) and positionals[-1] in _TEXTS
