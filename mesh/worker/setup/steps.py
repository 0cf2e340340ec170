"""
Which commands of a repository's CI and scripts a check can have.

A step is taken whole or not at all. Each of its commands must be a plain call of a known tool or of
a script that is named like a check, or only prepare one. Whatever else CI runs is named, and left
to a person or to the agent's draft.
"""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterator, Sequence
from typing import Final

from mesh.worker.git.clones.committed_files import MAKEFILES, Files, table
from mesh.worker.setup import shell_lists
from mesh.worker.setup.ci import Step
from mesh.worker.setup.omissions import Omission, Rank, Reason, quoted
from mesh.worker.setup.shell_lists import Command

#: Longer ones would make the file unreadable. A guess.
COMMAND_CHARACTERS_MAX: Final = 300
_PURPOSE: Final = r"(?:test|lint|check|fmt|format|type|tsc|vet|verify|cov|build|mypy|ci\b)"
_NAME: Final = rf"(?:[\w:.-]*[:_-])?{_PURPOSE}[\w:.-]*"
_PYTHON_TOOLS: Final = (
    "pytest|unittest|tox|nox|coverage|ruff|mypy|pyright|ty|black|isort|flake8|pylint|pre-commit"
    "|prek|manage.py (?:test|check)"
)
_OTHER_TOOLS: Final = (
    "eslint|jshint|stylelint|prettier|tsc|biome|jest|vitest|shellcheck|golangci-lint|staticcheck"
    "|go (?:test|vet|build)|cargo (?:test|clippy|fmt|check)"
)
_WORD: Final = r"[^\s$`|;&<>()#'\"\\]+"
_CHECK: Final = re.compile(
    rf"(?:\w+={_WORD} )*(?:(?:uv|poetry) run (?:-{_WORD} (?:\w[\w.-]* )??)*|npx |pnpm exec )?"
    rf"(?:(?:python3? (?:-m )?|\./)?(?:{_PYTHON_TOOLS})|{_OTHER_TOOLS}"
    rf"|(?:(?:npm|pnpm|yarn)(?: run)?(?: --filter {_WORD})?(?: -{_WORD})*|make|just|task) {_NAME}"
    rf"|(?:(?:bash|sh|node) (?:[\w.-]+/)*|(?:[\w.-]+/)+){_NAME}"
    rf"|(?:mvn|gradle|\./mvnw|\./gradlew)(?: {_WORD})* (?:test|check|verify|build))(?: {_WORD})*"
    r'|test -z "\$\(gofmt [\w ./-]+\)"'
)
#: It fails if an earlier command has changed a file.
COMPARISON: Final = re.compile(
    rf"git (?:--no-pager )?diff(?: {_WORD})* --(?:exit-code|quiet)(?: {_WORD})*"
    r'|test -z "\$\(git status --porcelain\)"'
)
PIP: Final = re.compile(r"""(?:python3? -m )?pip3? install ([\w .=<>/\[\],'"-]+)""")
#: The set-up has its own form of these, or they only print.
_PREPARES: Final = re.compile(
    r"(?s)(echo|(source|\.) \S+/activate|npm (ci|install|clean-install)|(pnpm|yarn|poetry) install"
    r"|uv sync|go mod download)( .*)?|yarn|\S+ (--version|-V)|(git|npm) config .*"
    r"|set( -[euxo]+| pipefail)+"
)
_SHIPS: Final = re.compile(
    r"(?<!--)(?<![a-z])(deploy|publish|release|upload|push|codecov|coveralls|twine(?! check)"
    r"|kubectl|terraform|ssh|scp|rsync|aws|gcloud|vercel|netlify|goreleaser)(?![a-z])"
)
_PRIVILEGED: Final = re.compile(r"(?<![^\s@])(docker|docker-compose|podman|sudo) ")
_REWRITES: Final = re.compile(r" --(fix|write)(?![\w=-])")
#: What keeps a command out that is named like a check, also in the scripts that it calls.
_DANGERS: Final = (
    (Reason.SHIPS, _SHIPS),
    (Reason.SECRET, re.compile(r"\$[{(]?\w*(TOKEN|SECRET|PASSWORD|API_KEY)")),
    (Reason.PRIVILEGED, _PRIVILEGED),
    (Reason.REWRITES, re.compile(r" --watch(All)?(?![\w=-])")),
)
#: These only fetch and start their build tool.
_WRAPPERS: Final = ("gradlew", "mvnw")
_OWN_SCRIPTS: Final = re.compile(
    r"lint|type-?check|(check|test)[:-](types|format)|(format|fmt|prettier)[:-]check"
)
#: Scripts that one command leads to, and that are read. A guess.
_SCRIPTS_MAX: Final = 50


def commands_of(step: Step, files: Files, later: Sequence[Step] = ()) -> list[Command] | Omission:
    """Return the checks and pip's installations of *step*, which the *later* ones follow."""
    try:
        commands = _commands(step)
    except shell_lists.NotAList as error:
        return step.omission or Omission(Reason.NOT_PLAIN, str(error))
    if commands and step.omission:
        return step.omission
    checks = [command for command in commands if not PIP.fullmatch(command.text)]
    if len(checks) > _SCRIPTS_MAX:
        return Omission(Reason.TOO_MUCH)
    for command in checks:
        inside = files.below(command.folder)
        if omission := _unknown(command, inside) or _danger(command.text, inside, (step, *later)):
            return omission
    return commands


def _commands(step: Step) -> list[Command]:
    commands = shell_lists.split(step.script, step.folder)
    return [command for command in commands if not _PREPARES.fullmatch(command.text)]


