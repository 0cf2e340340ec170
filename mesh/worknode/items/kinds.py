"""
Kinds: the built-in schemas, and the registry that adds those that users define.

A user's kind is a register `kind:NAME` in the root's `config` namespace. It replaces a built-in
kind of that name if its version is higher. An unreadable definition is skipped and reported, so
that a peer's mistake cannot break this node. Items of an undefined kind are still stored and
shown, with the common fields.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from attrs import field as attribute
from attrs import frozen

from capability.ops import NS_COMMENT, NS_CONFIG, NS_SELF, NS_WORK
from capability.values import Value
from crdt.cells import REGISTER, RegisterCell
from mesh.core.errors import UsageError
from mesh.worknode.items.schema import Field, FieldType, Kind, SchemaError, ValueType
from mesh.worknode.state.store import Store
from mesh.worknode.syntax.fuzzy_match import alternatives, as_choice

#: The prefix of the root's `config` registers that define kinds.
KIND_PREFIX: Final = "kind:"
ROOT_KIND: Final = "container"

TASK_STATUSES: Final = (
    "pending",
    "ready",
    "claimed",
    "in_progress",
    "completed",
    "failed",
    "cancelled",
    "blocked",
    "expired",
)
PRIORITIES: Final = "0 critical, 1 high, 2 medium, 3 low, 4 backlog"


def _sets(value: ValueType, *names: str) -> tuple[Field, ...]:
    return tuple(Field(name, "set", value) for name in names)


def _registers(value: ValueType, *names: str) -> tuple[Field, ...]:
    return tuple(Field(name, "register", value) for name in names)


def _own(value: ValueType, *names: str, of: FieldType = "register") -> tuple[Field, ...]:
    return tuple(Field(name, of, value, NS_SELF) for name in names)


def _status(*choices: str, default: str | None = None) -> Field:
    return Field("status", "register", "choice", NS_WORK, choices, default=default)


#: The fields of every kind, unless it defines its own field of the same name.
COMMON: Final[tuple[Field, ...]] = (
    *_registers("text", "title", "description", "notes", "type", "external_ref"),
    *_registers("text", "source_id", "source_status", "close_reason"),
    Field("status", "register", "text", NS_WORK),
    Field("priority", "register", "int", least=0, most=4, help=PRIORITIES),
    Field("progress", "register", "int", NS_WORK, least=0, most=100, help="percent"),
    Field("comments", "log", "comment", NS_COMMENT),
    *_sets("text", "labels", "assignees", "external_links", "vouched"),
    *_sets("node", "blocks", "depends_on", "discovered_from", "related", "also_child_of"),
    *_registers("instant", "due", "created_at", "updated_at", "closed_at"),
    *_registers("duration", "estimate", "actual"),
    Field("respect_assignees", "register", "bool", help="offer assigned tasks only to assignees"),
)

_TASK: Final = (
    _status(*TASK_STATUSES, default="pending"),
    *_registers("text", "acceptance_criteria", "design", "branch", "region"),
    Field("not_before", "register", "instant", help="the task is not offered before this time"),
    *_sets("text", "skills"),
    Field("retry_count", "counter", "int", NS_WORK),
    Field("max_retries", "register", "int", least=0, most=1_000),
    Field(
        "expires_after",
        "register",
        "duration",
        help="time from its creation until it expires, unless claimed",
    ),
    Field("max_duration", "register", "duration", help="an attempt that lasts longer fails"),
    Field("rung", "register", "text", help="where on a worker's ladder of models it starts"),
    Field("breakdown", "register", "bool", help="an agent breaks it down into subtasks"),
    Field("repairs", "register", "text", help="the target branch whose check this task fixes"),
    *_sets("node", "waived"),
    *_own("text", "exclusive"),
)
_DOCUMENT: Final = (
    _status("draft", "review", "final", "obsolete"),
    *_registers("text", "body", "media_type"),
    Field("content", "register", "any"),
)
_AGENT: Final = (
    _status("active", "idle", "disconnected", "failed"),
    *_registers("text", "model", "role"),
    *_sets("text", "capabilities", "skills"),
    *_own("node", "current_task", "current_project"),
    *_own("instant", "session_start", "heartbeat"),
    *_own("text", "files_open", "context_items", "blockers", of="set"),
    *_own("text", "context_loaded", "session", "process", "region"),
    *_own("int", "memory_budget", "missed_heartbeats"),
)
_DECISION: Final = (
    _status("proposed", "accepted", "rejected", "superseded", default="proposed"),
    *_registers("text", "question", "choice", "rationale", "made_by"),
    Field("alternatives", "set", "any"),
    Field("confidence", "register", "decimal", help="from 0 to 1"),
    Field("supersedes", "register", "node"),
)
_ISSUE: Final = (
    _status("open", "resolved", "wont_fix", default="open"),
    *_registers("text", "error", "file", "root_cause", "fix", "patch"),
)
_PLAN: Final = (
    _status("draft", "active", "completed", "cancelled", default="draft"),
    Field("phases", "register", "any"),
)
_PROCESS: Final = (
    Field(
        "status",
        "register",
        "choice",
        NS_SELF,
        ("starting", "running", "stopping", "stopped", "failed"),
    ),
    *_own("text", "type", "command", "environment", "process", "restart", "reason"),
    *_own("instant", "started_at", "ended_at"),
    *_own("int", "exit_code", "restarts"),
)
_ALERT: Final = (
    _status("raised", "over", default="raised"),
    *_own("text", "about", "severity", "remedy"),
)
_TRIGGER: Final = (
    _status("enabled", "disabled", default="enabled"),
    *_registers("text", "schedule", "condition", "zone"),
    Field("span", "register", "duration"),
    Field("action", "register", "any"),
    *_own("any", "program"),
)
_MESSAGE: Final = (
    _status("unread", "read", default="unread"),
    *_registers("text", "body"),
    *_sets("text", "recipients"),
)
_CUSTOMER: Final = (
    _status("lead", "active", "inactive"),
    *_registers("text", "email", "phone", "organisation"),
)
_DEAL: Final = (
    _status("lead", "qualified", "proposal", "negotiation", "won", "lost", default="lead"),
    Field("amount", "register", "decimal"),
    *_registers("text", "currency"),
    Field("probability", "register", "int", least=0, most=100, help="percent"),
    Field("customer", "register", "node"),
)
_CONTAINER: Final = (_status("active", "paused", "closed"),)
_VIEW: Final = (
    *_CONTAINER,
    *_registers("text", "where", "sort", "fields"),
    Field("below", "register", "node"),
)
_PROJECT: Final = (_status("planned", "active", "paused", "completed", "cancelled"),)
_SWARM: Final = (
    *_CONTAINER,
    *_registers("text", "region"),
    Field("capacity", "register", "int", least=0, help="like agents_max; the lower one applies"),
    Field("expires_after", "register", "duration", help="the default for its tasks"),
    Field(
        "tasks_max", "register", "int", least=0, help="the most open tasks; no more can be created"
    ),
    Field(
        "agents_max", "register", "int", least=0, help="the most tasks that can be claimed at once"
    ),
    Field(
        "alert_after",
        "register",
        "duration",
        help="raise an alert once its ready tasks have had no worker for this long",
        is_tolerant=True,
    ),
    Field("depth_max", "register", "int", least=1, help="the most levels of items below the swarm"),
    Field(
        "exclusive",
        "register",
        "choice",
        choices=("never", "auto", "always"),
        help="whether a majority vote decides who claims a task below it",
    ),
    Field(
        "when_apart",
        "register",
        "choice",
        choices=("continue", "share"),
        help="whether machines that are apart start all of its tasks, or only their own shares",
    ),
    Field(
        "share_by",
        "register",
        "choice",
        choices=("machine", "region"),
        help="whether the shares of when_apart=share follow skills and regions",
        is_tolerant=True,
    ),
)


def _with_common(fields: tuple[Field, ...]) -> tuple[Field, ...]:
    own_names = {field.name for field in fields}
    return (*(field for field in COMMON if field.name not in own_names), *fields)


def _built_in(name: str, help_: str, fields: tuple[Field, ...]) -> Kind:
    return Kind(name, 1, _with_common(fields), help=help_)


BUILT_IN_KINDS: Final[Mapping[str, Kind]] = {
    kind.name: kind
    for kind in (
        _built_in("container", "a group of items", _CONTAINER),
        _built_in("folder", "a group of related items", _CONTAINER),
        _built_in("company", "a whole organisation", _CONTAINER),
        _built_in("department", "a part of an organisation", _CONTAINER),
        _built_in("swarm", "a task queue shared by a group of agents", _SWARM),
        _built_in("project", "a body of work with a goal", _PROJECT),
        _built_in("task", "a piece of work that can be claimed", _TASK),
        _built_in("subtask", "a part of a task", _TASK),
        _built_in("document", "a text document", _DOCUMENT),
        _built_in("result", "the result of a task", _DOCUMENT),
        _built_in("artefact", "a file or other output of a task", _DOCUMENT),
        _built_in("report", "a report of findings", _DOCUMENT),
        _built_in("decision", "a recorded decision and its rationale", _DECISION),
        _built_in("issue", "an error and its solution", _ISSUE),
        _built_in("agent", "an AI agent or a person that does tasks", _AGENT),
        _built_in("process", "a program that a node supervises", _PROCESS),
        _built_in("alert", "a problem that needs attention", _ALERT),
        _built_in("plan", "rules for which files may change, by phase and agent", _PLAN),
        _built_in("trigger", "a rule that starts work automatically", _TRIGGER),
        _built_in("message", "a message to an agent or a person", _MESSAGE),
        _built_in("view", "a saved query", _VIEW),
        _built_in("customer", "a customer or lead", _CUSTOMER),
        _built_in("deal", "a sales opportunity", _DEAL),
    )
}


@frozen
class KindRegistry:
    """The built-in and user-defined kinds. `damaged` has the errors of unreadable ones."""

    kinds: Mapping[str, Kind] = attribute(default=BUILT_IN_KINDS)
    damaged: Mapping[str, str] = attribute(factory=dict)

    @classmethod
    def from_config(cls, config: Mapping[str, Value]) -> KindRegistry:
        """Add the definitions in *config* to the built-in kinds; invalid ones go in `damaged`."""
        kinds = dict(BUILT_IN_KINDS)
        damaged = {}
        for name in sorted(config):
            try:
                defined = Kind.from_value(name, config[name])
            except SchemaError as error:
                damaged[name] = str(error)
                continue
            known = kinds.get(name)
            if known is None or defined.version > known.version:
                fields = _with_common(defined.fields)
                kinds[name] = Kind(name, defined.version, fields, defined.open, defined.help)
        return cls(kinds, damaged)

    @classmethod
    def from_store(cls, store: Store) -> KindRegistry:
        """Read the registry from the root's configuration. Cost: O(cells of the root)."""
        record = store.worknodes.get(store.root)
        config: dict[str, Value] = {}
        for (ns, name, type_code), cell in (record.cells if record else {}).items():
            if ns == NS_CONFIG and type_code == REGISTER and name.startswith(KIND_PREFIX):
                assert isinstance(cell, RegisterCell)
                if cell.value is not None:
                    config[name.removeprefix(KIND_PREFIX)] = cell.value
        return cls.from_config(config) if config else _BUILT_IN_ONLY

    def get(self, name: str) -> Kind:
        """Return a kind by name. An undefined one is open, and has the common fields."""
        return self.kinds.get(name) or Kind(name, 1, COMMON)

    def canonical_name(self, name: str) -> str:
        """Return the defined kind's spelling of *name*, ignoring case; else *name* itself."""
        if name in self.kinds:
            return name
        normalized = as_choice(name)
        return next((known for known in sorted(self.kinds) if as_choice(known) == normalized), name)

    def known(self, name: str) -> Kind:
        """
        Return the kind with this name, ignoring case.

        Raises:
            UsageError: No such kind is defined.
        """
        kind = self.kinds.get(self.canonical_name(name))
        if kind is None:
            known = alternatives(name, sorted(self.kinds))
            raise UsageError(
                f"no kind of item is named {name!r:.80}", hint=f"{known}; to add one: mesh kind add"
            )
        return kind

    def statuses(self, name: str | None = None) -> tuple[str, ...]:
        """Return the statuses of this kind, or of all if None; empty if any text is allowed."""
        kinds = self.kinds.values() if name is None else (self.get(name),)
        fields = [field for kind in kinds for field in kind.fields if field.name == "status"]
        if not all(field.choices for field in fields):
            return ()
        return tuple(dict.fromkeys(choice for field in fields for choice in field.choices))


_BUILT_IN_ONLY: Final = KindRegistry()
