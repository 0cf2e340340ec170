"""
`mesh work`: takes tasks and runs a command for each, until it is told to stop.

Each job is a thread with a session of its own, so that every task has one holder. One more thread
follows the events: it wakes who waits for work, and stops a command whose task is lost.
"""

from __future__ import annotations

import json
import os
import random
import re
import shutil
import signal
import subprocess
import tempfile
import threading
import time
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import IO, Any, Final

from attrs import define, field, frozen

from cli.client.socket import Answered, NotRunning
from cli.worker.worktree import Repository, branch_of
from mesh.core.errors import MeshError, Precondition, Unknown

#: What a command ends with that wants its task to be offered again later, as in sysexits.h.
LATER: Final = 75
LATER_TIME: Final = "5m"
#: Without an event it is looked again so often: a retry is due, or somebody has fallen silent.
LOOK_S: Final = 5.0
#: What a command is given to end by itself before it is killed.
GRACE_S: Final = 5.0
#: A node that restarts is waited for.
AWAY_S_MAX: Final = 60.0
#: The output that is kept as the result: its end.
OUTPUT_BYTES_MAX: Final = 4_000_000
#: `40%`, `progress: 40 % reading` at the start of a line.
_PROGRESS: Final = re.compile(r"\s*(?:progress:?\s+)?(\d{1,3})\s?%\s*(.*)", re.IGNORECASE)
#: Events after which there may be work, or a task may be lost.
_EVENTS: Final = ("node.created", "node.updated", "node.moved", "node.archived")
_STEPS: Final = ("task.claimed", "task.released", "task.completed", "task.failed")

Ask = Callable[..., Any]


@frozen
class Plan:
    """What is to be done with the tasks."""

    command: tuple[str, ...]
    under: str | None = None
    skills: str | None = None
    repository: Repository | None = None
    until_empty: bool = False

    def chosen(self) -> dict[str, Any]:
        """The arguments by which tasks are chosen."""
        return {"under": self.under, "skills": self.skills}


@define(eq=False)
class Crew:
    """All jobs of one `mesh work`."""

    plan: Plan
    #: ask(session, operation, arguments, **more): one operation on the running node.
    ask: Ask
    say: Callable[[str], None]
    changed: threading.Condition = field(factory=threading.Condition)
    stopping: threading.Event = field(factory=threading.Event)
    #: By the task's id what runs for it.
    running: dict[str, Job] = field(factory=dict)
    failure: MeshError | None = None
    #: What the command is told besides its task.
    environment: dict[str, str] = field(factory=dict)
    ended: dict[str, int] = field(factory=lambda: {"done": 0, "failed": 0, "later": 0, "lost": 0})
    _news: int = 0

    def follow(self) -> None:
        """The events' thread."""
        while not self.stopping.is_set():
            try:
                types = [*_EVENTS, *_STEPS]
                self.ask("", "watch", {"types": types}, timeout_s=86_400.0, told=self._hear)
            except (MeshError, NotRunning):
                self.stopping.wait(1.0)  # The jobs find out whether it comes back.

    def _hear(self, event: Mapping[str, Any]) -> None:
        job = self.running.get(event.get("node") or "")
        if job is not None and event["type"] in {*_STEPS, "node.updated"}:
            job.doubt.set()
        with self.changed:
            self._news += 1
            self.changed.notify_all()

    def rest(self, news: int) -> int:
        """Wait for a change since *news*, or a while; what is known then."""
        with self.changed:
            if self._news == news and not self.stopping.is_set():
                self.changed.wait(LOOK_S)
            return self._news

    def stop(self) -> None:
        """End all commands, and give their tasks back."""
        self.stopping.set()
        for job in list(self.running.values()):
            job.doubt.set()
        with self.changed:
            self.changed.notify_all()

    def patiently(self, session: str, name: str, given: Mapping[str, Any]) -> Any:
        """Ask the node, also one that is just being restarted."""
        until = time.monotonic() + AWAY_S_MAX
        while True:
            try:
                return self.ask(session, name, given)
            except (NotRunning, Unknown) as error:
                if time.monotonic() > until or self.stopping.is_set():
                    raise Unknown("the node is gone", hint="start it again: mesh up") from error
                time.sleep(0.2)


