"""
Resource-style routes, for programs that were written for other trackers.

    GET, POST /api/tasks    GET, PUT, DELETE /api/tasks/ID    POST /api/tasks/ID/complete
    GET /api/agents/ID/tasks    POST /api/agents/ID/query
    GET, POST /api/events    GET /api/analytics/progress, /api/analytics/pipeline

Results are plain JSON, without the `data` wrapper of `/v1/`; errors have the same format as there.
Each route is built from operations in the registry.
"""

from __future__ import annotations

import json
from collections import Counter, defaultdict
from collections.abc import AsyncIterator, Mapping
from decimal import Decimal
from typing import Any, Final

import trio
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from crdt.classes import frozen
from mesh.api.calls import Calls, operation_of
from mesh.api.http.events import cursor_of
from mesh.api.http.request import (
    HEADERS,
    authorized_arguments,
    call_operation,
    object_of,
    token_of,
    with_error_responses,
)
from mesh.api.sdk.documents import assigned
from mesh.core.errors import UsageError
from mesh.features.events.watch import EventStream
from mesh.operations.args import WatchArgs
from mesh.operations.context import Context
from mesh.operations.specs.tree import WORKNODES_MAX
from mesh.operations.version import JSON_TYPE

#: Maximum events per response, and how long to wait for another before responding.
EVENTS_MAX: Final = 1_000
_QUIET_S: Final = 0.05
_BODY_BYTES: Final = 1024 * 1024
#: The accepted names of a task's properties that are not fields.
_TITLE: Final = ("name", "title")
_PARENT: Final = ("parent_id", "parent", "under")
_SHOW_ONLY: Final = frozenset({"files", "flags", "landing", "target", "wait"})


@frozen(eq=False)
class RestRoutes:
    """The REST routes under `/api/`, for tasks, agents, events and analytics."""

    calls: Calls

    def routes(self) -> list[Route]:
        table = (
            ("/tasks", "GET", self.tasks),
            ("/tasks", "POST", self.create),
            ("/tasks/{id}", "GET", self.show),
            ("/tasks/{id}", "PUT", self.update),
            ("/tasks/{id}", "PATCH", self.update),
            ("/tasks/{id}", "DELETE", self.archive),
            ("/tasks/{id}/complete", "POST", self.complete),
            ("/agents/{id}/tasks", "GET", self.tasks_of),
            ("/agents/{id}/query", "POST", self.query),
            ("/events", "GET", self.events),
            ("/events", "POST", self.emit),
            ("/analytics/progress", "GET", self.progress),
            ("/analytics/pipeline", "GET", self.pipeline),
        )
        return [
            Route(f"/api{path}", with_error_responses(endpoint), methods=[method])
            for path, method, endpoint in table
        ]

    # -- tasks ----------------------------------------------------------------------------------

    async def tasks(self, request: Request) -> Response:
        """
        List tasks, filtered by `status`, subtree (`under`), `text` and `assigned_to`.

        To paginate, the client passes `limit`, and the last id that it received as `past`.
        """
        query = dict(request.query_params)
        assignee = query.pop("assigned_to", None)
        limit = query.pop("limit", None)
        if limit is not None and not limit.isdecimal():
            raise UsageError(
                f"the query parameter `limit` is {limit!r:.60}, which is not a whole number",
                hint="pass the maximum number of tasks, such as limit=50",
            )
        args = {"kind": "task", **query, "limit": None if limit is None else int(limit)}
        tasks = await call_operation(self.calls, request, "list", args)
        if assignee is not None:
            tasks = assigned(
                tasks, await call_operation(self.calls, request, "agents", {}), assignee
            )
        return _json_response([_task(task) for task in tasks])

    async def create(self, request: Request) -> Response:
        body = await object_of(request, _BODY_BYTES)
        title = _pop_first(body, _TITLE)
        under = _pop_first(body, _PARENT)
        if title is None:
            raise UsageError(
                "the request body has no `name` for the task",
                hint='send {"name": "Write the plan"}',
            )
        args = {"title": title, "under": under, "set": _fields(body)}
        return _json_response(_task(await call_operation(self.calls, request, "create", args)), 201)

    async def show(self, request: Request) -> Response:
        return _json_response(_task(await self._call_on_item(request, "show")))

    async def update(self, request: Request) -> Response:
        """Update a task, writing only changed values, as many clients send the whole object."""
        task = _task(await self._call_on_item(request, "show"))
        body = await object_of(request, _BODY_BYTES)
        title = _pop_first(body, _TITLE)
        under = _pop_first(body, _PARENT)
        body |= {} if title is None else {"title": title}
        changed = {name: value for name, value in body.items() if value != task.get(name)}
        if fields := _fields(changed):
            task = _task(await self._call_on_item(request, "update", set=fields))
        if under not in {None, task["parent"]}:
            task = _task(await self._call_on_item(request, "move", under=under))
        return _json_response(task)

    async def archive(self, request: Request) -> Response:
        return _json_response(_task(await self._call_on_item(request, "archive")))

    async def complete(self, request: Request) -> Response:
        result = (await object_of(request, _BODY_BYTES)).get("result")
        text = result if isinstance(result, str | None) else json.dumps(result)
        return _json_response(_task(await self._call_on_item(request, "done", result=text)))

    async def _call_on_item(self, request: Request, operation: str, **more: Any) -> Any:
        """Perform an API operation on the item whose id is in the URL path."""
        args = {"node": request.path_params["id"], **more}
        return await call_operation(self.calls, request, operation, args)

    # -- agents ---------------------------------------------------------------------------------

    async def tasks_of(self, request: Request) -> Response:
        """List the tasks that the agent has claimed or is assigned to."""
        tasks = await call_operation(
            self.calls, request, "list", {"kind": "task", **request.query_params}
        )
        working = await call_operation(self.calls, request, "agents", {})
        mine = assigned(tasks, working, request.path_params["id"])
        return _json_response([_task(task) for task in mine])

    async def query(self, request: Request) -> Response:
        """List the tasks whose fields match every name and value in the JSON request body."""
        wanted = await object_of(request, _BODY_BYTES)
        tasks = await call_operation(
            self.calls, request, "list", {"status": wanted.pop("status", None)}
        )
        wanted.setdefault("kind", "task")
        return _json_response([task for task in map(_task, tasks) if _matches(task, wanted)])

    # -- events ---------------------------------------------------------------------------------

    async def events(self, request: Request) -> Response:
        """
        List up to `EVENTS_MAX` events that follow the query parameter `since`.

        `since` is an earlier event's stream position (`cursor`) or hybrid logical clock time
        (`hlc`).
        """
        since = cursor_of(request.query_params.get("since") or "0")
        authorized_arguments(request, operation_of("watch"), {})
        context = Context(self.calls.node, is_running=True, token=token_of(request))
        # Cursors are small, whereas an HLC is epoch milliseconds followed by a counter.
        is_hlc = since > 1 << 40
        args = WatchArgs(
            node=None,
            cursor=0 if is_hlc else since,
            types=(),
            limit=None,
            outside=False,
            marks=False,
        )
        stream = EventStream.begin(context, args)
        events: list[dict[str, Any]] = []
        try:
            while len(events) < EVENTS_MAX:
                with trio.move_on_after(_QUIET_S) as scope:
                    event: dict[str, Any] = dict(await stream.next())
                if scope.cancelled_caught:
                    break
                if not is_hlc or event.get("hlc", 0) > since:
                    events.append(event)
        finally:
            stream.close()
        return _json_response(events)

    async def emit(self, request: Request) -> Response:
        body = await object_of(request, _BODY_BYTES)
        data = json.dumps(body.get("data"))
        about = body.get("about") or body.get("source_id")
        args = {"type": body.get("type"), "data": data, "about": about}
        return _json_response(await call_operation(self.calls, request, "emit", args), 201)

    # -- analytics ------------------------------------------------------------------------------

    async def progress(self, request: Request) -> Response:
        """Report the percentage of completed tasks, optionally only in the subtree `under`."""
        args = {"under": request.query_params.get("under")}
        count = Counter[str](await call_operation(self.calls, request, "status_counts", args))
        total = count.total() - count["cancelled"]
        done = count["completed"]
        percent = round(100 * done / total, 1) if total else 0.0
        metrics = {"total": total, "completed": done, "percent": percent, "by_status": dict(count)}
        return _json_response(metrics)

    async def pipeline(self, request: Request) -> Response:
        """Report the sales pipeline: the number and value, per currency, of deals by status."""
        stages: defaultdict[str, dict[str, Any]] = defaultdict(lambda: {"count": 0, "value": {}})
        async for deal in self._all_listed(request, {"kind": "deal"}):
            stage = stages[deal["status"]]
            fields = deal["fields"]
            stage["count"] += 1
            amount = Decimal(fields.get("amount") or 0)
            currency = fields.get("currency") or ""
            total = Decimal(stage["value"].get(currency, 0))
            stage["value"][currency] = str(total + amount)
        return _json_response(stages)

    async def _all_listed(self, request: Request, args: Mapping[str, Any]) -> AsyncIterator[Any]:
        """Yield the items of every page of a list."""
        page_args = {**args, "limit": WORKNODES_MAX}
        while True:
            page = await call_operation(self.calls, request, "list", page_args)
            for item in page:
                yield item
            if len(page) < WORKNODES_MAX:
                return
            page_args["past"] = page[-1]["id"]


