"""
The queries whose results are compared between a release and the current code.

`record.py` runs this file against the release, so it imports nothing from `tests`.
"""

import contextlib
import json

import mesh
from mesh.core.errors import NotFound
from mesh.features.index.service import index_of
from mesh.node.node import open_node
from mesh.operations.context import Context
from mesh.operations.dispatch import OPERATIONS, perform

WITHOUT_ARGUMENTS = """
    status list tree ready backlog agents board regions roles voters_list levels_list recall
    trigger_list escalation_show plan_show view_list kind_list token_list
"""


def _queries(ids):
    yield from ((name, {}) for name in WITHOUT_ARGUMENTS.split())
    for name in ("design", "build", "flaky", "review", "deploy", "checked", "soup", "stolen"):
        yield "show", {"node": ids[name]}
        yield "history", {"node": ids[name]}
    yield "list", {"archived": True}
    yield "search", {"text": "logo"}
    yield "view_show", {"name": "urgent"}
    yield "sql", {"query": "SELECT title, status FROM tasks ORDER BY id"}
    yield "report", {"since": "2020-01-01T00:00:00Z"}
    yield "dep_tree", {"node": ids["ship"]}
    yield "artifacts", {"node": ids["design"]}
    yield "error_find", {"text": "error[E0308]: mismatched types"}
    yield "gate_list", {"on": ids["gated"]}
    yield "membrane_show", {"node": ids["swarm"]}
    yield "audit", {"what": "stolen"}
    yield "ps", {"all": True}
    yield "inbox", {"session": "builder", "keep": True}
    yield "prime", {"session": "builder"}
    if "landed" in ids:
        yield from _queries_since_0_2(ids)
    if "merged" in ids:
        yield from _queries_since_0_3(ids)
    if "reverted" in ids:
        for name in ("relanded", "reverted", "recalled", "overruled", "replanned", "follow_up"):
            yield "history", {"node": ids[name]}
            yield "why", {"node": ids[name]}
    if "braked" in ids:
        yield "budget_show", {"node": ids["night"]}
        yield "file_list", {"node": ids["illustrated"]}
        for name in ("costly", "allowed", "below_brake", "weakened", "raced"):
            yield "history", {"node": ids[name]}
            yield "why", {"node": ids[name]}
    if "typed" in ids:
        yield from _queries_since_0_6(ids)


def _queries_since_0_2(ids):
    for name in ("landed", "bundled", "broken", "waiting", "asked", "answered", "leaked", "old"):
        for query in ("show", "history", "file_list"):
            yield query, {"node": ids[name]}
    for name in ("landed", "bundled"):
        yield "diff", {"node": ids[name]}
        yield "task_log", {"node": ids[name]}
    yield "questions", {}
    yield "review", {}
    yield "budget_show", {"node": ids["office"]}
    yield "file_keep", {"node": ids["office"]}
    yield "file_list", {"node": ids["design"]}
    yield "why", {"node": ids["paused"]}


def _queries_since_0_3(ids):
    deliveries = ("conflicted", "protected", "blocked", "stacked", "merged", "opened", "returned")
    others = ("proposed", "approved", "reached", "reviewed", "derived", "cancelled", "stalled")
    for name in (*deliveries, *others):
        for query in ("show", "history", "file_list", "why"):
            yield query, {"node": ids[name]}
    for name in deliveries:
        yield "diff", {"node": ids[name]}
    yield "brief", {"node": ids["returned"]}
    yield "causes", {}
    yield "breakdown_approval", {"on": ids["reached"]}
    yield "gate_list", {"on": ids["studio"]}
    yield "plan_show", {"on": ids["studio"]}