@define(eq=False)
class Job:
    """One worker: a session that holds one task at a time."""

    crew: Crew
    session: str
    process: str
    #: Set when the task may be lost, or all is to stop.
    doubt: threading.Event = field(factory=threading.Event)
    ended: threading.Event = field(factory=threading.Event)

    def work(self) -> None:
        """Take tasks until there are none, or the crew stops."""
        crew, news = self.crew, 0
        given = {**crew.plan.chosen(), "claim": True, "waits": True, "process": self.process}
        try:
            while not crew.stopping.is_set():
                task = crew.patiently(self.session, "ready", given)
                if task is not None:
                    self._do(task)
                elif crew.plan.until_empty and self._is_empty():
                    return
                else:
                    news = crew.rest(news)
                    # Not all machines at once: those that hear of a claim in time spare theirs.
                    crew.stopping.wait(random.uniform(0, 0.1))  # noqa: S311 - no secret
        except MeshError as error:
            crew.failure = error
            crew.stop()
        finally:
            self.ended.set()

    def _is_empty(self) -> bool:
        left = self.crew.patiently(self.session, "backlog", self.crew.plan.chosen())
        return not (left["ready"] or left["claimed"] or left["later"])

    def _do(self, task: dict[str, Any]) -> None:
        crew = self.crew
        self.doubt.clear()
        crew.running[task["id"]] = self
        began_s = time.monotonic()
        try:
            end, account = self._run(task)
        except MeshError as error:
            end, account = "failed", error.message
        except OSError as error:
            end, account = "failed", f"{crew.plan.command[0]}: {error.strerror}"
        finally:
            del crew.running[task["id"]]
        end = self._say(task, end, account)
        crew.ended[end] = crew.ended.get(end, 0) + 1
        seconds = time.monotonic() - began_s
        reason = f"  {account.strip().splitlines()[-1][:80]}" if end == "failed" and account else ""
        mark = "✓ done" if end == "done" else end
        crew.say(f"{mark:<7} {task['short']}  {task['title'][:50]}  ({seconds:.1f} s){reason}")

    def _say(self, task: dict[str, Any], end: str, account: str) -> str:
        """Tell the mesh what came of it; what became of that."""
        node = {"node": task["id"], "process": self.process}
        ask = self.crew.patiently
        try:
            if end == "done":
                made = {"result": account or None, "folder": str(Path.cwd())}
                if "checked_by" in ask(self.session, "done", {**node, **made}):
                    return "delivered"
            elif end == "failed":
                ask(self.session, "fail", {**node, "reason": account[-1_000:] or None})
            elif end != "lost":
                later = LATER_TIME if end == "later" else None
                ask(self.session, "release", {"node": task["id"], "later": later})
        except Answered as error:
            self.crew.say(f"{task['short']}: {error.message}")
            if end == "done" and error.exit_code == Precondition.exit_code:
                # What was made does not pass; whoever tries next is told why.
                return self._say(task, "failed", error.message)
            return "lost"
        return "later" if end == "stopped" else end

    # -- the command ----------------------------------------------------------------------------

    def _run(self, task: dict[str, Any]) -> tuple[str, str]:
        """Run the command for *task*: how it ended, and what is to be said of it."""
        repository, place = self.crew.plan.repository, None
        own = {**self.crew.environment, "MESH_SESSION": self.session}
        environment = {**os.environ, **_described(task), **own}
        if repository is not None:
            branch = task["fields"].get("branch") or branch_of(task["short"], task["title"])
            place = repository.begin(task["short"], branch)
            environment["MESH_TASK_BRANCH"] = branch
            changed = {"node": task["id"], "set": [["branch", branch]]}
            self.crew.patiently(self.session, "update", changed)
        with tempfile.TemporaryFile() as given, tempfile.TemporaryFile() as errors:
            given.write(json.dumps(task, ensure_ascii=False).encode())
            given.seek(0)
            process = subprocess.Popen(  # noqa: S603 - the user's own command
                (*_dying_with_us(), *self.crew.plan.command),
                stdin=given,
                stdout=subprocess.PIPE,
                stderr=errors,
                cwd=place,
                env=environment,
                start_new_session=True,
            )
            watching = threading.Thread(target=self._watch, args=(process, task), daemon=True)
            watching.start()
            assert process.stdout is not None
            output = self._read(process.stdout, task)
            code = process.wait()
            self.doubt.set()
            watching.join()
            errors.seek(max(0, errors.seek(0, os.SEEK_END) - 4_096))
            complaint = errors.read().decode(errors="replace")
        if place is not None and repository is not None:
            repository.end(place)
        return self._outcome(task, code, output, complaint)

    def _outcome(
        self, task: dict[str, Any], code: int, output: str, complaint: str
    ) -> tuple[str, str]:
        if code == 0:
            return "done", output
        if self.crew.stopping.is_set():
            return "stopped", ""
        if not self._holds(task):
            return "lost", ""
        if code == LATER:
            return "later", ""
        said = (complaint or output).strip()
        return "failed", f"exit code {code}" + (f": {said}" if said else "")

    def _read(self, stdout: IO[bytes], task: dict[str, Any]) -> str:
        """The end of the output; progress that it tells goes to the task."""
        kept: deque[str] = deque()
        size = 0
        for line in iter(lambda: stdout.readline(1 << 16), b""):
            text = line.decode(errors="replace")
            kept.append(text)
            size += len(line)
            while size > OUTPUT_BYTES_MAX:
                size -= len(kept.popleft().encode())
            found = _PROGRESS.match(text)
            if found and int(found[1]) <= 100:
                self._tell_progress(task, int(found[1]), found[2].strip())
        return "".join(kept)

    def _tell_progress(self, task: dict[str, Any], percent: int, note: str) -> None:
        given = {"node": task["id"], "percent": percent, "note": note or None}
        try:
            self.crew.patiently(self.session, "progress", given)
        except MeshError:
            self.doubt.set()

    def _watch(self, process: subprocess.Popen[bytes], task: dict[str, Any]) -> None:
        """End the command when its task is lost, or the crew stops."""
        while process.poll() is None:
            self.doubt.wait()
            self.doubt.clear()
            if process.poll() is None and (self.crew.stopping.is_set() or not self._holds(task)):
                _end(process)
                return

    def _holds(self, task: dict[str, Any]) -> bool:
        try:
            self.crew.patiently(self.session, "renew", {"node": task["id"]})
        except Answered:
            return False
        except MeshError:
            return True  # Nobody has said that it is lost.
        return True


