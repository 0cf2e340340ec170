"""
All that a project checks: the usual commands of its toolchain, and what can be added to them.

The additions are the tests of further parts, and the plain steps of CI and of scripts. Each is
dropped if it fails the trial run. Whatever is left out is named, with the reason.

No step of CI replaces another command: its arguments, variables or settings may choose other tests.
The one exception is a plain `tox` whose settings run all of pytest's tests.
"""

from __future__ import annotations

import configparser
import re
from collections.abc import Iterable, Iterator, Sequence
from itertools import groupby
from typing import Final

from attrs import define, evolve, field, frozen

from mesh.worker.git.clones.committed_files import Files
from mesh.worker.git.clones.parts import Part, is_aside, parts_of
from mesh.worker.project.file import CI_VARIABLE
from mesh.worker.setup import steps
from mesh.worker.setup.ci import Ci, Step, read_ci
from mesh.worker.setup.files import Proposal
from mesh.worker.setup.omissions import Omission, Rank, Reason, quoted
from mesh.worker.setup.proposal import READERS, inside, joined, propose
from mesh.worker.setup.shell_lists import Command

#: With more, the file would be unreadable. A guess.
ADDED_MAX: Final = 20
_ENTRY_POINT: Final = "make test"
#: The runners of the usual commands that are guesses. `npm test` is the project's own.
_RUNNER: Final = re.compile(r"\b(pytest|unittest|manage\.py test|go test|cargo test)(?![\w.-])")
_ACTIVATE: Final = ". .venv/bin/activate"
_IN_ENVIRONMENT: Final = {"uv": "uv run --no-sync", "Poetry": "poetry run"}
_OF_NODE: Final = re.compile(r"(?m)(^|[\s@])(p?npm|npx|yarn) ")
_NOT_PYTHON: Final = ("npm ", "pnpm ", "npx ", "yarn ", "node ", "go", "cargo ")
#: By which words a toolchain's command covers the projects in its folders.
_MEMBERS: Final = re.compile(
    r"--workspace|--recursive| -r |workspaces |turbo|\bnx |lerna|go list|mvn|gradle|ctest|pytest"
)


@frozen
class Addition:
    """Further *commands*. The project's entry point *replaces* the guesses at it."""

    name: str
    commands: Proposal
    replaces: tuple[str, ...] = ()


@frozen
class _Required:
    """A *command* of CI, with what pip installs before it and the comparisons after it."""

    step: Step
    command: Command
    packages: tuple[str, ...]
    comparisons: tuple[Command, ...]