def _task(view: Mapping[str, Any]) -> dict[str, Any]:
    """Flatten an item and its fields into one object, adding key names that other trackers use."""
    return {
        **view["fields"],
        # Clients may have fields of these names, which `show` gained after this route's release.
        **{key: value for key, value in view.items() if key not in _SHOW_ONLY},
        "name": view["title"],
        "parent_id": view["parent"],
        "assigned_to": view["fields"].get("assignees") or [],
        "created_at": view["created"]["at"],
        "updated_at": view["updated"]["at"],
    }


def _pop_first(body: dict[str, Any], names: tuple[str, ...]) -> Any:
    """Remove all of *names* from *body*, and return the value of the first one present."""
    values = [body.pop(name) for name in names if name in body]
    return next((value for value in values if value is not None), None)


def _fields(body: Mapping[str, Any]) -> list[list[Any]]:
    """
    Convert a request body to the name-value pairs of the fields to set.

    Read-only keys that a client echoes from our responses, such as `id`, are ignored.
    """
    own_keys = {
        "id",
        "short",
        "path",
        "archived",
        "created",
        "updated",
        "children",
        "fields",
        "kind",
    }
    own_keys |= {
        "created_at",
        "updated_at",
        "parent_id",
        "claim",
        "result",
        "alternates",
        "existed",
    }
    own_keys |= {"why", "waits_for", "needed_by"}
    names = {"assigned_to": "assignees"}
    return [[names.get(name, name), value] for name, value in body.items() if name not in own_keys]


def _matches(task: Mapping[str, Any], wanted: Mapping[str, Any]) -> bool:
    return all(
        value in actual if isinstance(actual := task.get(name), list) else value == actual
        for name, value in wanted.items()
    )


def _json_response(data: Any, status: int = 200) -> Response:
    text = json.dumps(data, ensure_ascii=False)
    return Response(text, status, media_type=JSON_TYPE, headers=HEADERS)