def _described(task: Mapping[str, Any]) -> dict[str, str]:
    """The variables by which a command knows its task."""
    claim = task["claim"]
    return {
        "MESH_TASK_ID": task["id"],
        "MESH_TASK_SHORT": task["short"],
        "MESH_TASK_TITLE": task["title"],
        "MESH_TASK_PRIORITY": str(task["priority"] if task["priority"] is not None else ""),
        "MESH_TASK_ATTEMPT": str(claim["attempt"]),
        "MESH_TASK_TOKEN": claim["token"],
    }


def _dying_with_us() -> tuple[str, ...]:
    """Where the system can, a command does not outlive its worker: its task is another's then."""
    setpriv = shutil.which("setpriv")
    return (setpriv, "--pdeathsig", "KILL", "--") if setpriv else ()


def _end(process: subprocess.Popen[bytes]) -> None:
    """Ask the command and all that it has started to end, and see to it."""
    for number in (signal.SIGTERM, signal.SIGKILL):
        try:
            os.killpg(process.pid, number)
        except ProcessLookupError:
            return
        try:
            process.wait(GRACE_S)
        except subprocess.TimeoutExpired:
            continue
        return


def begin(crew: Crew, jobs: Sequence[Job]) -> None:
    """Let all jobs work."""
    threading.Thread(target=crew.follow, daemon=True).start()
    for job in jobs:
        threading.Thread(target=job.work).start()


def wait(jobs: Sequence[Job]) -> None:
    """Return when all have ended; an interrupt is heard at once."""
    for job in jobs:
        # Not `Thread.join`, after whose interrupt Python takes the thread for ended.
        while not job.ended.wait(0.2):
            pass
