"""
Whether a service with budgets goes on starting tasks during the upkeep of a large mesh.

The home is that of `tests.bench.breadth`. Two jobs run tasks of 0.1 s under a hard budget, and each
row has the longest gap between two starts, as the handler saw them. A row lasts from the command
until a search is answered, and for `AFTER_S` more. The daily pruning removes the oldest thirtieth.

With `--members`, it instead times a new member's first claim, and its return after many writes.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import shutil
import sqlite3
import tempfile
import time
from collections.abc import Callable
from contextlib import closing
from functools import partial
from itertools import count, pairwise
from pathlib import Path
from typing import Any, Final

import mesh
from tests.bench.breadth.homes import Home
from tests.bench.breadth.service import SECRET, Order, app, built_home, orders, think
from tests.bench.measure import machine

TASK_S: Final = 0.1
#: Long enough for the collection of garbage that follows a pruning.
AFTER_S: Final = 20.0
BACKLOG: Final = 100
MISSED_WRITES: Final = 10_000
_starts_s: list[float] = []


@app.handler
async def greet(task: mesh.Task, order: Order) -> None:
    _starts_s.append(time.monotonic())
    await think(order.id)
    await asyncio.sleep(TASK_S)
    await task.spend(cost=0.001, last=True)


async def _feed(m: Any) -> None:
    for submitted in count(0, 10):
        while submitted - len(_starts_s) > BACKLOG:  # noqa: ASYNC110 - no event
            await asyncio.sleep(TASK_S)
        await greet.submit_many(m, orders(submitted, 10), tenant="live")


def _erase_tenant(home: Home) -> int:
    tenant = home.ask("archive", {"node": "/Shop/t3"})["id"]
    return json.loads(home.run("--json", "prune", tenant, "--yes"))["data"]["items"]


def _prune_oldest(home: Home, size: int) -> int:
    query = "SELECT ended_ms FROM item WHERE has_ended AND ended_ms ORDER BY 1 LIMIT 1 OFFSET ?"
    with closing(
        sqlite3.connect(f"{(home.path / 'index.db').as_uri()}?mode=ro", uri=True)
    ) as index:
        [(ended_ms,)] = index.execute(query, (size // 30,))
    period = f"{round(time.time() - ended_ms / 1_000)}s"
    reply = home.run("--json", "prune", "--older-than", period, "--daily", "--yes")
    return json.loads(reply)["data"]["items"]


async def _observe(home: Home, title: str, upkeep: Callable[[], object]) -> None:
    began_s, began_ms, first = time.monotonic(), home.cpu_ms(), len(_starts_s) - 1
    items = await asyncio.to_thread(upkeep)
    await asyncio.to_thread(home.run, "search", "Rotate")
    took_s, cpu_s = time.monotonic() - began_s, (home.cpu_ms() - began_ms) / 1_000
    await asyncio.sleep(AFTER_S)
    starts_s = [*_starts_s[first:], time.monotonic()]
    gaps = sorted(((b - a, a - began_s) for a, b in pairwise(starts_s)), reverse=True)
    longest = ", ".join(f"{gap_s:.2f} s at {at_s:.0f} s" for gap_s, at_s in gaps[:3])
    removed = f", {items:,} items removed" if isinstance(items, int) else ""
    print(
        f"{title}: {took_s:.1f} s, {cpu_s:.1f} s of CPU{removed}; {len(gaps):,} starts; "
        f"longest gaps {longest}",
        flush=True,
    )


async def _serve(home: Home, size: int) -> None:
    rows = {
        "no upkeep": lambda: None,
        "redaction": partial(home.run, "redact", home.items["note"], SECRET),
        "a tenant's erasure": partial(_erase_tenant, home),
        "daily pruning": partial(_prune_oldest, home, size),
    }
    async with mesh.connect(home=home.path) as m, asyncio.TaskGroup() as group:
        work = [group.create_task(it) for it in (_feed(m), app.serve(m, greet, jobs=2))]
        while len(_starts_s) < BACKLOG:  # noqa: ASYNC110 - no event
            await asyncio.sleep(TASK_S)
        for title, upkeep in rows.items():
            await _observe(home, title, upkeep)
        for task in work:
            task.cancel()


def _claim(home: Home) -> None:
    with mesh.connect(home=home.path) as m:
        while True:
            try:
                if m.agent("bench").ask("ready", claim=True, under="/Shop", skills="handler:ship"):
                    return
            except mesh.MeshError as error:
                if not error.retryable:
                    raise
            time.sleep(TASK_S)


def _time_member(member: Home, title: str, *words: str | Path) -> None:
    began_s = time.monotonic()
    member.start(*words)
    stages = {
        "in sync": partial(member.run, "sync", "--wait", "--timeout", "1200"),
        "first claim": partial(_claim, member),
        "first search": partial(member.run, "search", "Rotate"),
    }
    for stage, reach in stages.items():
        reach()
        took_s = time.monotonic() - began_s
        print(
            f"{title}, {stage}: {took_s:.1f} s, {member.cpu_ms() / 1_000:.1f} s of CPU", flush=True
        )


def _members(home: Home) -> None:
    member, ticket = Home(home.path.with_name("member"), {}), home.path.with_name("ticket")
    ticket.write_text(home.run("invite"))
    try:
        _time_member(member, "new member", "join", "--ticket-file", ticket, "--name", "member")
        member.settle()
        member.stop()
        for number in range(MISSED_WRITES):
            home.ask("create", {"title": f"Missed {number}", "under": "/Notes"})
        home.settle()
        _time_member(member, f"back after {MISSED_WRITES:,} writes", "up")
    finally:
        member.stop()


def main() -> None:
    parser = argparse.ArgumentParser(
        "python -m tests.bench.upkeep",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--size", type=int, default=10_000, metavar="TASKS")
    parser.add_argument("--keep", type=Path, metavar="FOLDER", help="keep the home, or reuse it")
    parser.add_argument("--members", action="store_true", help="time a second member instead")
    options = parser.parse_args()
    print(machine())
    with tempfile.TemporaryDirectory(prefix="bench-") as scratch:
        built, items = built_home(options.keep or Path(scratch), options.size)
        home = Home(shutil.copytree(built, Path(scratch, "home")), items)
        try:
            home.start("up")
            home.run("search", "Rotate")
            home.settle()
            if options.members:
                _members(home)
            else:
                asyncio.run(_serve(home, options.size))
        finally:
            home.stop()


if __name__ == "__main__":
    main()
