"""Measures every row on one home after the other."""

from __future__ import annotations

import json
import re
import socket
import sys
import time
import urllib.request
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial

import mesh
from mesh.replica.replica import SNAPSHOT_ENTRIES
from tests.bench.breadth.homes import Cost, Home, Refused
from tests.bench.breadth.questions import (
    COMMANDS,
    LANDED,
    MCP_TOOLS,
    PAGES,
    ROUTES,
    WRITES,
    reads,
    rows,
)
from tests.bench.breadth.service import SECRET, Order, sell, ship
from tests.mesh.features.reporting.deliveries import BASE, REPOSITORY, commit_of, merge_of

#: A call is repeated while its repetitions have cost less than this.
REPEAT_MS = 200.0


@dataclass
class Row:
    growth: str
    #: For each size, the cost of the first call and of the cheapest one.
    costs: list[tuple[Cost, Cost]] = field(default_factory=list)

    def cheapest_with(self, other: Row) -> Row:
        """Combine two measurements. An error in either one stays."""
        pairs = zip(self.costs, other.costs, strict=True)
        return Row(self.growth, [min(it, key=lambda c: (not c[0].error, c[1].ms)) for it in pairs])


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as server:
        return server.getsockname()[1]


def fetch(port: int, token: str, path: str, body: str = "") -> None:
    headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json"}
    request = urllib.request.Request(
        f"http://127.0.0.1:{port}{path}", body.encode() or None, headers
    )
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request) as response:
        response.read()


def evict(home: Home) -> None:
    """
    Move the finished tasks to disk, where otherwise only a large home has them.

    Reading one from there costs three times as much, at any size. A stop moves them only if the log
    has grown enough.
    """
    home.start("up")
    try:
        item = home.ask("create", {"title": "Filler", "kind": "document"})["id"]
        for number in range(SNAPSHOT_ENTRIES):
            home.ask("update", {"node": item, "title": f"Filler {number}"})
    finally:
        home.stop()


def land(home: Home, project: str, number: int) -> str:
    """Make the calls of a worker and a lander for a new task, without git. Return the task."""
    task: str = home.ask("create", {"title": f"Change {number}", "under": project})["id"]
    commit, merge = commit_of(task), merge_of(task)
    passed = {"outcome": "passed", "command": "make test", "tree": "c" * 40}
    for session, name, arguments in [
        ("agent", "claim", {}),
        ("agent", "change_begin", {"repository": REPOSITORY, "target": "main", "via": "origin"}),
        ("agent", "change_record", {"repository": REPOSITORY, "base": BASE, "commit": commit}),
        ("agent", "done", {"commit": commit, "result": f"Made change {number}."}),
        ("lander", "landing_receipt", {"delivered": commit, "commit": merge, **passed}),
        ("lander", "landing_accept", {"branch": "main", "commit": merge, "merged": commit}),
    ]:
        home.ask(name, {"node": task, "session": session, **arguments})
    return task