def _unknown(command: Command, files: Files) -> Omission | None:
    text = command.text
    if len(text) > COMMAND_CHARACTERS_MAX:
        return Omission(Reason.TOO_MUCH)
    if not (files.modes and command.folder.isprintable()):
        return Omission(Reason.NOT_PLAIN, f"{quoted(command.folder)} is no folder of the commit")
    # What is in quotes is only an argument, unless a variable or a command fills it in.
    bare = re.sub(r""""[^"$`\\]*"|'[^'$]*'""", "TEXT", text)
    if text.isprintable() and (_CHECK.fullmatch(bare) or COMPARISON.fullmatch(bare)):
        return None
    if _PRIVILEGED.match(text):
        return Omission(Reason.PRIVILEGED)
    if any(map(_SHIPS.fullmatch, text.split()[:2])):
        return Omission(Reason.SHIPS)
    if variable := re.search(r"\$\{\{.*?\}\}|\$\{?\w+\}?", text):
        return Omission(Reason.NOT_PLAIN, f"it uses {quoted(variable[0])}")
    return Omission(Reason.NOT_PLAIN, f"set-up does not know {quoted(text)}")


def _danger(command: str, files: Files, rest_of_job: Sequence[Step]) -> Omission | None:
    text = expanded(command, files)
    for reason, pattern in _DANGERS:
        if found := pattern.search(text):
            return Omission(reason, f"it or a script that it names has {quoted(found[0])}")
    rewrites = _REWRITES.search(text)
    may_format = re.search("fmt|format|black|isort", command) and "check" not in command
    if not (rewrites or may_format) or COMPARISON.search(text):
        return None
    comparing = [
        step for step in rest_of_job if re.search(r"git .{0,40}(diff|status)", step.script)
    ]
    if any(comparisons_of(step) for step in comparing):
        return None
    if rewrites:
        return Omission(Reason.REWRITES, f"it or a script that it names has {quoted(rewrites[0])}")
    if comparing:
        return Omission(Reason.REWRITES, "set-up does not understand the comparison after it")
    return None


def comparisons_of(step: Step) -> list[Command]:
    """Return the comparisons that *step* certainly makes."""
    try:
        commands = [] if step.omission else _commands(step)
    except shell_lists.NotAList:
        return []
    if all(_is_check(command.text) for command in commands):
        return [command for command in commands if COMPARISON.fullmatch(command.text)]
    return []


def _is_check(line: str) -> bool:
    start = line[:COMMAND_CHARACTERS_MAX]
    return bool(_CHECK.match(start) or COMPARISON.fullmatch(start))


def headline(step: Step) -> tuple[str, Rank]:
    """Return the line that stands for an omitted step, and how likely that is to be a check."""
    lines = [line.strip() for line in step.script.replace("\\\n", " ").splitlines()]
    lines = [line for line in lines if line and not line.startswith("#")] or [step.job]
    more = " …" if len(lines) > 1 else ""
    for line in filter(_is_check, lines):
        return line + more, Rank.SUITE
    lines = [line for line in lines if not _PREPARES.fullmatch(line)] or lines
    for pattern, rank in (
        (r"\b(tests?|spec)\b", Rank.SUITE),
        (rf"\b{_PURPOSE}", Rank.LIKELY_CHECK),
    ):
        if re.search(pattern, f"{step.title} {lines[0]}".lower()):
            return lines[0] + more, rank
    return lines[0] + more, Rank.UNKNOWN


def own_scripts(files: Files, manager: str | None) -> Iterator[str]:
    """Yield the commands for the linters and type checkers that a folder defines."""
    scripts = table(files.document("package.json"), "scripts") if manager else {}
    yield from (f"{manager} run {name}" for name in scripts if _OWN_SCRIPTS.fullmatch(name))
    yield from (f"make {name}" for name in _rules(files) if _OWN_SCRIPTS.fullmatch(name))


def expanded(command: str, files: Files) -> str:
    """Return *command*, followed by the package scripts, rules and shell scripts that it names."""
    scripts = table(files.document("package.json"), "scripts")
    rules = _rules(files)
    texts = [command]
    for text in texts:
        for line in text.splitlines() if len(texts) < _SCRIPTS_MAX else ():
            words = [word.removeprefix("./") for word in re.findall(r"[\w:./-]+", line)]
            found = [files.text(word) for word in words if _may_be_own_script(word)]
            if re.search(r"\b(p?npm|yarn|run-[sp])\b", line):
                found += [
                    str(scripts.get(f"{p}{w}", "")) for w in words for p in ("pre", "", "post")
                ]
            if re.search(r"\b(make|MAKE)\b", line):
                found += [rules.get(word, "") for word in words]
            bare = dict.fromkeys(
                re.sub(r"""(?m)^[ \t]*#.*|[ \t]#[^"'\n]*$""", "", it) for it in found
            )
            texts.extend([it for it in bare if it and it not in texts])
    return "\n".join(texts)


def _may_be_own_script(path: str) -> bool:
    return posixpath.splitext(path)[1] in {"", ".sh"} and posixpath.basename(path) not in _WRAPPERS


def has_rule(files: Files, name: str) -> bool:
    return name in _rules(files)


def _rules(files: Files) -> dict[str, str]:
    """Return each rule of the Makefile as a script, which first makes its prerequisites."""
    text = "\n".join(map(files.text, MAKEFILES))
    found = re.findall(r"(?m)^(\w[\w./ -]*)::?(?![:=])([^#\n]*).*((?:\s*\n\t.*)*)", text)
    rules: dict[str, str] = {}
    for targets, needs, recipe in found:
        for target in targets.split():
            rules[target] = f"{rules.get(target, '')}make {needs.strip()}{recipe}\n"
    return rules
