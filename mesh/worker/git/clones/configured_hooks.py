"""
The hooks that git's configuration names, which `core.hooksPath` does not turn off.

Source: git-hook(1) and git-config(1), `hook.<name>.command`, `.event` and `.enabled`.
"""

from __future__ import annotations

import re
import subprocess
from collections.abc import Iterator
from contextlib import suppress
from functools import cache
from typing import Final

#: The arguments of `git config` whose output the functions here read.
LISTING: Final = ("-z", "--get-regexp", r"^hook\.")
#: The environment that the options of `turning_off` need.
OFF: Final = {"MESH_HOOK_ENABLED": "false"}
_SINCE: Final = [2, 54]
_VERSION_S_MAX: Final = 30
#: From 2.55 an event can be turned off, even for hooks that only a new worktree's settings have.
_EVENTS: Final = ("post-checkout", "post-index-change", "reference-transaction")


@cache
def are_supported(git: str) -> bool:
    """Whether the program *git* runs such hooks. An unknown version is taken to."""
    with suppress(OSError, subprocess.TimeoutExpired):
        output = subprocess.run(  # noqa: S603
            (git, "version"), input=b"", capture_output=True, check=False, timeout=_VERSION_S_MAX
        ).stdout
        if found := re.search(rb"(\d+)\.(\d+)", output):
            return [*map(int, found.groups())] >= _SINCE
    return True


def turning_off(listing: str) -> list[str]:
    """Return git's options that disable every hook. Unlike `-c`, they allow `=` in a name."""
    names = dict.fromkeys((*(name for name, _, _ in _entries(listing)), *_EVENTS))
    return [f"--config-env=hook.{name}.enabled={variable}" for name in names for variable in OFF]


def commands(listing: str, event: str) -> list[str]:
    """Return the shell commands that git would run for *event*, in order."""
    names: list[str] = []
    last = {}
    for name, key, value in _entries(listing):
        last[name, key] = value
        if key == "event" and value in {event, ""}:
            names = [other for other in names if other != name]
            if value:
                names.append(name)

    def is_on(name: str) -> bool:
        return last.get((name, "enabled"), "on").lower() not in {"false", "no", "off", "0", ""}

    # Git refuses to go on if a hook has no command.
    broken = "echo 'a hook in the git configuration has no command'; false"
    return [last.get((name, "command"), broken) for name in names if is_on(name) and is_on(event)]


def _entries(listing: str) -> Iterator[tuple[str, str, str]]:
    for entry in listing.split("\0"):
        key, has_value, value = entry.partition("\n")
        name, dot, last = key.removeprefix("hook.").rpartition(".")
        if dot:
            yield name, last, value if has_value else "true"