def _queries_since_0_6(ids):
    for name in ("typed", "hopeless", "unsure", "capped", "throttled", "contested", "retracted"):
        yield "history", {"node": ids[name]}
        yield "why", {"node": ids[name]}
    for name in ("metered", "rated"):
        yield "budget_show", {"node": ids[name]}
    if "halfway" in ids:
        yield from _queries_since_0_7(ids)
    if "credited" in ids:
        for name in ("credited", "pydantic_ai killed", "langchain asking"):
            yield "history", {"node": ids[name]}
            yield "why", {"node": ids[name]}
    if "sleeping" in ids:
        yield from _queries_since_0_9(ids)
    if "counting" in ids:
        yield from _queries_since_0_10(ids)
    if "Billing" in ids:
        yield from _queries_since_0_11(ids)
    if "Press" in ids:
        yield from _queries_since_0_12(ids)


def _queries_since_0_7(ids):
    yield "questions", {}
    yield "show", {"node": ids["Squares"]}
    for name in ("interrupted", "awaiting", "confirmed", "declined", "halfway"):
        yield "history", {"node": ids[name]}
        yield "why", {"node": ids[name]}


def _queries_since_0_9(ids):
    yield "show", {"node": ids["Cubes"]}
    for name in ("sleeping", "listening", "behind", "authorized", "half paid", "graph killed"):
        yield "history", {"node": ids[name]}
        yield "why", {"node": ids[name]}


def _queries_since_0_10(ids):
    yield "show", {"node": ids["Translations"]}
    for name in ("counting", "counted", "on trial", "digest", "translated", "untranslated"):
        yield "history", {"node": ids[name]}
        yield "why", {"node": ids[name]}


def _queries_since_0_11(ids):
    for name in ("Billing", "Letters"):
        yield "show", {"node": ids[name]}
        yield "budget_show", {"node": ids[name]}
    for name in ("sold", "sale unknown", "sale killed", "lock second"):
        yield "history", {"node": ids[name]}
        yield "why", {"node": ids[name]}


def _queries_since_0_12(ids):
    yield "trigger_list", {"under": ids["Press"]}
    yield "audit", {"what": "contractor"}
    for name in ("Press", "Magazine", "outsourced"):
        yield "show", {"node": ids[name]}
    for name in ("entry asking", "issue first", "payout abandoned", "contracted"):
        yield "history", {"node": ids[name]}
        yield "why", {"node": ids[name]}


def _queries_of_a_pruned_home(ids):
    yield from ((name, {}) for name in ("status", "list", "tree", "ready", "recall", "causes"))
    for name in ("open", "needed", "commented", "reopened", "dependant", "later"):
        for query in ("show", "history", "why"):
            yield query, {"node": ids[name]}
    yield "budget_show", {"node": ids["books"]}
    yield "file_list", {"node": ids["open"]}
    yield "report", {"since": "2020-01-01T00:00:00Z"}


def _read(perform, home, queries):
    results = {
        " ".join([name, *map(str, arguments.values())]): perform(home, name, arguments)
        for name, arguments in queries
    }
    return json.loads(json.dumps(results))


def read_home(perform, home, ids):
    """Run every query on a stopped home, with *perform* from the version under test."""
    return _read(perform, home, _queries(ids))


def read_pruned_home(perform, home, ids):
    """Do the same for the pruned home."""
    return _read(perform, home, _queries_of_a_pruned_home(ids))


async def read_lifecycles(home):
    """Return what `show` and `diff` say about every task of a stopped home."""
    results = {}
    async with open_node(home, listen=(), mdns=False, is_offline=True) as node:
        context = Context(node, is_running=False)
        index_of(node)
        for task in await perform(context, OPERATIONS["list"], {"kind": "task"}):
            for name in ("show", "diff"):
                with contextlib.suppress(NotFound):
                    result = await perform(context, OPERATIONS[name], {"node": task["id"]})
                    results[f"{name} {task['title']} {task['short']}"] = result
    return json.loads(json.dumps(results))


def read_task_file(path):
    with mesh.connect(f"sqlite:{path}", session="reader") as session:
        tasks = {task.title: dict(session.show(task)) for task in session.list()}
    return json.loads(json.dumps(tasks))
