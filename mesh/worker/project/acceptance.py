"""Accepting a project file in a clone, and what that grants."""

from __future__ import annotations

import json
import os
import shlex
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from attrs import asdict, frozen

from mesh.storage.replacing import replace_file
from mesh.worker.git.clones.project_values import STATE_FILE, read_state
from mesh.worker.git.clones.repository import Repository
from mesh.worker.git.remotes.remote import DEFAULT_REMOTE, VIA_MESH
from mesh.worker.project.file import (
    FILE_BYTES_MAX,
    PATH,
    InvalidFile,
    Values,
    literal,
    parse_leniently,
)
from mesh.worker.project.setting import Change, Value, as_git
from mesh.worker.project.table import SETTINGS

#: The clone's lock that guards its `Accepted`.
LOCK: Final = "project"


@frozen
class Accepted:
    """
    What a clone uses of the project file.

    Attributes:
        values: Those that were accepted, with the changes that have been followed since.
        commit: The target's commit up to which the file's history is accounted for.
        waiting: The settings that are otherwise in that commit's file.
        unknown: Describes a key in that file which this version lacks.
        notice: The file in which a worker tells its node what waits.
    """

    values: Values
    commit: str | None = None
    waiting: tuple[str, ...] = ()
    unknown: str | None = None
    notice: str | None = None

    @classmethod
    def read(cls, common: Path) -> Accepted | None:
        """Return what the clone with the git directory *common* uses; None before `mesh setup`."""
        if (state := read_state(common)) is None:
            return None
        values = {
            name: tuple(value) if isinstance(value, list) else value
            for name, value in state["values"].items()
            if name in SETTINGS
        }
        waiting = tuple(state.get("waiting", ()))
        return cls(values, state.get("commit"), waiting, state.get("unknown"), state.get("notice"))

    def write(self, common: Path) -> None:
        """Store this durably. The caller holds `LOCK`."""
        git = {SETTINGS[name].git_key.lower(): as_git(value) for name, value in self.values.items()}
        replace_file(common / STATE_FILE, json.dumps({**asdict(self), "git": git}), is_durable=True)


@frozen
class Grant:
    """A setting that accepting a file changes from *old* to *new*; None means not set."""

    name: str
    old: Value | None
    new: Value | None

    @property
    def needs_person(self) -> bool:
        """Whether `mesh setup --yes` may not accept it."""
        is_wider = bool(set(as_git(self.new or ())) - set(as_git(self.old or ())))
        return SETTINGS[self.name].change is Change.ASK and is_wider

    def __str__(self) -> str:
        was = "" if self.old is None else f" (was {literal(self.old)})"
        if self.new is None:
            return f"{self.name} is no longer set{was}"
        return f"{self.name} = {literal(self.new)}{was}"


def is_set_up(repository: Repository) -> bool:
    """Whether `mesh setup` has accepted a project file in this clone."""
    return read_state(repository.common) is not None


def differences(old: Values, new: Values) -> list[Grant]:
    """Return what changes if a clone that uses *old* accepts *new*, in the order of the table."""
    new = _keeping_sandbox(old, new)
    return [
        Grant(name, old.get(name), new.get(name))
        for name, setting in SETTINGS.items()
        if old.get(name, setting.unset) != new.get(name, setting.unset)
    ]


def grants(repository: Repository, values: Values) -> list[Grant]:
    """Return what accepting *values* would change in this clone."""
    accepted = Accepted.read(repository.common)
    return differences(accepted.values if accepted else {}, values)


def accept(repository: Repository, values: Values, *, commit: str | None = None) -> None:
    """
    Make this clone use *values*, which `file.parse` has returned.

    *commit* is the tip of the target that the person has seen; by default the last fetched one.
    Only later changes of the file are followed. A sandbox that the clone has accepted stays on.
    """
    target = values.get("target")
    via = values.get("via")
    if commit is None and target is not None:
        commit = target_tip(repository, str(target), str(via) if via else None)
    with repository.lock(LOCK):
        earlier = Accepted.read(repository.common)
        kept = _keeping_sandbox(earlier.values if earlier else {}, values)
        Accepted(kept, commit, _withheld(repository, kept, commit)).write(repository.common)
        if earlier is not None and earlier.notice is not None:
            Path(earlier.notice).unlink(missing_ok=True)


def _withheld(repository: Repository, values: Values, commit: str | None) -> tuple[str, ...]:
    """Return the settings of the target's file that `--yes` has left for a person."""
    with suppress(InvalidFile):
        if commit is not None and (data := file_at(repository, commit)) is not None:
            changes = differences(values, parse_leniently(data).values)
            return tuple(change.name for change in changes if change.needs_person)
    return ()


def _keeping_sandbox(old: Values, new: Values) -> Values:
    """Only the machine can turn the sandbox off."""
    return {**new, "sandbox": True} if old.get("sandbox") else new


def target_tip(repository: Repository, target: str, via: str | None = None) -> str | None:
    """Return the tip of *target* as of the last fetch, without using the network."""
    via = next(reversed(repository.configured(SETTINGS["via"].git_key)), None) or via
    tip = repository.resolve(f"refs/remotes/{via or DEFAULT_REMOTE}/{target}")
    # Before a lander has published it, the target is the lander's own branch.
    return tip or (repository.resolve(f"refs/heads/{target}") if via == VIA_MESH else None)


def file_at(repository: Repository, commit: str) -> bytes | None:
    """Return the project file of *commit*, for `file.parse`; None if it has none."""
    size = repository.git.run("cat-file", "-s", f"{commit}:{PATH}")
    if size.code:
        return None
    if int(size.output) > FILE_BYTES_MAX:
        return bytes(FILE_BYTES_MAX + 1)
    found = repository.git.run("cat-file", "blob", f"{commit}:{PATH}")
    return None if found.code else os.fsencode(found.output)


def record_agent(repository: Repository, agent: str, words: Sequence[str] = ()) -> None:
    """Have a bare `mesh work` in this clone run *agent*, with *words* as after `--`."""
    repository.git("config", "--local", "--replace-all", SETTINGS["agent"].git_key, agent)
    # Also if it is empty, since the user's global arguments may be another agent's.
    key = SETTINGS["agent-command"].git_key
    repository.git("config", "--local", "--replace-all", key, shlex.join(words))
