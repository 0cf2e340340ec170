"""What a twin answers to every reading operation, about tasks in each stage."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Iterator
from datetime import datetime, timedelta
from typing import Any

from attrs import asdict

from mesh.core.event_types import EVENT_TYPES
from mesh.operations.specs import OPERATIONS
from tests.mesh.api.generated_calls import ELSEWHERE, PARENT, TARGET, Call, calls_of_operation
from tests.twins.answers import Answers
from tests.twins.features import NODE, Feature
from tests.twins.twin import (
    ASKING,
    DONE,
    FAILED,
    RECEIVING,
    ROUND_S,
    RUNNING,
    Twin,
    open_twin,
)

ROUNDS = 3
BATCH = "march"
#: These concern the node by their specs, but say something about tasks.
_OF_THE_NODE = ("logs", "health")
OPERATION_NAMES = (*(it.name for it in OPERATIONS.values() if it.effect == "read"), *_OF_THE_NODE)
#: All that is compared.
READERS = (*OPERATION_NAMES, "events", "metrics", "verdict", "paid")
#: Values that are accepted where the generated ones are not, or that end a wait at once.
_VALUES = {"seconds": 0, "batch": None, "attempt": None}
#: The calls that need a value which the registry cannot supply.
_MORE_CALLS = (
    Call("export", {"node": PARENT, "batch": BATCH, "format": "jsonl"}),
    Call("batch_page", {"under": PARENT, "batch": BATCH}),
    Call("list", {"under": PARENT}),
    Call("list", {"where": "progress = 60"}),
    Call("search", {"text": "Order"}),
    Call("ready", {"under": PARENT, "explain": True}),
    Call("board", {"under": PARENT}),
    Call("logs", {"name": TARGET}),
    Call("sql", {"query": "SELECT title, status FROM tasks"}),
)
[_LOG_ROWS] = [it.default for it in OPERATIONS["log"].arguments if it.name == "limit"]
_LAST = "The last event"


def read_all(feature: Feature) -> Answers:
    with open_twin(feature, rounds=ROUNDS, round_s=ROUND_S) as twin:
        tasks = _set_scene(twin)
        found: dict[str, dict[str, Any]] = {name: {} for name in READERS}
        for call in _calls():
            for title, task in tasks.items() if TARGET in json.dumps(call) else [("", "")]:
                aimed = call.with_ids({TARGET: task, PARENT: twin.swarm, ELSEWHERE: twin.swarm})
                found[call.name][f"{call.args} {title}"] = twin.ask(call.name, **aimed.args)
        for export in found["export"].values():
            # It is one text, with each task's id and times.
            export.pop("text", None)
        found["log"] = {call: _without_cut_moment(rows) for call, rows in found["log"].items()}
        found["metrics"]["all"] = _metrics(twin)
        found["verdict"]["all"] = asdict(twin.cluster.verdict())
        found["paid"]["all"] = twin.paid.copy()
        found["events"]["all"] = _events(twin)
        _require_equal_figures(twin)
        twin.learn_names()
        return {
            name: {call: twin.names.values(answer) for call, answer in answers.items()}
            for name, answers in found.items()
        }


def _set_scene(twin: Twin) -> dict[str, str]:
    """Bring a task into each stage, and return their ids by title."""
    twin.m.set_budget(twin.swarm, cost=1_000, hard=True)
    # The histograms of runs begin at the first scrape.
    _metrics(twin)
    endings = {it: it for it in (DONE, FAILED, RECEIVING, ASKING, RUNNING)}
    endings["cancelled"] = RECEIVING
    tasks = {title: twin.create(f"Order {title}", ending) for title, ending in endings.items()}
    twin.cluster.start(NODE, twin.serve)
    outcomes = twin.m.map([DONE, DONE, FAILED], under=twin.swarm, key=BATCH)
    assert len(list(outcomes)) == 3
    twin.cluster.sleep(2 * ROUND_S)
    twin.m.cancel(tasks["cancelled"])
    twin.cluster.sleep(ROUND_S)
    assert twin.shows_feature(tasks[DONE])
    return tasks | {"swarm": twin.swarm}


def _require_equal_figures(twin: Twin) -> None:
    """The web UI's charts and tables of machines, and a tenant's row, agree with the report."""
    report = twin.ask("report", since="1d")
    summary = twin.ask("period_summary", since="1d")
    assert summary["usage"] == report["usage"]
    assert summary["duplicated"]["count"] == report["duplicates"]
    for rows in (summary["machines"], summary["workers"]):
        assert sum(row["done"] for row in rows) == report["work"]["finished"]
        assert sum(row["usage"]["runs"] for row in rows) == report["usage"]["runs"]
    for row in report.get("tenants", ()):
        for tenant in row["notable"]:
            assert tenant["open"] == len(twin.ask("list", under=tenant["id"], stage="open"))


def _calls() -> Iterator[Call]:
    for name in OPERATION_NAMES:
        optional = {it.name for it in OPERATIONS[name].arguments if not it.required}
        values = {key: value for key, value in _VALUES.items() if key in optional}
        for call in calls_of_operation(OPERATIONS[name]):
            if not (call.args.get("claim") or call.args.get("follow")):
                yield Call(name, call.args | values)
    yield from _MORE_CALLS


def _without_cut_moment(rows: Any) -> Any:
    """Tasks that act at one moment do so in any order, so a full page of the log ends by chance."""
    if len(rows) < _LOG_ROWS:
        return rows
    cut = datetime.fromisoformat(rows[-1]["at"]) + timedelta(seconds=1)
    return [row for row in rows if datetime.fromisoformat(row["at"]) > cut]


def _metrics(twin: Twin) -> dict[str, str]:
    lines = twin.ask("stats", format="prometheus")["lines"].splitlines()
    return dict(line.rsplit(" ", 1) for line in lines if not line.startswith("#"))


def _events(twin: Twin) -> dict[str, Counter[str]]:
    """Count the events of each type by their task. Those of `node.*` describe what is stored."""
    twin.m.create(_LAST, under=twin.swarm)
    types = [it for it in EVENT_TYPES if not it.startswith("node.")]
    found: dict[str, Counter[str]] = {it: Counter() for it in types}
    with twin.m.events(under=twin.swarm, types=types, cursor=0) as events:
        for event in events:
            if event.type == "reset" and not any(found.values()):
                continue  # A new member has adopted a pruning before it had any event.
            if event.title == _LAST:
                # Each earlier change of a task's status counts as this event while it is blocked.
                return found | {"task.blocked": Counter(set(found["task.blocked"]))}
            found[event.type][event.get("part_of", {}).get("address", event.node)] += 1
    raise AssertionError("the stream has ended")
