"""Copies into the ledger what no user or handler sees: resources, alerts and the final state."""

from __future__ import annotations

import asyncio
import json
import time
from collections import Counter
from contextlib import suppress
from pathlib import Path
from typing import Any

from tests.judging.history import History
from tests.judging.ledger import read_ledger
from tests.soak.lab import Lab
from tests.soak.operator import Operator
from tests.soak.service import CARD_FILE_BYTES, CARDS, CORE, SAMPLE_S, WORK, CallFailed
from tests.soak.workload import BOARD, Users

ITEMS_MAX = 20_000
FINAL_STAGES = ("done", "cancelled", "failed")


async def sample(lab: Lab) -> None:
    """Note the programs' resources, this machine's load, and each alert as it arrives."""
    alerts_seen: Counter[Path] = Counter()
    while True:
        for host in lab.running_hosts():
            for life, resources in host.resources().items():
                host.note("sample", life=life, **resources)
        for path in sorted(lab.out.glob("alerts-*")):
            *lines, _unfinished = path.read_text().split("\n")
            for line in lines[alerts_seen[path] :]:
                lab.note("alert", host=path.stem.removeprefix("alerts-"), alert=json.loads(line))
            alerts_seen[path] = len(lines)
        await asyncio.sleep(SAMPLE_S)


async def settle(lab: Lab, users: Users, operator: Operator, within_s: float) -> None:
    """Wait until all tasks have ended and all replicas are equal, and note what is left."""
    began_s = time.monotonic()
    hashes: list[str | None] = []
    open_tasks: list[dict[str, Any]] = []
    while time.monotonic() < began_s + within_s:
        with suppress(CallFailed):
            tasks = await lab.founder.call("list", under=WORK, kind="task", limit=ITEMS_MAX)
            open_tasks = [task for task in tasks if task["stage"] not in FINAL_STAGES]
            statuses = await asyncio.gather(*(operator.status(lab.hosts[name]) for name in CORE))
            hashes = [status.get("state_hash") for status in statuses]
            if not open_tasks and not users.awaited and len(set(hashes)) == 1:
                break
        await asyncio.sleep(5)
    seconds = time.monotonic() - began_s
    lab.note("settled", seconds=seconds, hashes=hashes, awaited=sorted(users.awaited))
    for task in open_tasks:
        reasons = await lab.founder.call("ask", "why", node=task["id"])
        # A task that has restarted has its part's reason below its own.
        why = "; ".join(str(reason["why"]) for reason in reasons)
        lab.note("stuck", key=task["title"], stage=task["stage"], why=why)


async def read_back(lab: Lab, users: Users, operator: Operator) -> None:
    await _read_tasks(lab)
    on_board = {item["id"] for item in await lab.founder.call("list", under=BOARD)}
    for name in CARDS:
        card = users.ids[name]
        fields = (await lab.founder.call("show", card))["fields"]
        lab.note(
            "card",
            card=name,
            is_on_board=card in on_board,
            file=await _whole_files(lab, card),
            labels=fields.get("labels", []),
            comments=[comment["text"] for comment in fields.get("comments", [])],
        )
    for alert in await lab.founder.call("list", kind="alert", status="raised"):
        lab.note("open_alert", title=alert["title"])
    for name in CORE:
        with suppress(CallFailed):
            await operator.look_at_health(lab.hosts[name], "final_health")
            lab.note("status", host=name, status=await operator.status(lab.hosts[name]))


async def _read_tasks(lab: Lab) -> None:
    call = lab.founder.call
    present = {item["id"]: item for item in await call("list", under=WORK, limit=ITEMS_MAX)}
    for ack in History(read_ledger(lab.out)).acks("task"):
        try:
            task = present.get(ack["task"]) or await call("show", ack["task"])
            stage = task["stage"] if task["kind"] == "task" else task["kind"]
        except CallFailed as failure:
            stage = failure.kind
        lab.note("final", key=ack["key"], stage=stage)
    for task in present.values():
        if task["stage"] == "failed":
            shown = await call("show", task["id"])
            lab.note("failed", key=task["title"], failure=shown.get("failure"))


async def _whole_files(lab: Lab, card: str) -> list[str]:
    """Return the names of the card's files that are intact, each as read on another host."""
    names = []
    for number, file in enumerate(await lab.founder.call("file_list", card)):
        host = lab.hosts[CORE[number % len(CORE)]]
        with suppress(CallFailed):
            if await host.call("is_file_whole", file["id"], file["name"], CARD_FILE_BYTES):
                names.append(file["name"])
    return names
