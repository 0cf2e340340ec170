"""What is asked of each home. `{name}` is an item that `service.add_rest` returns."""

from __future__ import annotations

import base64
import json
import re
from collections.abc import Iterator, Mapping
from typing import Any

from mesh.features.imports.items import pack
from mesh.operations.specs import OPERATIONS

#: Values for the required arguments of the registry's reads.
REQUIRED = {
    "node": "{done}",
    "nodes": ["{done}"],
    "file": "{file}",
    "under": "/Shop",
    "text": "receipt",
    "branch": "main",
    "repository": "example",
    "attempt": 1,
    "agent": "claude",
    "time": "2030-01-01",
    "path": "README.md",
    "first": "{first_entry}",
    "second": "{second_entry}",
    "content": base64.b64encode(pack([])).decode(),
    "name": "tasks.md",
    "key": "1",
    "subtasks": '[{"title": "Pack"}]',
}
#: Arguments for reads to which those values do not apply. None leaves the read out.
ARGUMENTS: dict[str, dict[str, Any] | None] = {
    "tenant_show": {"under": "/Shop", "name": "t0"},
    "view_show": {"name": "failed"},
    "batch_page": {"under": "/Batches", "batch": "squares"},
    "sql": {"query": "SELECT status, count(*) FROM tasks GROUP BY status"},
    "recall": {"text": "receipt"},
    "error_find": {"text": "declined"},
    "search": {"text": "Rotate"},
    "values_results": {"nodes": ["{done}"]},
    "steps_load": {"node": "{waiting}"},
    "steps_look": {"node": "{waiting}"},
    "why": {"node": "{ready}"},
    "tenant_list": {"under": "/Shop"},
    "gate_check": {"node": "{ready}"},
    "trigger_test": {"node": "{schedule}"},
    "schedule_find": {"under": "/Shop", "key": "1", "tenant": "t1"},
    # These need the work of coding agents. `LANDED` has `diff`.
    "landing_sync": None,
    "task_log": None,
    "diff": None,
}
#: The reads that may follow the size of the mesh if they are given no filter. All others may not.
SPANNING = {
    *("list", "tree", "export", "sql", "report", "board", "period_summary"),
    *("swarm_summary", "swarm_list", "causes", "ready", "backlog"),
    *("dependency_graph", "view_show", "batch_list", "regions"),
    *("stats", "health", "index_check", "status_counts"),
}
#: Further questions, as `class operation arguments`.
QUESTIONS = """
one status {}
one peers {}
one sync {}
one upgrade {"check": true}
all stats {}
all health {}
all index_check {}
one show {"node": "/"}
one show {"node": "/Shop"}
one show {"node": "/Shop/big"}
one show {"node": "/Shop/t0"}
one show {"node": "{waiting}"}
one show {"node": "{failed}"}
one tenant_show {"under": "/Shop", "name": "big"}
one budget_show {"node": "/Shop/t0"}
one why {"node": "{waiting}"}
all why {"node": "/Shop"}
one list {"limit": 20}
one list {"limit": 20, "past": "{failed}"}
one list {"limit": 20, "sort": "-created"}
one list {"limit": 20, "status": "failed"}
one list {"limit": 20, "stage": "failed"}
one list {"limit": 20, "stage": "done"}
one list {"limit": 20, "handler": "refuse"}
one list {"limit": 20, "error": "declined"}
one list {"limit": 20, "under": "/Shop/big"}
one list {"limit": 20, "where": "status == 'failed'"}
one list {"limit": 20, "kind": "project"}
one list {"under": "/Shop/t0"}
one list {"label": "vip"}
one list {"mine": true}
one list {"priority": "high"}
one list {"archived": true}
one search {"text": "sell", "limit": 20}
one tree {"depth": 1}
one tree {"depth": 3, "limit": 500}
one tree {"node": "/Shop/big", "depth": 1, "limit": 51}
one tree {"node": "/Shop/t0"}
one export {"node": "/Shop/t0"}
all export {"batch": "squares", "format": "csv"}
one report {"node": "/Shop/t0"}
one report {"queue": true}
one board {"under": "/Shop/t0"}
one swarm_summary {"under": "/Shop/t0"}
all swarm_summary {"under": "/Shop"}
one tenant_list {"under": "/Shop", "text": "t0"}
one ready {"limit": 1}
one log {"node": "{done}"}
one log {"node": "/Shop/t0"}
one audit {"what": "{done}"}
one history {"node": "/Shop"}
one history {"node": "/Shop/big"}
one file_list {"node": "/Shop/t0"}
one artifacts {"node": "/Shop/t0"}
one dep_tree {"node": "/Shop/t0"}
all sql {"query": "SELECT title, updated_at FROM tasks ORDER BY updated_at DESC LIMIT 20"}
all prune {"older_than": "30d", "dry_run": true}
"""
#: Writes, in order. Each is made twice, unless a line starts with `!`.
WRITES = """
one create {"title": "Note", "under": "/Notes"}
one create {"title": "Sale", "under": "/Shop", "tenant": "big"}
one create {"title": "Sale", "under": "/Shop", "tenant": "big", "key": "k", "lock": "l"}
one comment {"node": "{done}", "text": "Seen."}
one update {"node": "{ready}", "priority": "high"}
one send {"node": "{waiting}", "value": "1"}
one remember {"text": "Ship on Mondays."}
one emit {"type": "deploy"}
!one pause {"node": "/Shop"}
!one resume {"node": "/Shop"}
!one budget_set {"node": "/Shop", "cost": 5000, "per": "7d", "hard": true}
!one claim {"node": "{note}"}
!one done {"node": "{note}"}
!one redrive {"node": "{failed}"}
one redrive {"node": "/Shop/t0"}
!one cancel {"node": "{ready}"}
!one reopen {"node": "{ready}"}
!one app_cancel {"under": "/Shop", "handler": "ship", "tenant": "t0"}
!all redrive {"node": "/Shop"}
!all app_cancel {"under": "/Shop", "handler": "ship"}
!one archive {"node": "{t2}"}
!one unarchive {"node": "{t2}"}
!one move {"node": "/Batches", "under": "/Notes"}
!all archive {"node": "{big}"}
!all unarchive {"node": "{big}"}
!all cancel {"node": "{big}"}
"""
#: Reads that are repeated once three tenths as many tasks have landed in the project `/Code`.
LANDED = """
one show {"node": "{landed}"}
one show {"node": "/Code"}
one diff {"node": "{landed}"}
one audit {"what": "{commit}"}
one audit {"what": "{own_commit}"}
one list {"under": "/Code", "limit": 20, "sort": "-created"}
one report {"queue": true}
one review {}
one prime {}
one landing_queue {"branch": "main", "repository": "{repository}"}
one landing_target {"branch": "main", "repository": "{repository}"}
one landing_reverts {"branch": "main", "repository": "{repository}"}
one landing_last {"branch": "main", "repository": "{repository}"}
one pull_request_tasks {"repository": "{repository}"}
one landing_approvals {"path": "README.md", "tasks": ["{landed}"], "repository": "{repository}"}
all causes {}
all health {}
all board {}
all report {"node": "/Code", "answer": "short"}
"""
#: Commands that run with and without a node.
COMMANDS = """
one status
one show {done}
one why {ready}
one list --limit 20
one comment {done} Seen
all report
all health
all doctor
"""
ROUTES = """
one /v1/op/show {"node": "{done}"}
one /api/tasks?limit=20
one /api/events?since=0
all /api/analytics/progress
all /metrics
all /health
one /health/workers
"""
MCP_TOOLS = """
one prime {}
one ready {}
one show {"id": "{done}"}
one search {"text": "sell"}
one create {"title": "Note", "under": "/Notes"}
"""
#: The requests that each page of the web UI repeats after every event, and every ten seconds.
PAGES: dict[str, list[tuple[str, dict[str, Any]]]] = {
    "sidebar": [
        ("show", {"node": "/", "answer": "short"}),
        ("list", {"kind": "project", "limit": 20, "answer": "short"}),
        ("swarm_list", {"limit": 20}),
        ("batch_list", {}),
        ("questions", {}),
        ("review", {}),
        ("causes", {}),
    ],
    "overview": [
        ("causes", {}),
        ("questions", {}),
        ("review", {}),
        ("board", {"review": True, "state": "stuck", "limit": 100}),
        ("report", {"since": "1d", "answer": "short"}),
    ],
    "mesh": [("agents", {}), ("status", {}), ("heartbeats", {}), ("period_summary", {})],
}


def rows(table: str) -> Iterator[tuple[str, str, str]]:
    for line in table.strip().splitlines():
        growth, name, *rest = line.split(" ", 2)
        yield growth, name, "".join(rest)


def registry_reads() -> Iterator[tuple[str, str, str]]:
    """Yield a question for each read in the registry, so that a new one is measured by itself."""
    for name, operation in OPERATIONS.items():
        if operation.effect != "read":
            continue
        required = (it.name for it in operation.arguments if it.required)
        arguments = ARGUMENTS[name] if name in ARGUMENTS else {it: REQUIRED[it] for it in required}
        if arguments is not None:
            yield "all" if name in SPANNING else "one", name, json.dumps(arguments)


def reads() -> list[tuple[str, str, str]]:
    return [*registry_reads(), *rows(QUESTIONS)]


def filled(text: str, items: Mapping[str, str]) -> str:
    return re.sub(r"\{(\w+)\}", lambda match: items[match[1]], text)