@define
class Survey:
    """The proposal for one commit. *left_out* has the reason for each name."""

    files: Files
    ci: Ci
    base: Proposal
    added: list[Addition] = field(factory=list)
    left_out: dict[str, Omission] = field(factory=dict)
    _parts: dict[Part, Proposal] = field(factory=dict)
    #: What the usual commands run, and what the additions do.
    _usual: set[Command] = field(factory=set)
    _taken: set[Command] = field(factory=set)
    #: The commands that CI requires, each with the sets of variables that its jobs give it.
    _required: dict[Command, set[tuple[str, ...]]] = field(factory=dict)
    #: The assignments of CI that the check lacks.
    _unset: set[str] = field(factory=set)

    @classmethod
    def of(cls, files: Files, target: str) -> Survey:
        survey = cls(files, read_ci(files, target), propose(files))
        for command in survey.base.check:
            survey._cover("", command)
        for part in parts_of(files):
            survey._add_part(part)
        jobs = groupby(survey.ci.steps, lambda step: (step.file, step.job))
        required = [found for _, job in jobs for found in survey._read_job(list(job))]
        survey._add_entry_point(required)
        for found in required:
            survey._add_required(found)
        survey._add_own_scripts()
        survey.left_out |= survey.ci.skipped
        return survey

    @property
    def proposal(self) -> Proposal:
        whole = joined([self.base, *(addition.commands for addition in self.added)])
        replaced = {command for addition in self.added for command in addition.replaces}
        return evolve(whole, check=comparisons_last(it for it in whole.check if it not in replaced))

    @property
    def variables(self) -> tuple[str, ...]:
        """What `[env]` needs. Even without CI, JavaScript's runners may watch unless it is set."""
        has_ci = bool(self.ci.steps or self.ci.skipped)
        return (CI_VARIABLE,) if has_ci or any(self._managers()) else ()

    @property
    def has_gap(self) -> bool:
        ranks = {omission.rank for omission in self.left_out.values()}
        return not self.proposal.check or bool(ranks - {Rank.NOT_REQUIRED})

    def drop(self, failed: Addition, reason: Reason) -> None:
        """Leave an addition out, and bring back what it has replaced."""
        self.added.remove(failed)
        self.left_out[failed.name] = Omission(reason, rank=Rank.DROPPED)

    def notes(self) -> Iterator[str]:
        """Yield what a person should know besides the omissions."""
        check = self.proposal.check
        yield from self.proposal.notes
        for usual in filter(check.__contains__, self.base.check):
            runners = _RUNNER.findall(usual)
            has_twin = any(runner in it for it in check if it != usual for runner in runners)
            if has_twin and self._required and _key(usual) not in self._required:
                yield f"`{usual}` is not from CI; remove it if another step runs the same tests"
        if self.ci.services:
            names = ", ".join(sorted(self.ci.services))
            yield f"CI has the services {names}; tests that need them need a `start` command"
        if self._unset:
            names = ", ".join(sorted({entry.partition("=")[0] for entry in self._unset}))
            yield f"CI sets {names}; put those that the check needs under [env]"

    def _add(self, addition: Addition) -> None:
        length = sum(map(len, addition.commands.check))
        if len(self.added) < ADDED_MAX and length <= steps.COMMAND_CHARACTERS_MAX:
            self.added.append(addition)
        else:
            self.left_out[addition.name] = Omission(Reason.TOO_MUCH, rank=Rank.SUITE)

    def _cover(self, folder: str, command: str) -> None:
        """Note that the usual *command* runs, and with it what it calls."""
        text = steps.expanded(command, self.files.below(folder))
        self._usual.update(_key(line, folder) for line in re.split(r"\n|&&", text))

    def _add_part(self, part: Part) -> None:
        if is_aside(part.folder):
            folders = part.folder.split("/")
            depth = next(at for at, name in enumerate(folders, 1) if is_aside(name))
            self.left_out[f"{'/'.join(folders[:depth])}/"] = Omission(
                Reason.ASIDE, "its name suggests that it is not the product", Rank.NOT_REQUIRED
            )
            return
        read = READERS.get(part.language)
        found = (read(self.files.below(part.folder)) if read else None) or Proposal()
        if (outer := self._part_at(part.folder, part.language)) is not None:
            files = self.files.below(outer.folder)
            if _MEMBERS.search(steps.expanded(" ".join(self._parts[outer].check), files)):
                return
            is_workspace = "workspaces" in files.document("package.json")
            if part.language == "JavaScript" and (is_workspace or "pnpm-workspace.yaml" in files):
                self.left_out[str(part)] = Omission(Reason.MEMBER)
                return
        self._parts[part], moved = found, inside(part.folder, found)
        for command in found.check:
            self._cover(part.folder, command)
        if not found.check or found.check[-1].endswith(" run build"):
            rank = Rank.SUITE if outer is None else Rank.UNKNOWN
            self.left_out[str(part)] = Omission(Reason.NO_TESTS, rank=rank)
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

    def _read_job(self, job: Sequence[Step]) -> Iterator[_Required]:
        """Yield the commands of the steps that are understood, and leave the others out."""
        packages: list[str] = []
        comparisons = list(map(steps.comparisons_of, job))
        for index, step in enumerate(job):
            later = dict.fromkeys(command for found in comparisons[index:] for command in found)
            for command in self._commands_of(step, job[index + 1 :]):
                if installation := steps.PIP.fullmatch(command.text):
                    packages.append(installation[1])
                else:
                    self._required.setdefault(_key(*command), set()).add(step.inherited)
                    yield _Required(step, command, tuple(packages), tuple(later))

    def _commands_of(self, step: Step, later: Sequence[Step] = ()) -> list[Command]:
        """Return the commands of *step*, or leave it out."""
        found = steps.commands_of(step, self.files, later)
        if not isinstance(found, Omission):
            return found
        line, rank = steps.headline(step)
        if self._has(line, step.folder) and not (step.omission or step.variables or step.inherited):
            return []
        if found.rank is not Rank.NOT_REQUIRED:
            # A bare `npm test` under a condition matters little if the check has that anyway.
            found = evolve(found, rank=Rank.UNKNOWN if self._has(line, step.folder) else rank)
        name = _name(line, step.folder, step.file)
        if name not in self.left_out or found.rank < self.left_out[name].rank:
            self.left_out[name] = found
        return []

    def _has(self, script: str, folder: str) -> bool:
        return _key(script, folder) in self._usual or _key(script, folder) in self._taken

    def _add_entry_point(self, required: Sequence[_Required]) -> None:
        """Prefer `make test` to each guess whose runner it calls, unless CI runs that guess."""
        if not steps.has_rule(self.files, "test") or self._has(_ENTRY_POINT, ""):
            return
        # A Makefile often writes `$(GO) test`.
        recipe = re.sub(r"[$(){}]", "", steps.expanded(_ENTRY_POINT, self.files)).lower()
        runners = set(_RUNNER.findall(recipe))
        guesses = tuple(
            usual
            for usual in self.base.check
            if runners.intersection(_RUNNER.findall(usual)) and _key(usual) not in self._required
        )
        is_wanted = bool(guesses) or not self.ci.steps
        if is_wanted and self._commands_of(Step("", "", _ENTRY_POINT)):
            command = Command(_ENTRY_POINT, "")
            packages = next((it.packages for it in required if it.command == command), ())
            commands = self._in_environment(command, packages=packages)
            self._add(Addition(quoted(_ENTRY_POINT), commands, guesses))
            self._usual.add(_key(_ENTRY_POINT))

    def _add_required(self, required: _Required) -> None:
        step = required.step
        command = required.command
        variables = self._variables(step, command)
        script = " ".join((*variables, command.text))
        if self._has(script, command.folder):
            return
        self._taken.add(_key(script, command.folder))
        parts = [self._in_environment(command, variables, required.packages)]
        # A formatter must never stay in the check without its comparison.
        parts += [inside(it.folder, Proposal(check=(it.text,))) for it in required.comparisons]
        name = _name(command.text, command.folder, step.file)
        if any(name == other.name for other in self.added):
            name = f"{name}, as step {len(self.added) + 1}"
        self._add(Addition(name, joined(parts), self._run_by_tox(script, command.folder)))

    def _run_by_tox(self, script: str, folder: str) -> tuple[str, ...]:
        """Return the guesses that the command *script* of CI would run a second time."""
        if folder or not runs_whole_suite(_key(script).text, self.files.text("tox.ini")):
            return ()
        guesses = (usual for usual in self.base.check if _key(usual).text == "pytest")
        return tuple(usual for usual in guesses if _key(usual) not in self._required)

    def _variables(self, step: Step, command: Command) -> tuple[str, ...]:
        """Return the assignments to put before *command*, and note those that are left to [env]."""
        if steps.COMPARISON.fullmatch(command.text):
            return ()
        key = _key(*command)
        is_just_usual = key in self._usual and len(self._required[key]) == 1 and not step.variables
        # The addresses of CI's services would override those of `start`.
        if step.has_services or is_just_usual:
            self._unset.update(step.inherited)
            return step.variables
        return (*step.inherited, *step.variables)

    def _add_own_scripts(self) -> None:
        """Add the project's linters, unless it has CI, which then says what a change must pass."""
        for folder, manager in {"": None, **dict(self._managers())}.items():
            for script in steps.own_scripts(self.files.below(folder), manager):
                if self._has(script, folder) or _key(script, folder) in self._required:
                    continue
                name = _name(script, folder)
                if self.ci.steps:
                    evidence = "no step that was taken from CI names it"
                    self.left_out[name] = Omission(Reason.NOT_IN_CI, evidence, Rank.NOT_REQUIRED)
                elif self._commands_of(Step("", "", script, folder)):
                    self._add(Addition(name, self._in_environment(Command(script, folder))))

    def _in_environment(
        self, command: Command, variables: Sequence[str] = (), packages: Sequence[str] = ()
    ) -> Proposal:
        """Return *command* with the set-up that it needs, in which pip installs *packages*."""
        script, folder = command
        text = steps.expanded(script, self.files.below(folder))
        needs = []
        before = []
        if _OF_NODE.search(text) and (part := self._part_at(folder, "JavaScript")):
            needs.append(inside(part.folder, evolve(self._parts[part], check=())))
        may_be_python = not (script.startswith(_NOT_PYTHON) or steps.COMPARISON.fullmatch(script))
        if may_be_python and (part := self._part_at(folder, "Python")):
            found = evolve(self._parts[part], check=())
            if found.tools == ("pip",) and part.folder == folder:
                more = (f".venv/bin/pip install {words}" for words in packages)
                found = evolve(found, setup=(*found.setup, *more))
                before = [_ACTIVATE]
            elif not re.match(r"uv |poetry |\w+=", script):
                script = f"{_IN_ENVIRONMENT.get(''.join(found.tools), '')} {script}".strip()
            needs.append(inside(part.folder, found))
        own = inside(folder, Proposal(check=(*before, " ".join((*variables, script)))))
        return joined([*needs, own])


