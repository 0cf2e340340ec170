"""Running the `git` program."""

from __future__ import annotations

import os
import re
import shutil
import signal
import subprocess
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from attrs import evolve, field, frozen

from mesh.core.errors import LocalError, Precondition, Unavailable
from mesh.observe.process_tree import WORKER_MARKER
from mesh.worker import confinement
from mesh.worker.process import REDIRECTING

GIT: Final = shutil.which("git") or "git"
#: Time limit for a command that may use the network.
NETWORK_S_MAX: Final = 120.0
#: The oldest git that has every option used in this package.
VERSION_MIN: Final = "2.31"
#: Even a fetch runs a hook (`reference-transaction`), and would do so in the user's checkout.
_NO_HOOKS: Final = ("-c", "core.hooksPath=/dev/null")
#: Options for mechanical steps, whose outcome must not depend on the user's settings.
MECHANICAL: Final = (
    *("-c", "rerere.enabled=false"),
    *("-c", "submodule.recurse=false"),
    *("-c", "maintenance.auto=false"),
)
_COMMIT_ID: Final = re.compile(r"[0-9a-f]{40}|[0-9a-f]{64}")
_ERROR_CHARACTERS_MAX: Final = 600


class GitError(Precondition):
    """A git command failed."""


def is_commit_id(text: object) -> bool:
    """Whether *text* is a full git object id, which git cannot take for an option or expression."""
    return isinstance(text, str) and _COMMIT_ID.fullmatch(text) is not None


@frozen
class Result:
    """The exit code and output of a git command."""

    code: int
    output: str
    errors: str

    @property
    def reason(self) -> str:
        """Git's error output as one line, without its hints."""
        lines = [line.strip() for line in self.errors.splitlines() if not line.startswith("hint:")]
        return " ".join(filter(None, lines))[:_ERROR_CHARACTERS_MAX] or f"exit code {self.code}"


@frozen
class Git:
    """Runs git in one folder, without prompts or hooks, and with messages in English."""

    folder: Path
    environment: Mapping[str, str] = field(factory=dict)
    #: The worktree that contains the folder. Git is confined there like the commands are.
    worktree: Path | None = None

    def __call__(self, *arguments: str, stdin: str = "") -> str:
        """
        Run git with *arguments*; return its output without the final newline, or raise.

        Raises GitError if git exits with an error.
        """
        result = self.run(*arguments, stdin=stdin)
        if result.code:
            name = next(word for word in arguments if word != "-c" and "=" not in word)
            raise GitError(f"git {name} failed in {self.folder}: {result.reason}")
        return result.output.removesuffix("\n")

    def require_version(self) -> None:
        """Raise Precondition if git is too old. An unknown form of version passes."""
        found = re.search(r"(\d+)\.(\d+)\S*", self.run("version").output)
        if found and [*map(int, found.groups())] < [*map(int, VERSION_MIN.split("."))]:
            raise Precondition(
                f"{GIT} is version {found[0]}, and this command needs {VERSION_MIN} or later",
                hint="install a newer git, and put it first on PATH",
            )

    def succeeds(self, *arguments: str) -> bool:
        return self.run(*arguments).code == 0

    def paths(self, command: str, *arguments: str) -> list[str]:
        """Run the git subcommand *command* with `-z`, and return the file names that it lists."""
        return [path for path in self(command, "-z", *arguments).split("\0") if path]

    def inside(self, worktree: Path) -> Git:
        """
        Return a runner for git commands in the linked *worktree*.

        If the worktree is damaged, they fail instead of acting on the enclosing repository.
        """
        ceiling = {"GIT_CEILING_DIRECTORIES": str(worktree.parent)}
        return Git(worktree, {**self.environment, **ceiling}, self.worktree or worktree)

    def using(self, **variables: str) -> Git:
        return evolve(self, environment={**self.environment, **variables})

    def run(self, *arguments: str, stdin: str = "", timeout_s: float | None = None) -> Result:
        """
        Run git with *arguments*, and return its exit code and output even if it failed.

        Raises Unavailable after *timeout_s*.
        """
        inherited = {name: value for name, value in os.environ.items() if name not in REDIRECTING}
        # Git finishes its step if the worker is killed: killing it too would leave lock files.
        inherited.pop(WORKER_MARKER, None)
        options = () if arguments[0] == "config" else _NO_HOOKS
        environment = {**inherited, "GIT_TERMINAL_PROMPT": "0", "LANGUAGE": "C", **self.environment}
        rules = confinement.current() if self.worktree else confinement.UNCONFINED
        top = self.worktree or self.folder
        with rules.git_cell(top, arguments, is_nested=top != self.folder) as cell:
            command = cell.command((GIT, "-C", str(self.folder), *options, *arguments), environment)
            result = self._run(*command, stdin, timeout_s)
        return evolve(result, errors="\n".join((*cell.refusals(), result.errors)))

    def _run(
        self, argv: Sequence[str], variables: Mapping[str, str], stdin: str, timeout_s: float | None
    ) -> Result:
        try:
            # In a session of its own, git cannot prompt, and Ctrl-C does not cut a step short.
            process = subprocess.Popen(  # noqa: S603 - callers validate what comes from tasks
                argv,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=subprocess.PIPE,
                env=variables,
                start_new_session=True,
            )
        except FileNotFoundError:
            raise LocalError(
                "git is not installed", hint=f"install git {VERSION_MIN} or later"
            ) from None
        with process:
            try:
                output, errors = process.communicate(os.fsencode(stdin), timeout_s)
            except BaseException as error:
                # After SIGTERM git removes its lock files.
                with suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGTERM)
                if isinstance(error, subprocess.TimeoutExpired):
                    raise Unavailable(f"git did not finish within {timeout_s:g} s") from None
                raise
        return Result(process.returncode, os.fsdecode(output), errors.decode(errors="replace"))


def valid_unicode(text: str) -> str:
    """Replace undecodable bytes in git's output, since file names can contain any bytes."""
    return os.fsencode(text).decode(errors="replace")
