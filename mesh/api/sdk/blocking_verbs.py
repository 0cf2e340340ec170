"""
Operations of the table as methods that block.

Made of `verbs.py` by `python -m tools.blocking_sdk`: change it there.
"""

from __future__ import annotations

import json
from abc import abstractmethod
from collections.abc import Iterable, Mapping
from datetime import date
from pathlib import Path
from typing import Any, TypeAlias

from mesh.api.sdk.documents import Named, Worknode, as_json, assigned, joined, name_of, pairs

# `list` is a method below.
Worknodes: TypeAlias = list[Worknode]
Documents: TypeAlias = list[dict[str, Any]]
Fields: TypeAlias = Mapping[str, Any]


class BlockingVerbs:
    """What can be asked of a mesh. Errors are those of `mesh.core.errors`."""

    @abstractmethod
    def ask(self, operation: str, /, **arguments: Any) -> Any:
        """
        Do any operation of docs/reference/cli.md, and return its data.

        *operation* is called as its command, with `_` between two words; the arguments as its
        options and places. None is the same as left out.
        """

    # -- Worknodes ------------------------------------------------------------------------------

    def create(
        self,
        title: str,
        *,
        kind: str = "task",
        under: Named | None = None,
        priority: int | str | None = None,
        due: str | date | None = None,
        set: Fields | None = None,  # noqa: A002 - called so everywhere
        after: Iterable[Named] = (),
        key: str | None = None,
    ) -> Worknode:
        """Make a Worknode. One with the same *key* and parent is found, and left as it is."""
        found = self.ask(
            "create",
            title=title,
            kind=kind,
            under=name_of(under),
            priority=None if priority is None else str(priority),
            due=as_json(due),
            set=pairs(set),
            after=[name_of(other) for other in after],
            key=key,
        )
        return Worknode(found)

    def show(self, node: Named) -> Worknode:
        """A Worknode as it is now; of a task also who holds it, and what it waits for."""
        return Worknode(self.ask("show", node=name_of(node)))

    def list(
        self,
        *,
        under: Named | None = None,
        kind: str | None = None,
        status: str | None = None,
        text: str | None = None,
        archived: bool = False,
        past: Named | None = None,
        limit: int | None = None,
    ) -> Worknodes:
        """Worknodes in the order of the tree; after the last of an answer go on with *past*."""
        found = self.ask(
            "list",
            under=name_of(under),
            kind=kind,
            status=status,
            text=text,
            archived=archived,
            past=name_of(past),
            limit=limit,
        )
        return [Worknode(one) for one in found]

    def update(
        self,
        node: Named,
        *,
        set: Fields | None = None,  # noqa: A002 - as above
        add: Fields | None = None,
        remove: Fields | None = None,
        local: bool = False,
        expect: Fields | None = None,
    ) -> Worknode:
        """
        Set fields (None unsets one), add to and remove from sets, where a list is several members.

        With *local* it is coalesced with later ones before it spreads. With *expect* it is done
        only if the field holds that, else Conflict is raised: of one about which voters decide.
        """
        found = self.ask(
            "update",
            node=name_of(node),
            set=pairs(set),
            add=pairs(add, is_each=True),
            remove=pairs(remove, is_each=True),
            local=local,
            expect=pairs(expect),
        )
        return Worknode(found)

    def move(self, node: Named, *, under: Named) -> Worknode:
        """Put a Worknode, and all below it, under another."""
        return Worknode(self.ask("move", node=name_of(node), under=name_of(under)))

    def archive(self, node: Named) -> Worknode:
        """Take a Worknode out of the tree; it is kept."""
        return Worknode(self.ask("archive", node=name_of(node)))

    def history(self, node: Named, *, limit: int | None = None) -> Documents:
        """Everything that was written to a Worknode, the last entries."""
        found: Documents = self.ask("history", node=name_of(node), limit=limit)
        return found

    # -- work -----------------------------------------------------------------------------------

    def ready(
        self,
        *,
        under: Named | None = None,
        skills: Iterable[str] | None = None,
        limit: int | None = None,
    ) -> Worknodes:
        """What can be started now, the most urgent first."""
        found = self.ask("ready", under=name_of(under), skills=joined(skills), limit=limit)
        return [Worknode(one) for one in found]

    def progress(self, node: Named, percent: int, note: str | None = None) -> Worknode:
        """Say how far a task is. Raises Conflict if the claim on it is over."""
        return Worknode(self.ask("progress", node=name_of(node), percent=percent, note=note))

    def done(self, node: Named, *, result: str | None = None) -> Worknode:
        """Finish a task; a free one is claimed and finished in one."""
        return Worknode(self.ask("done", node=name_of(node), result=result))

    def fail(self, node: Named, *, reason: str | None = None) -> Worknode:
        """Say that a task could not be done; `known` has what solved such an error before."""
        return Worknode(self.ask("fail", node=name_of(node), reason=reason))

    def release(
        self, node: Named, *, later: str | None = None, note: str | None = None
    ) -> Worknode:
        """Give a task back; it is offered again at once, or *later*: `5m`, `2h`."""
        return Worknode(self.ask("release", node=name_of(node), later=later, note=note))

    def ask_question(self, node: Named, text: str) -> Worknode:
        """Park a task until a person answers. This releases the claim and uses no attempt."""
        return Worknode(self.ask("ask", node=name_of(node), text=text))

    def answer(self, node: Named, text: str) -> Worknode:
        """Answer the question on a task and make it ready; `show` has both under `questions`."""
        return Worknode(self.ask("answer", node=name_of(node), text=text))

    def agents(self) -> Documents:
        """Who works on what."""
        found: Documents = self.ask("agents")
        return found

    def backlog(
        self, *, under: Named | None = None, skills: Iterable[str] | None = None
    ) -> dict[str, int]:
        """How much there is to do: `ready, claimed, later, waiting, stuck`."""
        found: dict[str, int] = self.ask("backlog", under=name_of(under), skills=joined(skills))
        return found

    # -- files ----------------------------------------------------------------------------------

    def attach(
        self,
        node: Named,
        files: Iterable[str | Path] | str | Path,
        *,
        name: str | None = None,
        role: str | None = None,
        pin: bool = False,
    ) -> Documents:
        """Attach one or more local files to a task."""
        paths = [files] if isinstance(files, str | Path) else files
        absolute = [_absolute(path) for path in paths]
        found: Documents = self.ask(
            "attach", node=name_of(node), files=absolute, name=name, role=role, pin=pin
        )
        return found

    def file_list(self, node: Named, *, role: str | None = None) -> Documents:
        """List the files of a task, oldest first."""
        found: Documents = self.ask("file_list", node=name_of(node), role=role)
        return found

    def file_get(
        self, file: str, to: str | Path, *, force: bool = False, wait: float | None = None
    ) -> Path:
        """Save the file with this id or hash, fetching it if necessary, and return its path."""
        saved = self.ask("file_get", file=file, to=_absolute(to), force=force, wait=wait)
        return Path(saved["path"])

    def artifacts(self, node: Named, *, save: str | Path | None = None) -> Documents:
        """List what a task and its dependencies produced, and optionally save their files."""
        folder = None if save is None else _absolute(save)
        found: Documents = self.ask("artifacts", node=name_of(node), save=folder)
        return found


