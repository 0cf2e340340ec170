"""The jobs of `.gitlab-ci.yml`. Each runs in one shell, so it is one step."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Any, Final

from mesh.worker.git.clones.committed_files import Files, table
from mesh.worker.setup.ci import model
from mesh.worker.setup.ci.documents import CHARACTERS_MAX, Unreadable, items, load
from mesh.worker.setup.ci.model import Ci, Step
from mesh.worker.setup.omissions import Omission, Rank, Reason

_Entry = Mapping[str, Any]
_FILE: Final = ".gitlab-ci.yml"
#: What jobs inherit from the top level, as from `default`.
_INHERITED: Final = ("image", "services", "cache", "before_script", "after_script", "variables")
_NOT_JOBS: Final = frozenset({*_INHERITED, "default", "include", "stages", "workflow"})
_JOB_KEYS: Final = frozenset(_INHERITED) | {
    *("script", "stage", "needs", "dependencies", "artifacts", "coverage", "interruptible"),
    *("retry", "timeout", "tags", "when", "allow_failure", "rules", "only"),
}
_RUNS: Final = ("on_success", "always")
_FOR_MERGE_REQUESTS: Final = re.compile(
    r"""\$CI_PIPELINE_SOURCE *== *["']merge_request_event["']|\$CI_MERGE_REQUEST_II?D"""
)
#: The templates of one job, counting each use. A guess, which also ends a cycle.
_TEMPLATES_MAX: Final = 50


def read(ci: Ci, files: Files) -> None:
    try:
        document = load(files.text(_FILE))
        jobs = _jobs(document)
    except Unreadable as error:
        ci.note_unread(_FILE, str(error))
        return
    if "include" in document:
        ci.note_unread(f"what {_FILE} includes", "set-up does not follow `include`")
    shared = list(_rule_omissions(table(document, "workflow")))
    for name, job in jobs.items():
        if not ci.has_room_for(_FILE):
            return
        services = [str(table(it).get("name", it)) for it in items(job.get("services"))]
        ci.services.update(services)
        lines = items([job.get("before_script"), job.get("script", name)])
        step = Step(
            _FILE,
            name,
            "\n".join(map(str, lines)),
            inherited=model.assignments(table(job, "variables")),
            title=name,
            has_services=bool(services),
            omission=model.decisive(*_omissions(job, jobs), *shared),
        )
        ci.steps.append(step)


def _jobs(document: _Entry) -> dict[str, _Entry]:
    """Return the jobs, each with all that it inherits. Raises Unreadable."""
    jobs: dict[str, _Entry] = {}
    characters = 0
    for name in document:
        if name not in _NOT_JOBS and not name.startswith(".") and table(document, name):
            jobs[name] = _extended(name, document)
            characters += len(str(jobs[name]))
            if characters > CHARACTERS_MAX:
                raise Unreadable("it is too large once its templates are expanded")
    return jobs


def _extended(name: str, document: _Entry) -> _Entry:
    """Return a job with its templates and defaults. `extends` stays if it cannot be followed."""
    layers: list[_Entry] = []
    waiting: list[object] = [name]
    while waiting and len(layers) <= _TEMPLATES_MAX and str(waiting[-1]) in document:
        layers.append(table(document, str(waiting.pop())))
        waiting += items(layers[-1].get("extends"))
    job = {key: document[key] for key in _INHERITED if key in document}
    for layer in (table(document, "default"), *reversed(layers)):
        for key, value in layer.items():
            if key == "variables" and isinstance(value, dict) and key in job:
                # Variables that were not understood must not be forgotten.
                job[key] = job[key] | value if isinstance(job[key], dict) else job[key]
            else:
                job[key] = value
    if not waiting:
        job.pop("extends", None)
    return job


def _omissions(job: _Entry, jobs: Mapping[str, _Entry]) -> Iterator[Omission]:
    yield from _conditions(job)
    yield from model.tolerance(job, "allow_failure")
    if {"secrets", "id_tokens"} & job.keys():
        yield model.GETS_SECRET
    if "environment" in job:
        yield model.HAS_ENVIRONMENT
    if "release" in job or job.get("stage") == "deploy":
        yield Omission(Reason.SHIPS, rank=Rank.NOT_REQUIRED)
    yield from model.unknown_keys(job, _JOB_KEYS)
    yield from model.computed_variables(job.get("variables"))
    if "script" not in job:
        yield Omission(Reason.NOT_PLAIN, "its script is not in this file")
    yield from model.prerequisites(job, jobs, _conditions)


def _conditions(job: _Entry) -> Iterator[Omission]:
    if job.get("when") == "manual" and "rules" not in job:
        yield model.NOT_ON_CHANGES
    elif job.get("when", "always") not in _RUNS:
        yield model.condition("when", job["when"])
    only = list(map(str, items(job.get("only"))))
    if only and {"merge_requests", "branches"}.isdisjoint(only):
        yield model.condition("only", ", ".join(only))
    yield from _rule_omissions(job)


def _rule_omissions(entry: _Entry) -> Iterator[Omission]:
    """The first rule that matches decides, so all up to that for merge requests must run it."""
    if "rules" not in entry:
        return
    for rule in map(table, items(entry["rules"])):
        if not rule or rule.keys() - {"if", "when"} or rule.get("when", "always") not in _RUNS:
            break
        if "if" not in rule or _FOR_MERGE_REQUESTS.fullmatch(str(rule["if"]).strip()):
            return
    yield model.condition("rules", entry["rules"])
