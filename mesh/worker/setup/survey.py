"""
All that a project checks: the usual commands of its toolchain, and what can be added to them.

The additions are the tests of further parts, and the plain steps of CI and of scripts. Each is
dropped if it fails the trial run. Whatever is left out is named, with the reason.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

from attrs import define, evolve, field, frozen

from mesh.worker.setup import steps
from mesh.worker.setup.ci import Ci, Step
from mesh.worker.setup.files import Files, Proposal
from mesh.worker.setup.parts import Part, is_aside, parts_of
from mesh.worker.setup.proposal import READERS, inside, joined, propose

#: With more, the file would be unreadable. A guess.
ADDED_MAX: Final = 20
_COMMAND_CHARACTERS_MAX: Final = 300
_NAME_CHARACTERS_MAX: Final = 70
_RUNNER: Final = re.compile(
    r"\b(pytest|unittest|manage\.py test|go test|cargo test|mocha|jest|vitest)(?![\w.-])(.*)"
)
#: The arguments with which a test runner may run only some tests.
_SELECTION: Final = re.compile(
    r"(?<= )(?:[\w.]+/\S*|-[kmpgt]\b|--?(?:run|short|lib|doc|grep|ignore|deselect|tag|shard)"
    r"|\$[({]\w+)"
)
_CHECKS: Final = re.compile(
    r"(?<!la)test|lint|check(?!out)|spec\b|verify|valid|fmt|format|\b(make|p?npm|yarn|tox|nox) "
)
_PIP: Final = re.compile(r"(?:python3? -m )?pip3? install ([\w .=/\[\],-]+)")
_ACTIVATE: Final = ". .venv/bin/activate"
_IN_ENVIRONMENT: Final = {"uv": "uv run --no-sync", "Poetry": "poetry run"}
_OF_NODE: Final = re.compile(r"(?m)(^|[\s@])(p?npm|npx|yarn) ")
_NOT_PYTHON: Final = ("npm ", "pnpm ", "npx ", "yarn ", "node ", "go", "cargo ")
#: By which words a toolchain's command covers the projects in its folders.
_MEMBERS: Final = re.compile(
    r"--workspace|--recursive| -r |workspaces |turbo|\bnx |lerna|go list|mvn|gradle|ctest|pytest"
)
#: What is left out for these reasons leaves no gap that a draft could close.
_HARMLESS: Final = frozenset(
    {"may deploy or publish", "for another system", "not run on changes", "not the product"}
)


@frozen
class Addition:
    """Further *commands*. They may run the same tests as a usual command, which it *replaces*."""

    name: str
    commands: Proposal
    replaces: str | None = None


@define
class Survey:
    """The proposal for one commit. *left_out* has the reason for each name."""

    files: Files
    ci: Ci
    base: Proposal
    added: list[Addition] = field(factory=list)
    left_out: dict[str, str] = field(factory=dict)
    _parts: dict[Part, Proposal] = field(factory=dict)
    #: The scripts that run so far, by folder.
    _covered: dict[str, set[str]] = field(factory=dict)

    @classmethod
    def of(cls, files: Files) -> Survey:
        survey = cls(files, Ci.of(files), propose(files))
        for command in survey.base.check:
            survey._cover("", command)
        for part in parts_of(files):
            survey._add_part(part)
        survey._add_ci()
        for folder, manager in {"": None, **dict(survey._managers())}.items():
            for script in steps.own_scripts(files.below(folder), manager):
                for step in steps.commands_of(Step("", "", script, folder), files):
                    survey._add_step(step, [])
        survey.left_out |= survey.ci.skipped
        return survey

    @property
    def proposal(self) -> Proposal:
        whole = joined([self.base, *(addition.commands for addition in self.added)])
        replaced = {addition.replaces for addition in self.added}
        return evolve(whole, check=tuple(it for it in whole.check if it not in replaced))

    @property
    def has_gap(self) -> bool:
        return not self.proposal.check or not _HARMLESS.issuperset(self.left_out.values())

    def drop(self, failed: Addition, reason: str) -> None:
        """Leave an addition out, and bring back what it has replaced."""
        self.added = [
            evolve(other, replaces=None) if other.replaces == failed.replaces else other
            for other in self.added
            if other.name != failed.name
        ]
        self.left_out[failed.name] = reason

    def notes(self) -> Iterator[str]:
        yield from self.proposal.notes
        yield from (f"{it.name} replaces `{it.replaces}`" for it in self.added if it.replaces)
        if self.ci.services:
            names = ", ".join(sorted(self.ci.services))
            yield f"CI has the services {names}; tests that need them need a `start` command"
        if self.ci.variables:
            names = ", ".join(sorted(self.ci.variables))
            yield f"CI sets {names}; put those that the check needs under [env]"
        if self.left_out:
            yield "left out of the check:"
        for reason in sorted(set(self.left_out.values()), key=lambda it: (it in _HARMLESS, it)):
            names = ", ".join(name for name, why in self.left_out.items() if why == reason)
            yield f"  {reason}: {names}"

    def _add(self, addition: Addition) -> None:
        length = sum(map(len, addition.commands.check))
        if len(self.added) < ADDED_MAX and length <= _COMMAND_CHARACTERS_MAX:
            self.added.append(addition)
        else:
            self.left_out[addition.name] = "too much for one command"

    def _cover(self, folder: str, command: str, *, is_certain: bool = True) -> bool:
        """Note that *command* runs, and if that is certain what it calls; return if it is new."""
        text = steps.expanded(command, self.files.below(folder)) if is_certain else command
        text = re.sub(r"\b(?:p?npm|yarn)(?: run)? ", "npm ", text)
        first, *others = (line.strip() for line in re.split(r"\n|&&", text))
        is_new = first not in (covered := self._covered.setdefault(folder, set()))
        covered.update((first, *others))
        return is_new

    def _add_part(self, part: Part) -> None:
        if is_aside(part.folder):
            folders = part.folder.split("/")
            depth = next(at for at, name in enumerate(folders, 1) if is_aside(name))
            self.left_out[f"{'/'.join(folders[:depth])}/"] = "not the product"
            return
        read = READERS.get(part.language)
        found = (read(self.files.below(part.folder)) if read else None) or Proposal()
        if (outer := self._part_at(part.folder, part.language)) is not None:
            files = self.files.below(outer.folder)
            if _MEMBERS.search(steps.expanded(" ".join(self._parts[outer].check), files)):
                return
            is_workspace = "workspaces" in files.document("package.json")
            if part.language == "JavaScript" and (is_workspace or "pnpm-workspace.yaml" in files):
                self.left_out[str(part)] = "checked only as far as its workspace's scripts go"
                return
        self._parts[part], moved = found, inside(part.folder, found)
        for command in found.check:
            self._cover(part.folder, command)
        if not found.check or found.check[-1].endswith(" run build"):
            self.left_out[str(part)] = "no test command is known"
        if not set(moved.check) <= set(self.base.check):
            self._add(Addition(str(part), moved))

    def _part_at(self, folder: str, language: str) -> Part | None:
        return max(
            (p for p in self._parts if p.language == language and p.has(folder)), default=None
        )

    def _managers(self) -> Iterator[tuple[str, str]]:
        for part, found in self._parts.items():
            if part.language == "JavaScript" and found.tools:
                yield part.folder, found.tools[0].lower()

    def _add_ci(self) -> None:
        installs: dict[tuple[str, str], list[str]] = {}
        checking = {step.file for step in self.ci.steps if _may_check(step.script)}
        for whole in self.ci.steps:
            if whole.file not in checking:
                self.left_out[whole.file] = "no known check"
                continue
            packages = installs.setdefault((whole.file, whole.job), [])
            for step in steps.commands_of(whole, self.files):
                if not whole.obstacle and (found := _PIP.fullmatch(step.script)):
                    packages.append(found[1])
                else:
                    self._add_step(step, packages)

    def _add_step(self, step: Step, packages: list[str]) -> None:
        """Add one command, whose job has installed *packages* with pip."""
        script, folder = step.script, step.folder
        short = script[:_NAME_CHARACTERS_MAX] + "…" * (len(script) > _NAME_CHARACTERS_MAX)
        place = ", ".join(filter(None, (step.file, folder and f"in {folder}")))
        name = f"`{short}`" + f" ({place})" * bool(place)
        if step.obstacle:
            if not any(other.startswith(f"`{script}`") for other in self.left_out) or folder:
                self.left_out[name] = step.obstacle
            return
        if not self._cover(folder, script, is_certain=False):
            return
        text, needs, before = steps.expanded(script, self.files.below(folder)), [], []
        if _OF_NODE.search(text) and (part := self._part_at(folder, "JavaScript")):
            needs.append(inside(part.folder, evolve(self._parts[part], check=())))
        if not script.startswith(_NOT_PYTHON) and (part := self._part_at(folder, "Python")):
            found = evolve(self._parts[part], check=())
            if found.tools == ("pip",) and part.folder == folder:
                more = (f".venv/bin/pip install {words}" for words in packages)
                found, before = evolve(found, setup=(*found.setup, *more)), [_ACTIVATE]
            elif not re.match(r"uv |poetry |\w+=", script):
                script = f"{_IN_ENVIRONMENT.get(''.join(found.tools), '')} {script}".strip()
            needs.append(inside(part.folder, found))
        own = inside(folder, Proposal(check=(*before, " ".join((*step.variables, script)))))
        replaces = self._usual(folder, text)
        if replaces != own.check[-1]:
            self._add(Addition(name, joined([*needs, own]), replaces))

    def _usual(self, folder: str, text: str) -> str | None:
        """Return the usual command of *folder* if *text* runs all that it does."""
        for part, found in self._parts.items():
            if part.folder == folder and found.check:
                usual = steps.expanded(found.check[-1], self.files.below(folder))
                is_single = "&&" not in usual and usual.count("\n") <= 1
                is_single = is_single and not (folder and set(found.check[:-1]) - {_ACTIVATE})
                if is_single and any(
                    ours == theirs and set(_SELECTION.findall(more)) <= set(_SELECTION.findall(own))
                    for ours, own in _RUNNER.findall(usual)
                    for theirs, more in _RUNNER.findall(text)
                ):
                    return inside(folder, found).check[-1]
        return None


def _may_check(script: str) -> bool:
    return bool(_CHECKS.search(script)) or any(map(steps.is_check, re.split(r"\n|&& *", script)))
