"""A seeded random workload that uses everything the index stores."""

from __future__ import annotations

from contextlib import suppress
from random import Random
from typing import Any

import pytest

from mesh.core.errors import LocalError
from mesh.features.index import service
from mesh.operations.timeslice import TimeSlices
from mesh.replica.state.eviction import prepare_snapshot
from tests.mesh.features.members import Member

WORDS = (
    "cart",
    "Café",
    "cafe",
    "Straße",
    "決済画面",
    "不具合",
    "a",
    'say "hi"',
    "x*",
    "OR",
    "50%",
    "q_z",
)
LABELS = ("ui", "UI kit", "Über", 'a"b')


def phrase(random: Random) -> str:
    return " ".join(random.choices(WORDS, k=random.randint(1, 3)))


def disable_backoff(monkeypatch: pytest.MonkeyPatch) -> None:
    """Keep the stage of a task that `work` has failed from changing between two queries."""
    monkeypatch.setattr("mesh.worknode.backlog.task.RETRY_MS_MAX", 0)


async def work(member: Member, random: Random, items: list[str], steps: int) -> None:
    """Perform *steps* random operations, and add the ids of new items to *items*."""
    for _ in range(steps):
        # The node refuses many of them, such as the completion of a cancelled task.
        with suppress(LocalError):
            if len(items) < 4 or random.random() < 0.3:
                await _create(member, random, items)
            elif random.random() < 0.5:
                await _attempt(member, random, random.choice(items))
            else:
                await _edit(member, random, *random.sample(items, 2))


async def routine_work(member: Member, random: Random, items: list[str]) -> None:
    """Leave routine tasks in each stage. `work` may then do anything to them."""
    for stage in range(4):
        options = {"under": random.choice(items)} if items and random.random() < 0.3 else {}
        fields = [["description", random.choice(WORDS)], ["labels", "Über"], ["skills", "x"]]
        with suppress(LocalError):
            task = await member.new(random.choice(WORDS), set=fields[:stage], **options)
            items.append(task)
            if stage > 0:
                await member.do("claim", "cy", node=task)
            if stage > 1:
                await member.do("usage_record", "cy", node=task, input_tokens=7, cost=0.01)
            if stage > 2:
                await member.do(
                    "done", "cy", node=task, result=random.choice(["ok", "long\n" * 999])
                )


async def background_pass(member: Member) -> None:
    """Index the changes as the background service does, holding the open routine tasks."""
    indexer = service.index_of(member.node).indexer
    indexer.is_followed = True
    await indexer.refresh(TimeSlices(member.node), history=False, held=False, rounds=1)


async def evict(member: Member) -> None:
    """Move the finished tasks out of memory."""
    await member.node.seal()
    await member.node.settled()
    for _ in prepare_snapshot(member.node.replica.entry_store):
        pass
    assert member.node.replica.store.worknodes.finished


async def _create(member: Member, random: Random, items: list[str]) -> None:
    kind = random.choice(["task"] * 5 + ["project", "deal", "decision"])
    options: dict[str, Any] = {"kind": kind}
    if items and random.random() < 0.5:
        options["under"] = random.choice(items)
    if kind == "deal":
        options["set"] = [["amount", random.randint(1, 99)]]
    if kind == "task":
        options["set"] = [["priority", random.randint(0, 2)], ["estimate", "5m"]]
        options["set"] += [["labels", random.choice(LABELS)]]
    items.append(await member.new(phrase(random), **options))


async def _attempt(member: Member, random: Random, task: str) -> None:
    session = random.choice(["ada", "bo"])
    await member.do("claim", session, node=task)
    if random.random() < 0.6:
        cost = {"cost": random.randint(1, 9) / 100} if random.random() < 0.7 else {}
        await member.do("usage_record", session, node=task, input_tokens=100, **cost)
    if end := random.choice(["done", "done", "done", "fail", "release", ""]):
        await member.do(end, session, node=task, **({"reason": "red"} if end == "fail" else {}))


async def _edit(member: Member, random: Random, item: str, other: str) -> None:
    edits: list[tuple[str, dict[str, Any]]] = [
        ("update", {"set": [["title", phrase(random)]]}),
        ("update", {"set": [["description", phrase(random)]], "local": True}),
        ("update", {"add": [["comments", phrase(random)]]}),
        ("update", {"set": [["status", "done"]]}),
        ("move", {"under": other}),
        ("dep_add", {"on": other}),
        ("archive", {}),
        ("unarchive", {}),
        ("cancel", {}),
        ("reopen", {}),
    ]
    operation, arguments = random.choice(edits)
    await member.do(operation, node=item, **arguments)
