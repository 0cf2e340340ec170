"""Real git repositories, and nodes in this process that blocking code can call."""

from __future__ import annotations

import os
import subprocess
import threading
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from queue import SimpleQueue
from typing import Any

import trio
from attrs import define, evolve, field

from mesh.core.errors import Unavailable
from mesh.node.node import open_node
from mesh.operations.context import Context
from mesh.runs.outcomes import Outcome, Report
from mesh.worker.clock import SYSTEM, Clock
from mesh.worker.git.attempts.checkout import GitCheckout
from mesh.worker.git.attempts.workspace import GitWorkspace
from mesh.worker.git.clones.process import Git
from mesh.worker.git.remotes.bundles import BundleRemote
from mesh.worker.landing.job import LandingJob
from mesh.worker.landing.lander import Lander
from mesh.worker.landing.role import RoleHolder
from mesh.worker.landing.settings import GitSettings
from mesh.worker.protocols import Assignment
from mesh.worker.shell import Shell
from tests.mesh.features.members import Member, Members, mesh_of

#: Environment variables that isolate git from the user's own settings.
ENVIRONMENT = {
    "GIT_CONFIG_GLOBAL": os.devnull,
    "GIT_CONFIG_NOSYSTEM": "1",
    **{f"GIT_{who}_NAME": "Test" for who in ("AUTHOR", "COMMITTER")},
    **{f"GIT_{who}_EMAIL": "test@example.invalid" for who in ("AUTHOR", "COMMITTER")},
}


