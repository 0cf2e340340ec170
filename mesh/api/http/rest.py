"""
Resource-style routes, for programs that were written for other trackers.

    GET, POST /api/tasks    GET, PUT, DELETE /api/tasks/ID    POST /api/tasks/ID/complete
    GET /api/agents/ID/tasks    POST /api/agents/ID/query
    GET, POST /api/events    GET /api/analytics/progress, /api/analytics/pipeline

Only errors are wrapped in an envelope. Each route is built from operations in the registry.
"""

from __future__ import annotations

import json
from collections import Counter, defaultdict
from collections.abc import Mapping
from decimal import Decimal
from typing import Any, Final

import trio
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from crdt.classes import frozen
from mesh.api.calls import Calls, operation_of
from mesh.api.http.events import cursor_of
from mesh.api.http.request import HEADERS, admitted, answering, ask, object_of, token_of
from mesh.api.sdk.documents import assigned
from mesh.core.errors import UsageError
from mesh.features.events.watch import EventStream
from mesh.operations.args import WatchArgs
from mesh.operations.context import Context
from mesh.operations.version import JSON_TYPE

#: Maximum events per response, and how long to wait for another before responding.
EVENTS_MAX: Final = 1_000
_QUIET_S: Final = 0.05
_BODY_BYTES: Final = 1024 * 1024
#: The accepted names of a task's properties that are not fields.
_TITLE: Final = ("name", "title")
_PARENT: Final = ("parent_id", "parent", "under")


@frozen(eq=False)
class Paths:
    """The REST routes of one node."""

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
        return [Route(f"/api{at}", answering(act), methods=[verb]) for at, verb, act in table]

    # -- tasks ----------------------------------------------------------------------------------

    async def tasks(self, request: Request) -> Response:
        """List tasks by `status`, `under`, `text`, `assigned_to`; page with `past` and `limit`."""
        asked = dict(request.query_params)
        who, limit = asked.pop("assigned_to", None), asked.pop("limit", None)
        if limit is not None and not limit.isdecimal():
            raise UsageError(f"limit is {limit!r:.60}", hint="it must be a whole number")
        given = {"kind": "task", **asked, "limit": None if limit is None else int(limit)}
        found = await ask(self.calls, request, "list", given)
        if who is not None:
            found = assigned(found, await ask(self.calls, request, "agents", {}), who)
        return _bare([_task(one) for one in found])

    async def create(self, request: Request) -> Response:
        given = await object_of(request, _BODY_BYTES)
        title, under = _taken(given, _TITLE), _taken(given, _PARENT)
        if title is None:
            raise UsageError("name is missing", hint='send {"name": "Write the plan"}')
        named = {"title": title, "under": under, "set": _fields(given)}
        return _bare(_task(await ask(self.calls, request, "create", named)), 201)

    async def show(self, request: Request) -> Response:
        return _bare(_task(await self._do(request, "show")))

    async def update(self, request: Request) -> Response:
        """Write only the values that differ, since many clients send back the whole object."""
        now = _task(await self._do(request, "show"))
        given = await object_of(request, _BODY_BYTES)
        title, under = _taken(given, _TITLE), _taken(given, _PARENT)
        given |= {} if title is None else {"title": title}
        changed = {name: value for name, value in given.items() if value != now.get(name)}
        if fields := _fields(changed):
            now = _task(await self._do(request, "update", set=fields))
        if under not in {None, now["parent"]}:
            now = _task(await self._do(request, "move", under=under))
        return _bare(now)

    async def archive(self, request: Request) -> Response:
        return _bare(_task(await self._do(request, "archive")))

    async def complete(self, request: Request) -> Response:
        result = (await object_of(request, _BODY_BYTES)).get("result")
        text = result if isinstance(result, str | None) else json.dumps(result)
        return _bare(_task(await self._do(request, "done", result=text)))

    async def _do(self, request: Request, operation: str, **given: Any) -> Any:
        """Perform an operation on the Worknode that the path names."""
        named = {"node": request.path_params["id"], **given}
        return await ask(self.calls, request, operation, named)

    # -- agents ---------------------------------------------------------------------------------

    async def tasks_of(self, request: Request) -> Response:
        """List the tasks that the agent has claimed or is assigned to."""
        found = await ask(self.calls, request, "list", {"kind": "task", **request.query_params})
        working = await ask(self.calls, request, "agents", {})
        mine = assigned(found, working, request.path_params["id"])
        return _bare([_task(one) for one in mine])

    async def query(self, request: Request) -> Response:
        """List the tasks whose fields have all the values in the body."""
        wanted = await object_of(request, _BODY_BYTES)
        found = await ask(self.calls, request, "list", {"status": wanted.pop("status", None)})
        wanted.setdefault("kind", "task")
        return _bare([one for one in map(_task, found) if _fits(one, wanted)])

    # -- events ---------------------------------------------------------------------------------

    async def events(self, request: Request) -> Response:
        """List at most `EVENTS_MAX` events after an event's `cursor` or `hlc`."""
        since = cursor_of(request.query_params.get("since") or "0")
        admitted(request, operation_of("watch"), {})
        context = Context(self.calls.node, is_running=True, token=token_of(request))
        # Cursors are small, whereas an HLC is epoch milliseconds followed by a counter.
        is_stamp = since > 1 << 40
        args = WatchArgs(
            node=None,
            cursor=0 if is_stamp else since,
            types=(),
            limit=None,
            outside=False,
            marks=False,
        )
        following = EventStream.begin(context, args)
        found: list[dict[str, Any]] = []
        try:
            while len(found) < EVENTS_MAX:
                with trio.move_on_after(_QUIET_S) as scope:
                    event: dict[str, Any] = dict(await following.next())
                if scope.cancelled_caught:
                    break
                if not is_stamp or event.get("hlc", 0) > since:
                    found.append(event)
        finally:
            following.close()
        return _bare(found)

    async def emit(self, request: Request) -> Response:
        given = await object_of(request, _BODY_BYTES)
        data = json.dumps(given.get("data"))
        about = given.get("about") or given.get("source_id")
        named = {"type": given.get("type"), "data": data, "about": about}
        return _bare(await ask(self.calls, request, "emit", named), 201)

    # -- figures --------------------------------------------------------------------------------

    async def progress(self, request: Request) -> Response:
        """Report the share of finished tasks, optionally in the subtree `under`."""
        given = {"under": request.query_params.get("under"), "kind": "task"}
        found = await ask(self.calls, request, "list", given)
        count = Counter(one["status"] for one in found)
        total, done = len(found) - count["cancelled"], count["completed"]
        percent = round(100 * done / total, 1) if total else 0.0
        figures = {"total": total, "completed": done, "percent": percent, "by_status": dict(count)}
        return _bare(figures)

    async def pipeline(self, request: Request) -> Response:
        """List deals by stage, with their total value in each currency."""
        stages: defaultdict[str, dict[str, Any]] = defaultdict(lambda: {"count": 0, "value": {}})
        for deal in await ask(self.calls, request, "list", {"kind": "deal"}):
            stage, fields = stages[deal["status"]], deal["fields"]
            stage["count"] += 1
            worth, currency = Decimal(fields.get("amount") or 0), fields.get("currency") or ""
            known = Decimal(stage["value"].get(currency, 0))
            stage["value"][currency] = str(known + worth)
        return _bare(stages)


