"""Inputs and results on a task file, as `mesh.features.tasks.batches.values` has them on a node."""

from __future__ import annotations

import json
from typing import Any

from mesh.api.sdk.sqlite import worknodes
from mesh.api.sdk.sqlite.eligibility import stage
from mesh.api.sdk.sqlite.views import Transaction
from mesh.core.errors import Precondition
from mesh.core.json_values import RESULT_MARK, is_same_input, restored_result
from mesh.operations.arguments import check
from mesh.operations.specs import OPERATIONS
from mesh.worknode.lifecycle.stage import END_STAGES, Stage
from mesh.worknode.swarms.inputs import INPUT


def create(tx: Transaction, args: dict[str, Any]) -> Any:
    created = []
    differs = False
    for title, more in args["tasks"]:
        checked = check(OPERATIONS["create"].arguments, {**more, "title": title})
        created.append(task := worknodes.create(tx, checked))
        if differs := not is_same_input(input_(tx, {"node": task["id"]}), checked["input"]):
            break
    return {"created": created, "differs": differs, "refusal": None}


def input_(tx: Transaction, args: dict[str, Any]) -> Any:
    return json.loads(tx.find(args["node"])["fields"]).get(INPUT)


def results(tx: Transaction, args: dict[str, Any]) -> Any:
    ended = []
    for row in map(tx.find, args["nodes"]):
        if (found := stage(tx, row)) is None:
            raise Precondition(
                f"{row['id'][:8]} is a {row['kind']}, which has no result", hint="name a task"
            )
        text = None
        is_json = False
        if found == Stage.DONE:
            stored = tx.scalar("SELECT result FROM claims WHERE number = ?", row["result"])
            text, is_json = restored_result(stored, json.loads(row["fields"]).get(RESULT_MARK))
        elif found == Stage.FAILED:
            statement = "SELECT result FROM claims WHERE node = ? ORDER BY attempt DESC"
            text = tx.scalar(statement, row["id"])
        if found in END_STAGES.values():
            ended.append({"id": row["id"], "stage": found, "text": text, "is_json": is_json})
    return {"ended": ended, "watch": None, "why": None}