class Survey:
    """Collects the rows whose titles match *only*."""

    def __init__(self, only: str) -> None:
        self.only = re.compile(only)
        self.rows: dict[str, Row] = {}

    def add(
        self,
        home: Home,
        growth: str,
        title: str,
        call: Callable[[], object],
        *,
        repeats: int = 3,
        settles: bool = False,
        is_needed: bool = False,
    ) -> None:
        if not self.only.search(title):
            if is_needed:
                call()
            return
        costs = [home.measure(call, settles=settles)]
        while len(costs) <= repeats and sum(cost.ms for cost in costs[1:]) < REPEAT_MS:
            costs.append(home.measure(call))
        self.note(growth, title, costs)

    def note(self, growth: str, title: str, costs: list[Cost]) -> None:
        first, again = costs[0], min(costs, key=lambda cost: cost.ms)
        figures = f"{first.ms:8.0f}{again.ms:8.0f}{first.stall_ms:7.0f}{first.mib:5.0f}"
        print(f"{figures}  {title}  {first.error[:80]}", file=sys.stderr)
        self.rows.setdefault(title, Row(growth)).costs.append((first, again))

    def commands(self, home: Home, table: str, where: str, repeats: int) -> None:
        for growth, name, rest in rows(table):
            call = partial(home.run, name, *home.fill(rest).split())
            self.add(home, growth, f"mesh {name} {rest} ({where})", call, repeats=repeats)

    def idle(self, home: Home) -> None:
        title = "idle for 10 s"
        if self.only.search(title):
            before = home.cpu_ms()
            time.sleep(10)
            cost = Cost(node_ms=home.cpu_ms() - before)
            self.note("one", title, [cost])

    def reads(self, home: Home) -> None:
        for growth, name, text in reads():
            call = partial(home.ask, name, json.loads(home.fill(text)))
            self.add(home, growth, f"read {name} {text}", call)

    def interfaces(self, home: Home, http_port: int, metrics_port: int) -> None:
        token = home.run("token", "create", "--name", "breadth", "--may", "all").strip()
        for growth, path, body in rows(ROUTES):
            port = http_port if path.startswith(("/v1", "/api")) else metrics_port
            self.add(
                home, growth, f"http {path}", partial(fetch, port, token, path, home.fill(body))
            )
        for growth, tool, text in rows(MCP_TOOLS):
            params = {"name": tool, "arguments": json.loads(home.fill(text))}
            message = json.dumps(
                {"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params}
            )
            self.add(home, growth, f"mcp {tool}", partial(fetch, http_port, token, "/mcp", message))

        def load(page: str) -> None:
            for name, arguments in PAGES[page]:
                fetch(http_port, token, f"/v1/op/{name}", json.dumps(arguments))

        for page in PAGES:
            self.add(home, "all", f"page {page}", partial(load, page))
        with mesh.connect(home=home.path) as m:
            done = home.items["done"]
            for growth, title, call in [
                ("one", "show", lambda: m.show(done)),
                ("one", "result", lambda: sell.result(m, done)),
                ("one", "tenant", lambda: m.tenant("/Shop", "big")),
                ("one", "submit", lambda: ship.submit(m, Order(0, ""), tenant="big")),
                ("one", "submit, key", lambda: ship.submit(m, Order(0, ""), tenant="big", key="a")),
                ("one", "list, limit", lambda: m.list(handler="sell", limit=20)),
            ]:
                self.add(home, growth, f"sdk {title}", call)
        self.commands(home, COMMANDS, "node", repeats=1)
        self.add(
            home,
            "one",
            "mesh watch, 20 old events",
            partial(home.run, "watch", "--cursor", "1", "--limit", "20"),
        )

    def writes(self, home: Home) -> None:
        """Each write builds on those before it, so all are made if one is measured."""
        questions = [(*row, f"write {row[1]} {row[2]}") for row in rows(WRITES)]
        if not any(self.only.search(title) for *_, title in questions):
            return
        for name in "big", "t2":  # An archived item has no path.
            home.items[name] = home.ask("show", {"node": f"/Shop/{name}"})["id"]
        for growth, name, text, title in questions:
            is_single = growth.startswith("!")
            call = partial(home.ask, name, json.loads(home.fill(text)))
            self.add(
                home,
                growth.lstrip("!"),
                title,
                call,
                repeats=0 if is_single else 3,
                settles=is_single,
                is_needed=True,
            )

    def upkeep(self, home: Home, size: int) -> None:
        """Measure what an operator does. The last steps destroy the home's content."""
        once = partial(self.add, repeats=0, settles=True)
        folder = home.path.parent
        listed = folder / "list.md"
        listed.write_text("".join(f"- [ ] Imported {number}\n" for number in range(size // 20)))
        once(
            home,
            "all",
            "mesh import, a twentieth",
            partial(home.run, "import", "list", listed, "--under", "/Notes"),
        )
        once(
            home,
            "all",
            "mesh audit --export",
            partial(home.run, "audit", "--export", folder / "audit"),
        )
        once(home, "all", "mesh backup", partial(home.run, "backup", folder / "backup"))
        if (folder / "backup").exists():
            restored = Home(folder / "restored", {})
            once(
                restored, "all", "mesh restore", partial(restored.run, "restore", folder / "backup")
            )

        def then_search(*words: str) -> None:
            """The search waits for whatever the command has left to the background."""
            home.run(*words)
            home.run("search", "Rotate")

        once(home, "one", "mesh redact", partial(then_search, "redact", home.items["note"], SECRET))
        tenant = home.ask("archive", {"node": "/Shop/t3"})["id"]
        once(home, "all", "mesh prune, one tenant", partial(then_search, "prune", tenant, "--yes"))

    def landed(self, home: Home, size: int) -> None:
        questions = [(*row, f"landed {row[1]} {row[2]}") for row in rows(LANDED)]
        if not any(self.only.search(title) for *_, title in questions):
            return
        project = home.ask("create", {"title": "Code", "kind": "project"})["id"]
        # At 1,000 tasks, fewer would all stay in the cache of recently read records.
        tasks = [land(home, project, number) for number in range(size * 3 // 10)]
        home.items |= {
            "landed": tasks[0],
            "commit": merge_of(tasks[0]),
            "own_commit": commit_of(tasks[0]),
            "repository": REPOSITORY,
        }
        # A stop moves the landed tasks to disk, where otherwise only the large home has them.
        home.stop()
        home.start("up")
        home.settle()
        for growth, name, text, title in questions:
            self.add(home, growth, title, partial(home.ask, name, json.loads(home.fill(text))))

    def joining(self, home: Home) -> None:
        joins, returns = "mesh join, to the first search", "mesh join, back after 100 writes"
        if not (self.only.search(joins) or self.only.search(returns)):
            return
        member = Home(home.path.parent / "member", home.items)
        ticket = home.path.parent / "ticket"
        ticket.write_text(home.run("invite"))

        def join() -> None:
            member.start("join", "--ticket-file", ticket, "--name", "member")
            member.run("search", "Rotate")

        def catch_up() -> None:
            member.start("up")
            member.run("sync")

        try:
            self.add(member, "all", joins, join, repeats=0, settles=True, is_needed=True)
            member.stop()
            for number in range(100):
                home.ask("create", {"title": f"Missed {number}", "under": "/Notes"})
            self.add(member, "one", returns, catch_up, repeats=0, settles=True)
        finally:
            member.stop()
            with suppress(Refused):
                home.run("forget", "member", "--everywhere")

    def stopping(self, home: Home) -> None:
        if not self.only.search("mesh down"):
            return
        before = last = home.cpu_ms()
        with ThreadPoolExecutor(1) as pool:
            stopped = pool.submit(home.stop)
            while not stopped.done():
                last = max(last, home.cpu_ms())  # The clock ends with the process.
                time.sleep(0.01)
        self.note("all", "mesh down", [Cost(node_ms=last - before)])

    def visit(self, home: Home, size: int) -> None:
        http_port, metrics_port = free_port(), free_port()
        home.run("config", "set", "metrics", f"127.0.0.1:{metrics_port}")
        home.run("search", "Rotate")  # Completes the index.
        evict(home)
        self.commands(home, COMMANDS, "no node", repeats=0)
        try:
            up = partial(home.start, "up", "--http", f"127.0.0.1:{http_port}")
            self.add(home, "all", "mesh up", up, repeats=0, settles=True, is_needed=True)
            self.reads(home)
            self.interfaces(home, http_port, metrics_port)
            self.idle(home)
            self.joining(home)
            self.writes(home)
            self.upkeep(home, size)
            self.landed(home, size)
            self.stopping(home)
        finally:
            home.stop()