def sh(folder: Path, script: str, **variables: str) -> str:
    environment = {**os.environ, **ENVIRONMENT, **variables}
    done = subprocess.run(
        ["sh", "-ec", script],
        cwd=folder,
        env=environment,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done
    return done.stdout.strip()


def make_origin(folder: Path) -> Path:
    """Create a bare repository whose `main` has one commit."""
    sh(
        folder,
        """
        git init -q -b main seed && cd seed
        echo start > shared; echo '*.cache' > .gitignore
        git add . && git commit -qm start && git clone -q --bare . ../origin.git
        """,
    )
    return folder / "origin.git"


def clone(origin: Path, name: str) -> Path:
    sh(origin.parent, f"git clone -q {origin.name} {name}")
    return origin.parent / name


def landed_titles(repository: Path, branch: str = "main") -> list[str]:
    """Return the titles of the tasks merged into *branch*, oldest first."""
    log = Git(repository)("log", "--first-parent", "--merges", "--reverse", "--format=%s", branch)
    return [line.removeprefix("Merge: ") for line in log.splitlines()]


@define
class Nodes:
    """A mesh that runs in a thread of its own."""

    members: Members
    token: trio.lowlevel.TrioToken
    by_name: dict[str, Member]

    def run(self, function: Callable[..., Awaitable[Any]], *arguments: Any) -> Any:
        return trio.from_thread.run(function, *arguments, trio_token=self.token)

    def client(self, session: str = "", node: str = "anna") -> Client:
        if node not in self.by_name:
            self.by_name[node] = self.run(self.members.join, node)
        return Client(self, node, session)

    def agree(self) -> None:
        self.run(self.members.agree, *self.by_name.values())

    @contextmanager
    def cut_off(self, name: str) -> Iterator[None]:
        """Let the node *name* run without a network."""

        async def run_offline(task_status: trio.TaskStatus[Member]) -> None:
            with trio.CancelScope() as self.members.running[name]:
                home = self.members.folder / name
                async with open_node(home, listen=(), mdns=False, is_offline=True) as node:
                    task_status.started(Member(Context(node, is_running=True)))
                    await trio.sleep_forever()
            self.members.running.pop(name)

        self.agree()
        self.run(self.members.close, name)
        self.by_name[name] = self.run(self.members.nursery.start, run_offline)
        yield
        self.run(self.members.close, name)
        self.by_name[name] = self.run(self.members.open, name)
        self.agree()


@contextmanager
def running_nodes(folder: Path) -> Iterator[Nodes]:
    started: SimpleQueue[Nodes] = SimpleQueue()
    finished = trio.Event()

    async def main() -> None:
        async with mesh_of(folder) as members:
            started.put(Nodes(members, trio.lowlevel.current_trio_token(), {"anna": members.anna}))
            await finished.wait()

    thread = threading.Thread(target=trio.run, args=(main,), daemon=True)
    thread.start()
    nodes = started.get(timeout=60)
    try:
        yield nodes
    finally:
        nodes.token.run_sync_soon(finished.set)
        thread.join(60)


@define
class Client:
    """Implements `mesh.worker.protocols.Client`."""

    nodes: Nodes
    node: str
    session: str
    lines: list[str] = field(factory=list)
    clock: Clock = SYSTEM
    waiting: list[Mapping[str, Any]] = field(factory=list)

    def call(self, operation: str, arguments: Mapping[str, Any]) -> Any:
        sent = {name: value for name, value in arguments.items() if value is not None}
        member = self.nodes.by_name[self.node]
        return self.nodes.run(partial(member.do, operation, self.session, **sent))

    def call_once(self, operation: str, arguments: Mapping[str, Any], **_: Any) -> Any:
        return self.call(operation, arguments)

    def stream(self, operation, arguments, on_item, *, until):
        async def tell(item):
            on_item(item)

        async def listen():
            context = self.nodes.by_name[self.node].context
            listener = Member(evolve(context, emit=tell, has_listener=True))
            async with trio.open_nursery() as nursery:
                nursery.start_soon(partial(listener.do, operation, self.session, **sent))
                while nursery.child_tasks and not until():  # noqa: ASYNC110 - as the real client
                    await trio.sleep(0.05)
                nursery.cancel_scope.cancel()

        sent = {name: value for name, value in arguments.items() if value is not None}
        try:
            self.nodes.run(listen)
        except* trio.Cancelled, trio.RunFinishedError, Unavailable:
            raise Unavailable("the node has stopped") from None

    def echo(self, line: str) -> None:
        self.lines.append(line)

    def upload_later(self, upload: Mapping[str, Any]) -> None:
        self.waiting.append(upload)

    def new(self, title: str, **arguments: Any) -> str:
        return str(self.call("create", {"title": title, **arguments})["id"])

    def show(self, task: str) -> Any:
        return self.call("show", {"node": task})

    def stage(self, task: str) -> str:
        return str(self.show(task)["stage"])


@define
class Worker:
    """The git side of `mesh work` in one clone, driven step by step."""

    client: Client
    clone: Path
    workspace: GitWorkspace
    landing: LandingJob | None

    @classmethod
    def of(cls, client: Client, folder: Path, shell: Shell, **options: Any) -> Worker:
        workspace, landing = GitSettings(worktree=True, **options).workspace(folder, shell, None)
        assert isinstance(workspace, GitWorkspace)
        return cls(client, folder, workspace, landing)

    @property
    def lander(self) -> Lander:
        assert self.landing is not None
        return self.landing.lander

    def begin(self, task: str) -> GitCheckout:
        claimed = self.client.call("claim", {"node": task})
        return self.workspace.prepare(Assignment(claimed, claimed["claim"]["attempt"], self.client))

    def end(self, checkout: GitCheckout, outcome: Outcome = Outcome.DONE) -> Report:
        report, task = checkout.finish(Report(outcome, "made it")), checkout.assignment.task["id"]
        for record in report.records:
            self.client.call(record.operation, record.arguments)
        if report.outcome is Outcome.DONE:
            self.client.call("done", {"node": task, "result": report.text, **report.done_arguments})
        else:
            self.client.call("fail", {"node": task, "reason": report.text})
        return report

    def do(self, task: str, script: str, outcome: Outcome = Outcome.DONE) -> Report:
        checkout = self.begin(task)
        sh(checkout.folder, script, **checkout.environment)
        return self.end(checkout, outcome)

    def take_role(self, *, take_over: bool = False) -> RoleHolder:
        assert isinstance(self.lander.remote, BundleRemote)
        self.lander.remote.assume_role(self.client, take_over=take_over)
        return RoleHolder(self.lander.remote)

    def land(self) -> None:
        self.lander.land_all(self.client)