def comparisons_last(commands: Iterable[str]) -> tuple[str, ...]:
    """Order a check so that one comparison serves all the formatters before it."""
    return tuple(sorted(commands, key=lambda command: bool(steps.COMPARISON.search(command))))


def _key(script: str, folder: str = "") -> Command:
    """Return what two spellings of one command have in common."""
    script = re.sub(r"\b(?:p?npm|yarn)(?: run)? ", "npm ", script.strip())
    launcher = r"^(?:(?:uv|poetry) run (?:--no-sync |--with pytest )*)?(?:python3? -m )?"
    return Command(re.sub(launcher, "", script), folder)


def _name(script: str, folder: str, file: str = "") -> str:
    place = ", ".join(filter(None, (file, folder and f"in {folder}")))
    return f"{quoted(script)} ({place})" if place else quoted(script)


# -- tox ------------------------------------------------------------------------------------------
# Whether a call of tox runs all the tests that plain pytest would.

_PLAIN_CALL: Final = re.compile(r"tox(?: run)?(?P<python> -e ?py)?")
#: pytest, with only those arguments that choose no tests.
_WHOLE_SUITE: Final = re.compile(
    r"(?:(?:\{envpython\}|python3?|coverage run) -m )?py\.?test"
    r"(?: +(?:-[vqsx]+|-r\w+|--(?:basetemp|cov[\w-]*|junit-?xml|tb|color|durations)(?:=\S+)?"
    r"|\{posargs\}))*"
)
#: With these, an environment may run elsewhere, or pass although its tests fail or never ran.
_DOUBTFUL: Final = re.compile(r"(?i)change_?dir|ignore_outcome|ignore_errors|platform|ADDOPTS")


def runs_whole_suite(command: str, tox_ini: str) -> bool:
    """Return False if in doubt, since a wrong False only costs a second run of the tests."""
    if (call := _PLAIN_CALL.fullmatch(command)) is None:
        return False
    settings = configparser.ConfigParser(interpolation=None, strict=False)
    try:
        settings.read_string(tox_ini.removeprefix("\ufeff"))
        usual = settings["testenv"]
    except configparser.Error, KeyError:
        return False
    listed = settings.get("tox", "envlist", fallback=settings.get("tox", "env_list", fallback="py"))
    has_python = call["python"] or "py" in re.split(r"[\s,]+", listed)
    if not has_python or "testenv:py" in settings or _DOUBTFUL.search(str(dict(usual))):
        return False
    return any(map(_WHOLE_SUITE.fullmatch, usual.get("commands", "").splitlines()))