def _absolute(path: str | Path) -> str:
    return str(Path(path).absolute())


class BlockingOtherWords(BlockingVerbs):
    """Second names for the same, as programs have them that were written for other libraries."""

    def create_agent(
        self,
        name: str,
        *,
        capabilities: Iterable[str] = (),
        role: str | None = None,
        model: str | None = None,
    ) -> Worknode:
        """Say what the agent with the session *name* is; `connect(session=name)` works as it."""
        found = self.ask(
            "agent_register", session=name, capabilities=[*capabilities], role=role, model=model
        )
        return Worknode(found)

    def query_tasks(
        self,
        *,
        assigned_to: Named | None = None,
        status: str | None = None,
        under: Named | None = None,
    ) -> Worknodes:
        """Tasks of this status that somebody holds or is assigned to."""
        found = self.list(kind="task", status=status, under=under)
        if assigned_to is None:
            return found
        return assigned(found, self.agents(), assigned_to)

    def create_document(
        self, title: str, content: str = "", *, under: Named | None = None
    ) -> Worknode:
        """Keep a text where others find it."""
        return self.create(title, kind="document", under=under, set={"body": content})

    def add_child(self, parent: Named, child: Named) -> Worknode:
        """Put *child* under *parent*."""
        return self.move(child, under=parent)

    def set_status(self, node: Named, status: str) -> Worknode:
        """Say by hand what has become of something: `completed`, `blocked`, `pending`."""
        return self.update(node, set={"status": status})

    def emit_event(
        self, event_type: str, data: Any = None, *, about: Named | None = None
    ) -> Worknode:
        """Tell everybody who follows that something has happened; *data* is any JSON."""
        found = self.ask("emit", type=event_type, data=json.dumps(data), about=name_of(about))
        return Worknode(found)
