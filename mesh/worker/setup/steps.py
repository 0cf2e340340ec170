"""
Which commands of a repository's CI and scripts a check can have.

Only a plain call of a known tool, or of a script that is named like a check, is taken. Whatever
else CI runs is named, and left to a person or to the agent's draft.
"""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterator
from typing import Final

from attrs import evolve

from mesh.worker.setup.ci import Step
from mesh.worker.setup.files import MAKEFILES, Files, table

NOT_PLAIN: Final = "no plain check"
_NAME: Final = (
    r"(?:[\w:.-]*[:_-])?"
    r"(?:test|lint|check|fmt|format|type|tsc|vet|verify|cov|build|mypy|ci\b)[\w:.-]*"
)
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
    rf"|(?:mvn|gradle|\./mvnw|\./gradlew)(?: {_WORD})* (?:test|check|verify))(?: {_WORD})*"
    r'|test -z "\$\(gofmt [\w ./-]+\)"'
)
#: The set-up has its own form of these, or they only print.
_PREPARES: Final = re.compile(
    r"(echo|set|(source|\.) \S+/activate|npm (ci|install|clean-install)|(pnpm|yarn|poetry) install"
    r"|uv sync|go mod download)( [^|;]*)?|yarn|\S+ (--version|-V)|(git|npm) config .*"
)
_SHIPS: Final = re.compile(
    r"(?<!--)(?<![a-z])(deploy|publish|release|upload|push|codecov|coveralls|twine(?! check)"
    r"|kubectl|terraform|ssh|scp|rsync|aws|gcloud|vercel|netlify|goreleaser)(?![a-z])"
)
_OBSTACLES: Final = {
    "may deploy or publish": _SHIPS,
    "needs a secret": re.compile(r"\$[{(]?\w*(TOKEN|SECRET|PASSWORD|API_KEY)"),
    "needs containers or root": re.compile(r"(?m)(^|[\s@])(docker|docker-compose|podman|sudo) "),
    "changes files or never ends": re.compile(r" --(fix|write|watch|watchAll)(?![\w=-])"),
}
_CONTROL: Final = re.compile(r"(?m)^\s*(if|for|while|until|case|export|pushd)\b|<<|[{(|]\s*$")
_OWN_SCRIPTS: Final = re.compile(
    r"lint|type-?check|(check|test)[:-](types|format)|(format|fmt|prettier)[:-]check"
)
#: Scripts that one command leads to, and that are read. A guess.
_SCRIPTS_MAX: Final = 50


def commands_of(step: Step, files: Files) -> Iterator[Step]:
    """Yield each command of *step* that does more than prepare, with any obstacle."""
    script = re.sub(r"(?m)(^|\s)#.*", "", step.script.replace("\\\n", " "))
    script = re.sub(r"\((cd [\w-]+ &&[^()\n]*)\)", r"\1 && cd ..", script)
    lines = [" ".join(line.split()) for line in re.split(r"\n|&&", script) if line.strip()]
    obstacle = step.obstacle or (NOT_PLAIN if _CONTROL.search(script) else None)
    folder = step.folder
    for line in (line for line in lines if not _PREPARES.fullmatch(line)):
        if moved := re.fullmatch(r"cd (\S+)", line):
            folder = posixpath.join(folder, moved[1])
            continue
        folder = "" if (normal := posixpath.normpath(folder)) == "." else normal
        if obstacle:
            shown = next(filter(is_check, lines), line) + " …" * (len(lines) > 1)
            yield evolve(step, script=shown, folder=folder, obstacle=obstacle)
            return
        yield evolve(step, script=line, folder=folder, obstacle=_obstacle(line, folder, files))


def is_check(command: str) -> bool:
    return bool(_CHECK.match(command))


def _obstacle(command: str, folder: str, files: Files) -> str | None:
    text = expanded(command, inside := files.below(folder))
    # What is in quotes is only an argument, unless a variable or a command fills it in.
    bare = re.sub(r""""[^"$`\\]*"|'[^'$]*'""", "TEXT", command)
    is_plain = (command + folder).isprintable() and _CHECK.fullmatch(bare)
    found = (reason for reason, pattern in _OBSTACLES.items() if pattern.search(text))
    return next(found, None if is_plain and inside.modes else NOT_PLAIN)


def own_scripts(files: Files, manager: str | None) -> Iterator[str]:
    """Yield the commands for the linters and type checkers that a folder defines."""
    scripts = table(files.document("package.json"), "scripts") if manager else {}
    yield from (f"{manager} run {name}" for name in scripts if _OWN_SCRIPTS.fullmatch(name))
    yield from (f"make {name}" for name in _rules(files) if _OWN_SCRIPTS.fullmatch(name))


def expanded(command: str, files: Files) -> str:
    """Return *command*, followed by the package scripts, rules and shell scripts that it names."""
    scripts, rules = table(files.document("package.json"), "scripts"), _rules(files)
    texts = [command]
    for text in texts:
        for line in text.splitlines() if len(texts) < _SCRIPTS_MAX else ():
            words = [word.removeprefix("./") for word in re.findall(r"[\w:./-]+", line)]
            found = [files.text(w) for w in words if posixpath.splitext(w)[1] in {"", ".sh"}]
            if re.search(r"\b(p?npm|yarn|run-[sp])\b", line):
                found += [
                    str(scripts.get(f"{p}{w}", "")) for w in words for p in ("pre", "", "post")
                ]
            if re.search(r"\b(make|MAKE)\b", line):
                found += [rules.get(word, "") for word in words]
            bare = dict.fromkeys(re.sub(r"(?m)^\s*#.*", "", it) for it in found)
            texts.extend([it for it in bare if it and it not in texts])
    return "\n".join(texts)


def _rules(files: Files) -> dict[str, str]:
    """Return each rule of the Makefile as a script, which first makes its prerequisites."""
    text = "\n".join(map(files.text, MAKEFILES))
    found = re.findall(r"(?m)^(\w[\w./ -]*)::?(?![:=])([^#\n]*).*((?:\s*\n\t.*)*)", text)
    rules: dict[str, str] = {}
    for targets, needs, recipe in found:
        for target in targets.split():
            rules[target] = f"{rules.get(target, '')}make {needs.strip()}{recipe}\n"
    return rules
