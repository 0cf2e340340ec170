"""Reading the steps of a repository's CI: the workflows of GitHub and Gitea, and GitLab's jobs."""

from __future__ import annotations

import posixpath
import re
import shlex
from collections.abc import Iterator, Mapping
from typing import Any, Final

from attrs import define, field, frozen

from mesh.worker.setup.files import Files, table

_WORKFLOWS: Final = r"\.(github|gitea|forgejo)/workflows/[^/]+\.ya?ml"
_GITLAB: Final = ".gitlab-ci.yml"
_UNREAD: Final = (
    r"\.(travis|drone|cirrus)\.yml|(\.circleci|\.buildkite|\.woodpecker|\.?appveyor).*\.ya?ml"
    r"|Jenkinsfile|(azure|bitbucket)-pipelines\.yml"
)
#: Values in one file, counting each use of an alias. A guess.
_VALUES_MAX: Final = 50_000
_ON_CHANGES: Final = frozenset({"push", "pull_request", "merge_group", "workflow_call"})
#: Actions that only prepare a runner, or call a workflow that is read anyway.
_PLUMBING: Final = re.compile(r"checkout|setup|cache|artifact|toolchain|^\./.*\.ya?ml$")
_ACTIONS: Final = {
    "golangci/golangci-lint-action": "golangci-lint run",
    "pre-commit/action": "pre-commit run --all-files",
    "astral-sh/ruff-action": "ruff check",
}
_SECRET: Final = re.compile(r"\bsecrets[.\[]|\bgithub\.token\b")
_OTHER_SYSTEM: Final = re.compile(r"(?i)(^|== *')(windows|macos)")


@frozen
class Step:
    """
    The shell *script* of one step, or the name of its action.

    Attributes:
        variables: Its own, as assignments for a shell.
        obstacle: Why no check can have it, whatever it runs.
    """

    file: str
    job: str
    script: str
    folder: str = ""
    variables: tuple[str, ...] = ()
    obstacle: str | None = None


@define
class Ci:
    """
    What runs on a change.

    Attributes:
        variables: The names that the jobs which run tests set to constants.
        versions: Those that CI installs, by toolchain.
        skipped: The files whose steps are not listed, each with the reason.
    """

    steps: list[Step] = field(factory=list)
    services: set[str] = field(factory=set)
    variables: set[str] = field(factory=set)
    versions: dict[str, set[str]] = field(factory=dict)
    skipped: dict[str, str] = field(factory=dict)

    @classmethod
    def of(cls, files: Files) -> Ci:
        ci = cls(skipped=dict.fromkeys(files.matching(_UNREAD), "not read"))
        for path in files.matching(f"{_WORKFLOWS}|{_GITLAB}"):
            name, document = posixpath.basename(path), _load(files.text(path))
            if not document:
                ci.skipped[name] = "not read"
            elif path == _GITLAB:
                ci._read_gitlab(document)
            elif not _runs_on_changes(document.get("on")):
                ci.skipped[name] = "not run on changes"
            else:
                for job in table(document, "jobs"):
                    ci._read_job(name, job, document)
        return ci

    def _read_job(self, file: str, name: str, workflow: Mapping[str, Any]) -> None:
        job = table(workflow, "jobs", name)
        self.services.update(table(job, "services"))
        defaults = {**table(workflow, "defaults", "run"), **table(job, "defaults", "run")}
        for step in map(table, _items(job.get("steps", job))):
            inputs, action = table(step, "with"), str(step.get("uses", "")).partition("@")[0]
            self._note_versions(inputs, job, workflow)
            if _PLUMBING.search(action):
                continue
            script, obstacle = step.get("run") or _ACTIONS.get(action), None
            if _SECRET.search(str((step, job.get("env"), workflow.get("env")))):
                obstacle = "needs a secret"
            elif "environment" in job:
                obstacle = "may deploy or publish"
            elif any(_OTHER_SYSTEM.search(str(it)) for it in (job.get("runs-on"), step.get("if"))):
                obstacle = "for another system"
            elif not script:
                obstacle = "an action"
            folder = str({**defaults, **inputs, **step}.get("working-directory", ""))
            if "test" in str(script) and not obstacle:
                shared = _assignments({**table(workflow, "env"), **table(job, "env")})
                self.variables.update(entry.partition("=")[0] for entry in shared)
            variables = tuple(_assignments(table(step, "env")))
            self.steps.append(Step(file, name, str(script or action), folder, variables, obstacle))

    def _note_versions(
        self, inputs: Mapping[str, Any], job: Mapping[str, Any], workflow: Mapping[str, Any]
    ) -> None:
        matrix = table(job, "strategy", "matrix")
        scopes = (matrix, *_items(matrix.get("include")), job.get("env"), workflow.get("env"))
        for key, value in inputs.items():
            if named := re.match(r"(.*?)\$.*?(?:matrix|env)\.([\w-]+)", text := str(value)):
                values = _items([table(scope).get(named[2]) for scope in scopes])
                text = " ".join(f"{named[1]}{it}" for it in values)
            if key.endswith("-version") and (found := re.findall(r"(?<![\d.])\d+(?:\.\d+)?", text)):
                self.versions.setdefault(key.removesuffix("-version"), set()).update(found)

    def _read_gitlab(self, document: Mapping[str, Any]) -> None:
        if "include" in document:
            self.skipped[f"what {_GITLAB} includes"] = "not read"
        for name in document:
            job = {**table(document, name, "<<"), **table(document, name)}
            self.services.update(str(table(s).get("name", s)) for s in _items(job.get("services")))
            obstacle = None
            if {"secrets", "id_tokens"} & job.keys():
                obstacle = "needs a secret"
            elif {"environment", "release"} & job.keys() or job.get("stage") == "deploy":
                obstacle = "may deploy or publish"
            if lines := _items([job.get("before_script"), job.get("script")]):
                script, variables = (
                    "\n".join(map(str, lines)),
                    _assignments(table(job, "variables")),
                )
                self.steps.append(Step(_GITLAB, name, script, "", tuple(variables), obstacle))


def _load(text: str) -> Mapping[str, Any]:
    """Return a YAML file with every value as text, so that `on` and `3.10` stay as they are."""
    import yaml  # noqa: PLC0415 - slow to import

    try:
        values = [yaml.load(text, yaml.BaseLoader)]  # noqa: S506 - it builds no objects
    except (yaml.YAMLError, ValueError, RecursionError):
        return {}
    for value in values:
        if len(values) > _VALUES_MAX:
            return {}
        values.extend(value if isinstance(value, list) else table(value).values())
    return table(values[0])


def _items(value: object) -> list[object]:
    if isinstance(value, list):
        return [item for inner in value for item in _items(inner)]
    return [value] if value else []


def _runs_on_changes(events: object) -> bool:
    names = set(table(events) or map(str, _items(events)))
    if table(events, "push").keys() == {"tags"}:
        names.remove("push")
    return bool(names & _ON_CHANGES)


def _assignments(variables: Mapping[str, Any]) -> Iterator[str]:
    for name, value in variables.items():
        if name.isidentifier() and "$" not in str(value) and str(value).isprintable():
            yield f"{name}={shlex.quote(str(value))}"
