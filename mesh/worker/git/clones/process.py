"""Running the `git` program."""

from __future__ import annotations

import os
import re
import select
import selectors
import shutil
import signal
import subprocess
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from attrs import evolve, field, frozen

from mesh.core.errors import LocalError, Precondition, Unavailable
from mesh.observe.process_tree import WORKER_MARKER
from mesh.worker import confinement
from mesh.worker.git.clones import configured_hooks
from mesh.worker.machine import MachineTrouble
from mesh.worker.process import REDIRECTING, os_bytes

GIT: Final = shutil.which("git") or "git"
#: Time limit for a command that may use the network.
NETWORK_S_MAX: Final = 120.0
#: Time limit for any other command. A guess at the checkout of a very large repository.
LOCAL_S_MAX: Final = 1_800.0
#: How long git gets to end after each signal.
GRACE_S: Final = 5.0
_POLL_S: Final = 0.2
_READ_BYTES: Final = 64 * 1024
#: The oldest git that has every option used in this package.
VERSION_MIN: Final = "2.31"
#: Even a fetch runs a hook (`reference-transaction`), and would do so in the user's checkout.
_NO_HOOKS: Final = ("-c", "core.hooksPath=/dev/null")
#: Frequent commands that run no hook.
_HOOKLESS: Final = frozenset(
    {
        *("cat-file", "commit-tree", "config", "diff-tree", "for-each-ref", "log", "ls-files"),
        *("ls-remote", "ls-tree", "merge-base", "rev-list", "rev-parse", "var", "version"),
    }
)
#: Options for mechanical steps, whose outcome must not depend on the user's settings.
MECHANICAL: Final = (
    *("-c", "rerere.enabled=false"),
    *("-c", "submodule.recurse=false"),
    *("-c", "maintenance.auto=false"),
)
_COMMIT_ID: Final = re.compile(r"[0-9a-f]{40}|[0-9a-f]{64}")
_ERROR_CHARACTERS_MAX: Final = 600
#: The machine lacks a resource. For the index and for references, git does not give the cause.
_EXHAUSTED: Final = re.compile(
    r"^(?!remote:).*(no space left on device|out of diskspace|disk quota exceeded"
    r"|input/output error|too many open files|cannot allocate memory|out of memory|cannot fork"
    r"|unable to write new.index file|couldn't write '.*\.lock')",
    re.IGNORECASE | re.MULTILINE,
)
#: The clone has a lock file, a broken reference, a half-made worktree or a damaged object.
_DAMAGED: Final = re.compile(
    r"^(?!remote:).*(unable to create '.*\.lock'|cannot lock ref|unable to update local ref"
    r"|bad object (refs/|worktrees/|HEAD)|failed to read .*commondir|bad config line"
    r"|object file .* is empty|object .* is corrupt|unable to create temporary file"
    r"|insufficient permission for adding an object)",
    re.IGNORECASE | re.MULTILINE,
)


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

    @property
    def shows_damage(self) -> bool:
        """Whether git failed for the state of this clone. A server's rejection is never that."""
        is_local = self.code != 0 and "rejected]" not in self.output
        return is_local and _DAMAGED.search(self.errors) is not None

    @property
    def shows_exhaustion(self) -> bool:
        """Whether git lacked space or memory, or was killed. A lost connection may be SIGPIPE."""
        is_killed = self.code < 0 and self.code != -signal.SIGPIPE
        is_local = self.code != 0 and "rejected]" not in self.output
        return is_killed or (is_local and _EXHAUSTED.search(self.errors) is not None)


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

        Raises GitError if git exits with an error, or MachineTrouble if the cause is the machine.
        """
        return self.output_of(arguments, self.run(*arguments, stdin=stdin))

    def output_of(self, arguments: Sequence[str], result: Result) -> str:
        """Return or raise as a call with *arguments* does, given its *result*."""
        if self.require_intact(result).code:
            raise GitError(self._failure(arguments, result.reason))
        return result.output.removesuffix("\n")

    def require_intact(self, result: Result) -> Result:
        """Return *result*, or raise MachineTrouble if the clone's state has made git fail."""
        if result.shows_damage:
            raise MachineTrouble(
                f"git cannot work in {self.folder}: {result.reason}",
                hint="repair what git names; `git fsck` shows more",
            )
        return result

    def _failure(self, arguments: Sequence[str], reason: str) -> str:
        name = next(word for word in arguments if word != "-c" and "=" not in word)
        return f"git {name} failed in {self.folder}: {reason}"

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

    def run(self, *arguments: str, stdin: str = "", timeout_s: float = LOCAL_S_MAX) -> Result:
        """
        Run git with *arguments*, and return its exit code and output even if it failed.

        Raises:
            MachineTrouble: Git lacked a resource, so that its exit code is no answer, or it hung.
            Unavailable: It exceeded a *timeout_s* that the caller has set, and can explain.
        """
        inherited = {name: value for name, value in os.environ.items() if name not in REDIRECTING}
        # Git finishes its step if the worker is killed: killing it too would leave lock files.
        inherited.pop(WORKER_MARKER, None)
        options = [] if arguments[0] == "config" else [*_NO_HOOKS]
        if arguments[0] not in _HOOKLESS and configured_hooks.are_supported(GIT):
            listing = self.run("config", *configured_hooks.LISTING).output
            options += configured_hooks.turning_off(listing)
            inherited |= configured_hooks.OFF
        environment = {**inherited, "GIT_TERMINAL_PROMPT": "0", "LANGUAGE": "C", **self.environment}
        rules = confinement.current() if self.worktree else confinement.UNCONFINED
        top = self.worktree or self.folder
        with rules.git_cell(top, arguments, is_nested=top != self.folder) as cell:
            command = cell.command((GIT, "-C", str(self.folder), *options, *arguments), environment)
            try:
                result = self._run(*command, stdin, timeout_s)
            except Unavailable as error:
                if timeout_s != LOCAL_S_MAX:
                    raise
                raise MachineTrouble(self._failure(arguments, error.message)) from None
        if result.shows_exhaustion:
            raise MachineTrouble(self._failure(arguments, result.reason))
        return evolve(result, errors="\n".join((*cell.refusals(), result.errors)))

    def _run(
        self, argv: Sequence[str], variables: Mapping[str, str], stdin: str, timeout_s: float
    ) -> Result:
        try:
            # In a session of its own, git cannot prompt, and Ctrl-C does not cut a step short.
            process = subprocess.Popen(  # noqa: S603 - callers validate what comes from tasks
                list(map(os_bytes, argv)),
                bufsize=0,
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
        try:
            output, errors = _exchange(process, os_bytes(stdin), timeout_s)
        except BaseException as error:
            _end(process)
            if isinstance(error, subprocess.TimeoutExpired):
                raise Unavailable(f"git did not finish within {timeout_s:g} s") from None
            raise
        finally:
            for pipe in filter(None, (process.stdin, process.stdout, process.stderr)):
                pipe.close()
        return Result(process.returncode, os.fsdecode(output), errors.decode(errors="replace"))


def _exchange(
    process: subprocess.Popen[bytes], stdin: bytes, timeout_s: float
) -> tuple[bytes, bytes]:
    """
    Feed git and read its output until it has exited. Raises TimeoutExpired.

    `Popen.communicate` would also wait for a daemon that git has started and that keeps the pipes,
    such as a signing agent or a shared SSH connection.
    """
    assert process.stdin is not None and process.stdout is not None and process.stderr is not None
    received = {process.stdout.fileno(): bytearray(), process.stderr.fileno(): bytearray()}
    rest = memoryview(stdin)
    deadline_s = time.monotonic() + timeout_s
    with selectors.PollSelector() as selector:
        selector.register(process.stdin, selectors.EVENT_WRITE)
        for descriptor in received:
            selector.register(descriptor, selectors.EVENT_READ)
        while selector.get_map():
            if time.monotonic() > deadline_s:
                raise subprocess.TimeoutExpired(process.args, timeout_s)
            has_exited = process.poll() is not None
            ready = selector.select(0 if has_exited else _POLL_S)
            if has_exited and not ready:
                break
            for key, _ in ready:
                if key.fd not in received:
                    rest = _feed(key.fd, rest)
                    if not rest:
                        selector.unregister(key.fd)
                        process.stdin.close()
                elif data := os.read(key.fd, _READ_BYTES):
                    received[key.fd] += data
                else:
                    selector.unregister(key.fd)
    process.wait(max(0.0, deadline_s - time.monotonic()))
    output, errors = map(bytes, received.values())
    return output, errors


def _feed(descriptor: int, data: memoryview) -> memoryview:
    """Write what cannot block; return the rest, or nothing if git reads no more."""
    try:
        return data[os.write(descriptor, data[: select.PIPE_BUF]) :]
    except BrokenPipeError:
        return data[:0]


def _end(process: subprocess.Popen[bytes]) -> None:
    """End git and its children. After SIGTERM it removes its lock files."""
    for number in (signal.SIGTERM, signal.SIGKILL):
        with suppress(ProcessLookupError, PermissionError):
            os.killpg(process.pid, number)
        # Not even SIGKILL ends a process that waits for a dead file server.
        with suppress(subprocess.TimeoutExpired):
            process.wait(GRACE_S)


def valid_unicode(text: str) -> str:
    """Replace undecodable bytes in git's output, since file names can contain any bytes."""
    return os_bytes(text).decode(errors="replace")
