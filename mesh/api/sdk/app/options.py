"""The options of a handler's declaration, and those of its calls."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any, Final, TypedDict

from mesh.api.sdk.documents import Named
from mesh.api.sdk.values import Duration, task_fields
from mesh.core.errors import UsageError

#: A title that appears unchanged in a path.
_TITLE: Final = re.compile(r"(?=.{1,80}$)\w[\w.-]*( [\w.-]+)*")


class Limits(TypedDict, total=False):
    """The options of `m.create` that a handler declares, and that a call may override."""

    timeout: Duration | None
    retries: int | None
    priority: int | str | None
    set: Mapping[str, Any] | None


class Declared(Limits, total=False):
    """
    The options of a handler.

    Attributes:
        swarm: The title of a swarm within the app's, for a budget or a rate of its own.
        agents_max: How many of its tasks, or of that swarm's, run at once on all machines.
        tenant_max: How many of its tasks run at once in each tenant.
        tenant_budget: If false, its tasks are exempt from their tenant's budget and rate.
    """

    swarm: str
    agents_max: int
    tenant_max: int
    tenant_budget: bool


class Options(Limits, total=False):
    """
    The options of one call.

    Attributes:
        key: Makes the call idempotent among this handler's tasks of one tenant, for any caller.
        tenant: The tenant of the new task; by default, that of the calling task.
        lock: The tasks of an app, or of a tenant, with the same lock run one at a time.
        under: Another parent within the app's swarm.
        attach: Files that the task has before any worker starts: paths, or bytes by name.
    """

    key: str | None
    tenant: str | None
    lock: str | None
    under: Named | None
    attach: Iterable[str | Path] | str | Path | Mapping[str, bytes]


def refuse_unknown(options: Mapping[str, Any], known: Any) -> None:
    """Raise TypeError, as Python would, for an option that the TypedDict *known* lacks."""
    if unknown := options.keys() - known.__optional_keys__:
        names = ", ".join(sorted(known.__optional_keys__))
        raise TypeError(f"unexpected keyword argument {min(unknown)!r}; the options are: {names}")


def check_title(title: object, what: str) -> None:
    if not isinstance(title, str) or not _TITLE.fullmatch(title):
        raise UsageError(
            f"invalid {what}: {title!r:.60}",
            hint="use up to 80 letters, digits, single spaces and the characters . - _",
        )


def fields_of_task(*layers: Limits) -> dict[str, Any]:
    """Return the fields of a new task. Each layer of options overrides those before it."""
    fields: dict[str, Any] = {}
    for layer in layers:
        fields |= task_fields(
            timeout=layer.get("timeout"), retries=layer.get("retries"), fields=layer.get("set")
        )
        if (priority := layer.get("priority")) is not None:
            fields["priority"] = str(priority)
    return fields
