"""Asking the agent for a project file, and taking from its answer only what grants nothing."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final

from mesh.worker.project.file import CI_VARIABLE, InvalidFile, Values, parse, render
from mesh.worker.project.setting import as_git

ROUNDS_MAX: Final = 3
#: The time for one draft. A guess.
DRAFT_S_MAX: Final = 1_200
#: The omissions that the prompt names. A guess.
OMISSIONS_MAX: Final = 100
KEYS: Final = ("setup", "start", "check", "check-timeout", "tests", "env")
_BLOCK: Final = re.compile(r"(?ms)^ *(`{3,})(?:toml|TOML)?\s*?\n(.*?)^ *\1\s*?$")
_PROMPT: Final = """\
You are drafting the settings with which changes to this repository are checked before they land.
Read its CI files, its instructions (such as AGENTS.md, CONTRIBUTING.md and README.md) and its build
files. You may try commands here. Changes to this folder are discarded.

Answer with one ```toml block, which replaces the present settings. It may have only these keys:

- setup: a shell command that installs the dependencies into this folder.
- start: a shell command that starts the services which the tests need, and returns when they are
  ready. Keep their data in $TMPDIR, and use the ten ports from $MESH_PORT on.
- check: a shell command with the tests, linters, format checks and type checks that CI requires of
  each change, in every part of the repository. It must fail if any of them fails. Prefer the
  project's own entry points, run no suite twice, and keep the comparison after a formatter.
- check-timeout: in seconds, if an hour is too short.
- tests: a list of patterns for the test files, fixtures and snapshots.
- [env]: variables, as NAME = "VALUE". Only $MESH_PORT is expanded.

The commands run in a sandbox, without root, containers, secrets or this machine's servers. Never
include a step that deploys or publishes, or that is manual, scheduled or allowed to fail. Do not
hide a failure. After the block, name each suite and step of CI that you have left out, and why.

The present settings:

```toml
{settings}```

What is known about them:

{facts}
"""


def prompt(values: Values, facts: Iterable[str]) -> str:
    settings = render({name: values[name] for name in KEYS if name in values})
    return _PROMPT.format(settings=settings, facts="\n".join(facts))


def keeping_ci(drafted: Values, present: Values) -> Values:
    """Return a draft with the *present* CI=true, unless it gives that variable a value itself."""
    own = as_git(drafted.get("env", ()))
    if CI_VARIABLE not in as_git(present.get("env", ())) or any(it.startswith("CI=") for it in own):
        return drafted
    return {**drafted, "env": (CI_VARIABLE, *own)}


def read(answer: str) -> tuple[Values, list[str], str]:
    """Return a draft's values, its refused keys and its remarks. Raises InvalidFile."""
    blocks = [found for found in _BLOCK.finditer(answer) if re.search(r"\bcheck *=", found[2])]
    values = parse(blocks[-1][2] if blocks else answer.partition("\nDONE:")[0], "the draft")
    if "check" not in values:
        raise InvalidFile("the draft has no check", hint='add check = "COMMAND"')
    refused = [name for name in values if name not in {*KEYS, "sandbox"}]
    remarks = answer[blocks[-1].end() :].strip() if blocks else ""
    return {name: values[name] for name in KEYS if name in values}, refused, remarks
