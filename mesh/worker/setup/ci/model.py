"""The steps of CI, and the omissions that all of its formats have."""

from __future__ import annotations

import shlex
from collections.abc import Callable, Collection, Iterator, Mapping
from typing import Any, Final

from attrs import define, field, frozen

from mesh.worker.git.clones.committed_files import table
from mesh.worker.setup.ci.documents import items
from mesh.worker.setup.omissions import Omission, Rank, Reason, quoted

NOT_ON_CHANGES: Final = Omission(Reason.NOT_ON_CHANGES, rank=Rank.NOT_REQUIRED)
ADVISORY: Final = Omission(Reason.ADVISORY, rank=Rank.NOT_REQUIRED)
GETS_SECRET: Final = Omission(Reason.SECRET, "CI gives it a secret")
HAS_ENVIRONMENT: Final = Omission(Reason.SHIPS, "its job has a deployment environment")
#: The steps that are read of a repository. A guess.
STEPS_MAX: Final = 2_000


@frozen
class Step:
    """
    The shell *script* of one step, or the name of its action.

    Attributes:
        variables: Its own, as assignments for a shell.
        inherited: Those of its job and its file.
        title: What CI calls it.
        omission: Why no check can have it, whatever it runs.
    """

    file: str
    job: str
    script: str
    folder: str = ""
    variables: tuple[str, ...] = ()
    inherited: tuple[str, ...] = ()
    title: str = ""
    has_services: bool = False
    omission: Omission | None = None


@define
class Ci:
    """
    What runs on a change.

    Attributes:
        versions: Those that CI installs, by toolchain.
        skipped: The files whose steps are not listed.
    """

    steps: list[Step] = field(factory=list)
    services: set[str] = field(factory=set)
    versions: dict[str, set[str]] = field(factory=dict)
    skipped: dict[str, Omission] = field(factory=dict)

    def note_unread(self, name: str, cause: str) -> None:
        self.skipped[name] = Omission(Reason.UNREAD, f"not read, since {cause}", Rank.SUITE)

    def has_room_for(self, file: str) -> bool:
        """Whether another step may be read. If not, *file* is noted as unread."""
        if len(self.steps) < STEPS_MAX:
            return True
        self.note_unread(f"the rest of {file}", f"CI has more than {STEPS_MAX} steps")
        return False


def condition(key: str, value: object) -> Omission:
    return Omission(Reason.CONDITION, f"depends on {quoted(f'{key}: {value}')}")


def unknown_keys(entry: Mapping[str, Any], known: Collection[str]) -> Iterator[Omission]:
    for key in entry:
        if key not in known:
            yield Omission(Reason.UNKNOWN_KEY, f"set-up does not follow its {quoted(key)}")


def tolerance(entry: Mapping[str, Any], key: str) -> Iterator[Omission]:
    """Yield an omission unless the flag *key*, which lets *entry* fail, is certainly off."""
    value = str(entry.get(key, "false"))
    if value.lower() == "true":
        yield ADVISORY
    elif value.lower() != "false":
        yield condition(key, value)


def computed_variables(variables: object) -> Iterator[Omission]:
    if variables and not isinstance(variables, dict):
        yield Omission(Reason.NOT_PLAIN, "CI computes its variables")
    for name, value in table(variables).items():
        if not _is_constant(name, value):
            yield Omission(Reason.NOT_PLAIN, f"its variable {quoted(name)} is no plain constant")


def assignments(variables: Mapping[str, Any]) -> tuple[str, ...]:
    """Return the constants among *variables*, except CI=true, which the proposal sets."""
    return tuple(
        f"{name}={shlex.quote(value)}"
        for name, value in variables.items()
        if _is_constant(name, value) and (name, value) != ("CI", "true")
    )


def _is_constant(name: str, value: object) -> bool:
    is_text = isinstance(value, str) and value.isprintable() and "$" not in value
    return is_text and name.isascii() and name.isidentifier()


def decisive(*omissions: Omission) -> Omission | None:
    """Return the first that shows a step not to be required, and otherwise the first of all."""
    return max(omissions, key=lambda omission: omission.rank, default=None)


def prerequisites(
    job: Mapping[str, Any],
    jobs: Mapping[str, Any],
    conditions_of: Callable[[Mapping[str, Any]], Iterator[Omission]],
) -> Iterator[Omission]:
    """Yield an omission if *job* needs one that may be skipped, since it is then skipped too."""
    waiting = items(job.get("needs"))
    seen = set[str]()
    while waiting:
        need = waiting.pop()
        name = str(table(need).get("job", need))
        if name in seen:
            continue
        seen.add(name)
        if any(conditions_of(table(jobs, name))):
            yield Omission(Reason.CONDITION, f"needs the job {quoted(name)}, which has a condition")
            return
        waiting += items(table(jobs, name).get("needs"))