def _task(view: Mapping[str, Any]) -> dict[str, Any]:
    """Flatten a Worknode and its fields, adding the key names that other trackers use."""
    return {
        **view["fields"],
        **view,
        "name": view["title"],
        "parent_id": view["parent"],
        "assigned_to": view["fields"].get("assignees") or [],
        "created_at": view["created"]["at"],
        "updated_at": view["updated"]["at"],
    }


def _taken(given: dict[str, Any], names: tuple[str, ...]) -> Any:
    """Remove all of *names* from *given*, and return the value of the first one present."""
    found = [given.pop(name) for name in names if name in given]
    return next((one for one in found if one is not None), None)


def _fields(given: Mapping[str, Any]) -> list[list[Any]]:
    """Convert fields to operation arguments, ignoring the extra keys of our own responses."""
    ours = {"id", "short", "path", "archived", "created", "updated", "children", "fields", "kind"}
    ours |= {"created_at", "updated_at", "parent_id", "claim", "result", "alternates", "existed"}
    ours |= {"why", "waits_for", "needed_by"}
    names = {"assigned_to": "assignees"}
    return [[names.get(name, name), value] for name, value in given.items() if name not in ours]


def _fits(task: Mapping[str, Any], wanted: Mapping[str, Any]) -> bool:
    return all(
        value in found if isinstance(found := task.get(name), list) else value == found
        for name, value in wanted.items()
    )


def _bare(data: Any, status: int = 200) -> Response:
    text = json.dumps(data, ensure_ascii=False)
    return Response(text, status, media_type=JSON_TYPE, headers=HEADERS)
