"""The workflows of GitHub, Gitea and Forgejo."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterator, Mapping
from fnmatch import fnmatchcase
from typing import Any, Final

from attrs import define, field

from mesh.worker.git.clones.committed_files import Files, table
from mesh.worker.setup.ci import model
from mesh.worker.setup.ci.documents import Unreadable, items, load
from mesh.worker.setup.ci.model import NOT_ON_CHANGES, Ci, Step, condition, decisive, unknown_keys
from mesh.worker.setup.omissions import Omission, Rank, Reason, quoted

_Entry = Mapping[str, Any]
_WORKFLOWS: Final = r"\.(github|gitea|forgejo)/workflows/[^/]+\.ya?ml"
_WORKFLOW_KEYS: Final = frozenset(
    {"name", "run-name", "on", "permissions", "env", "defaults", "concurrency", "jobs"}
)
_COMMON_KEYS: Final = frozenset(
    {"name", "if", "env", "uses", "with", "continue-on-error", "timeout-minutes"}
)
_JOB_KEYS: Final = _COMMON_KEYS | {
    *("runs-on", "needs", "steps", "strategy", "services", "defaults", "permissions"),
    *("concurrency", "outputs", "secrets"),
}
_STEP_KEYS: Final = _COMMON_KEYS | {"id", "run", "shell", "working-directory"}
#: The conditions that hold for every pull request, without their spaces.
_HOLDS: Final = frozenset(
    {"true", "always()", "success()", "!cancelled()", "github.event_name=='pull_request'"}
)
#: Published actions that only prepare a runner.
_PLUMBING: Final = re.compile(r"checkout|setup|cache|artifact|toolchain")
#: The program of an action, and the inputs that are its arguments, with their defaults.
_ACTIONS: Final = {
    "golangci/golangci-lint-action": ("golangci-lint run", {"args": ""}),
    "pre-commit/action": ("pre-commit run", {"extra_args": "--all-files"}),
    "astral-sh/ruff-action": ("ruff", {"args": "check", "src": ""}),
}
_SECRET: Final = re.compile(r"\$\{\{[^{}]*\b(secrets[.\[]|github\.token\b)")
_OTHER_SYSTEM: Final = re.compile(r"(?i)\b(windows|macos)")

_BEFORE_MERGE: Final = ("pull_request", "merge_group")
#: These follow a change, but get the target's code and the repository's secrets.
_INDIRECT_EVENTS: Final = ("pull_request_target", "workflow_run")
_EVENT_FILTERS: Final = frozenset(
    {"branches", "branches-ignore", "tags", "tags-ignore", "paths", "paths-ignore", "types"}
)
#: Stands for the branch of a pull request.
_ANY_BRANCH: Final = "some-change"


def read(ci: Ci, files: Files, target: str) -> None:
    workflows: dict[str, _Entry] = {}
    for path in files.matching(_WORKFLOWS):
        try:
            workflows[path] = load(files.text(path))
        except Unreadable as error:
            ci.note_unread(posixpath.basename(path), str(error))
    starts = {path: _events_of(workflow) for path, workflow in workflows.items()}
    has_pulls = any("pull_request" in names for names in starts.values())
    reader = _Reader(ci, workflows)
    for path in workflows:
        reader.start(path, _omission_of_events(starts[path], target, has_pulls=has_pulls))
    for path, omission in reader.started.items():
        if omission == model.NOT_ON_CHANGES:
            ci.skipped[posixpath.basename(path)] = model.NOT_ON_CHANGES
        else:
            reader.read(path)


@define
class _Reader:
    ci: Ci
    workflows: Mapping[str, _Entry]
    #: For each workflow, what restricts the least restricted of its events and callers.
    started: dict[str, Omission | None] = field(factory=dict)

    def start(self, path: str, omission: Omission | None) -> None:
        """Note one way in which a workflow starts, and so starts those that it calls."""
        waiting = [(path, omission)]
        while waiting:
            path, omission = waiting.pop()
            if path in self.started and _strength(self.started[path]) <= _strength(omission):
                continue
            self.started[path] = omission
            for job in map(table, table(self.workflows[path], "jobs").values()):
                if called := self._called(job):
                    restriction = model.decisive(*self._job_omissions(path, job))
                    waiting.append((called, restriction))

    def _called(self, job: _Entry) -> str | None:
        path = str(job.get("uses")).removeprefix("./")
        return path if path in self.workflows else None

    def read(self, path: str) -> None:
        for name, job in table(self.workflows[path], "jobs").items():
            if not self._called(table(job)) and self.ci.has_room_for(posixpath.basename(path)):
                self._read_job(path, name, table(job))

    def _read_job(self, path: str, name: str, job: _Entry) -> None:
        workflow = self.workflows[path]
        file = posixpath.basename(path)
        defaults = {**table(workflow, "defaults", "run"), **table(job, "defaults", "run")}
        inherited = model.assignments({**table(workflow, "env"), **table(job, "env")})
        shared = list(self._job_omissions(path, job))
        shared += [*_variable_omissions(workflow), *_variable_omissions(job)]
        effects: list[Omission] = []
        self.ci.services.update(table(job, "services"))
        for own in map(table, items(job.get("steps", {"uses": job.get("uses", "")}))):
            if not self.ci.has_room_for(file):
                return
            step = {**defaults, **own} if "run" in own else own
            self._note_versions(table(step, "with"), job, workflow)
            if "uses" in job or not _is_plumbing(step):
                folder = str({**table(step, "with"), **step}.get("working-directory", ""))
                found = Step(
                    file,
                    name,
                    _script(step),
                    folder,
                    variables=model.assignments(table(step, "env")),
                    inherited=inherited,
                    title=str(step.get("name", "")),
                    has_services="services" in job,
                    omission=model.decisive(*shared, *_step_omissions(step), *effects),
                )
                self.ci.steps.append(found)
            effects += _effects_on_later_steps(step)

    def _job_omissions(self, path: str, job: _Entry) -> Iterator[Omission]:
        workflow = self.workflows[path]
        if omission := self.started[path]:
            yield omission
        yield from _conditions(job)
        yield from model.tolerance(job, "continue-on-error")
        if "environment" in job:
            yield model.HAS_ENVIRONMENT
        runners = _values(job.get("runs-on"), job, workflow)
        if runners and all(map(_OTHER_SYSTEM.search, runners)):
            yield Omission(Reason.OTHER_SYSTEM, rank=Rank.NOT_REQUIRED)
        yield from model.prerequisites(job, table(workflow, "jobs"), _conditions)
        yield from model.unknown_keys(job, _JOB_KEYS)
        yield from model.unknown_keys(workflow, _WORKFLOW_KEYS)

    def _note_versions(self, inputs: _Entry, job: _Entry, workflow: _Entry) -> None:
        for key in (key for key in inputs if key.endswith("-version")):
            text = " ".join(_values(inputs[key], job, workflow))
            if found := re.findall(r"(?<![\d.])\d+(?:\.\d+)?", text):
                self.ci.versions.setdefault(key.removesuffix("-version"), set()).update(found)


def _strength(omission: Omission | None) -> int:
    return -1 if omission is None else omission.rank


def _values(value: object, job: _Entry, workflow: _Entry) -> list[str]:
    """Return what *value* may be, if it names an entry of the matrix or a variable."""
    named = re.match(r"([^$]{0,40})\$.*?(?:matrix|env)\.([\w-]+)", str(value))
    if named is None:
        return [str(value)]
    matrix = table(job, "strategy", "matrix")
    scopes = (matrix, *items(matrix.get("include")), job.get("env"), workflow.get("env"))
    return [f"{named[1]}{it}" for it in items([table(scope).get(named[2]) for scope in scopes])]


def _conditions(entry: _Entry) -> Iterator[Omission]:
    text = str(entry.get("if", "true")).strip().removeprefix("${{").removesuffix("}}").strip()
    if text.lower() == "false":
        yield model.NOT_ON_CHANGES
    elif "".join(text.lower().split()) not in _HOLDS:
        yield model.condition("if", text)


def _variable_omissions(entry: _Entry) -> Iterator[Omission]:
    if _SECRET.search(str((entry.get("env"), entry.get("run")))):
        yield model.GETS_SECRET
    yield from model.computed_variables(entry.get("env"))


def _action(step: _Entry) -> str:
    return str(step.get("uses", "")).partition("@")[0]


def _is_plumbing(step: _Entry) -> bool:
    """The repository's own actions may do anything, and Gradle's runs its `arguments`."""
    if _action(step).startswith(".") or "arguments" in table(step, "with"):
        return False
    return bool(_PLUMBING.search(_action(step)))


def _script(step: _Entry) -> str:
    if _action(step) not in _ACTIONS:
        return str(step.get("run") or _action(step))
    program, defaults = _ACTIONS[_action(step)]
    arguments = (str(table(step, "with").get(name, usual)) for name, usual in defaults.items())
    return " ".join((program, *arguments)).replace("\n", " ").strip()


def _step_omissions(step: _Entry) -> Iterator[Omission]:
    yield from _conditions(step)
    yield from model.tolerance(step, "continue-on-error")
    if _action(step) in _ACTIONS:
        known = {*_ACTIONS[_action(step)][1], "version", "working-directory"}
        yield from model.unknown_keys(table(step, "with"), known)
    elif _action(step):
        yield Omission(Reason.ACTION)
    yield from _variable_omissions(step)
    if step.get("shell", "sh") not in ("sh", "bash"):
        yield Omission(Reason.NOT_PLAIN, f"it runs in the shell {quoted(step['shell'])}")
    yield from model.unknown_keys(step, _STEP_KEYS)


def _effects_on_later_steps(step: _Entry) -> Iterator[Omission]:
    if "GITHUB_ENV" in str(step.get("run")):
        yield Omission(Reason.NOT_PLAIN, "an earlier step may set its variables")
    if _action(step).endswith("/checkout"):
        inputs = table(step, "with")
        for key in ("repository", "ref"):
            # An expression usually names the change itself.
            if "path" not in inputs and key in inputs and "$" not in str(inputs[key]):
                yield Omission(Reason.NOT_PLAIN, f"its job checks out {quoted(inputs[key])}")


def _events_of(workflow: Mapping[str, Any]) -> Mapping[str, Any]:
    return table(workflow, "on") or dict.fromkeys(map(str, items(workflow.get("on"))))


def _omission_of_events(
    events: Mapping[str, Any], target: str, *, has_pulls: bool
) -> Omission | None:
    """
    Return None if one of *events* occurs for every change.

    If the repository *has_pulls*, workflows for pull requests, then what runs only on the target
    comes after the change was accepted.
    """
    found = [condition("on", name) for name in _INDIRECT_EVENTS if name in events]
    for name in filter(events.__contains__, (*_BEFORE_MERGE, "push")):
        filters = table(events, name)
        if name == "push" and _has_branch(filters, _ANY_BRANCH):
            omission = decisive(*_restrictions(filters))
        elif not _has_branch(filters, target):
            omission = NOT_ON_CHANGES
        elif name == "push" and has_pulls:
            omission = condition("on", f"push to {target}")
        else:
            omission = decisive(*_restrictions(filters))
        if omission is None:
            return None
        found.append(omission)
    return min(found, key=lambda omission: omission.rank, default=NOT_ON_CHANGES)


def _has_branch(filters: Mapping[str, Any], branch: str) -> bool:
    if filters.get("branches"):
        return _matches_branch(filters["branches"], branch)
    if "branches-ignore" in filters:
        return not _matches_branch(filters["branches-ignore"], branch)
    return filters.keys().isdisjoint({"tags", "tags-ignore"})


def _matches_branch(patterns: object, branch: str) -> bool:
    """The last pattern that matches decides."""
    for pattern in map(str, reversed(items(patterns))):
        # `+` repeats a character, as in `v[0-9]+`.
        if fnmatchcase(branch, pattern.removeprefix("!").replace("+", "*")):
            return not pattern.startswith("!")
    return False


def _restrictions(filters: Mapping[str, Any]) -> Iterator[Omission]:
    types = list(map(str, items(filters.get("types"))))
    if types and {"synchronize", "checks_requested"}.isdisjoint(types):
        yield condition("types", ", ".join(types))
    paths = list(map(str, items(filters.get("paths"))))
    if paths and "**" not in paths:
        yield condition("paths", ", ".join(paths))
    yield from unknown_keys(filters, _EVENT_FILTERS)
