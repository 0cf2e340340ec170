"""Operations on what is remembered: decisions, errors with what mended them, and notes."""

from __future__ import annotations

import hashlib
import os
import sys
from functools import partial
from importlib import import_module
from typing import Final, TypedDict, cast

import trio

from capability.ids import NONCE_BYTES, WorknodeId
from capability.ops import NS_COMMENT, NS_PLAIN, NS_WORK
from capability.values import TAG_PAIRS
from mesh.core import sessions
from mesh.core.errors import Denied, Precondition, UsageError
from mesh.core.writes import Append, SetRegister, Write
from mesh.features.agents.claim_views import Caller
from mesh.features.agents.registry import agent_name, agent_of
from mesh.features.memory.index import KINDS, recollection
from mesh.operations.args import DecideArgs, ErrorAddArgs, ErrorFindArgs, RecallArgs, RememberArgs
from mesh.operations.context import Context
from mesh.operations.local_time import LocalZone
from mesh.worknode.compose import Composed, create_writes, update_writes
from mesh.worknode.error_fingerprint import SAME, headline, is_telling, words_of
from mesh.worknode.folders import folder_named, folder_writes
from mesh.worknode.kinds import KindRegistry
from mesh.worknode.parsing import Door
from mesh.worknode.reading import look
from mesh.worknode.resolve import resolve
from mesh.worknode.text import Json, id_text
from mesh.worknode.view import Authorship, WorknodeSummary

#: The birth key of the folder of what is remembered, below the root.
FOLDER: Final = "memory"
#: After so many errors others get their turn.
_TURN: Final = 200
_TITLE_CHARACTERS: Final = 120
#: Of a longer message its end is kept.
_ERROR_CHARACTERS_MAX: Final = 8_000
_DECISION: Final = ("question", "choice", "rationale", "made_by")
_ERROR: Final = ("error", "fix", "root_cause", "file")
_NOTE: Final = ("body",)
_FIELDS: Final = {"decision": _DECISION, "issue": _ERROR}


# -- views --------------------------------------------------------------------------------------


class _MemoryFields(TypedDict, total=False):
    question: str | None
    choice: str | None
    rationale: str | None
    made_by: str | None
    error: str | None
    fix: str | None
    root_cause: str | None
    file: str | None
    body: str | None


class RememberedView(WorknodeSummary, Authorship, _MemoryFields):
    """A decision, error or note, with the fields of its kind."""


class RecordedError(RememberedView):
    """An error, with the recorded fixes for similar ones."""

    known: list[RememberedView]


class SimilarError(RememberedView):
    """A search result; `likeness` is from 0 to 1, or None for a pattern match."""

    likeness: float | None


def remembered_view(context: Context, node: WorknodeId) -> RememberedView:
    """What it is called, what it says, and who said it when."""
    view = context.view(node)
    fields = {name: view["fields"].get(name) for name in _FIELDS.get(view["kind"], _NOTE)}
    return {**context.views().brief(node), **cast("_MemoryFields", fields), **view["created"]}


# -- writing ------------------------------------------------------------------------------------


async def _keep(
    context: Context,
    under: str | None,
    kind: str,
    title: str,
    fields: dict[str, Json],
    *,
    key: bytes | None = None,
) -> WorknodeId:
    """
    Write it down below `under`, or in the mesh's folder; with *key* what is there is amended.

    It is related to the tasks that the caller holds, so that whoever goes on with them is told.
    """
    replica = context.node.replica
    held = held_by(context, Caller.of(context))
    door = Door(
        registry=KindRegistry.from_store(replica.store),
        now_ms=context.node.now().wall_ms,
        zone=LocalZone(),
        find=partial(resolve, replica),
    )
    said = {name: value for name, value in fields.items() if value not in (None, (), [])}
    said["related"] = [id_text(task) for task in held]

    def composed(parent: WorknodeId) -> tuple[WorknodeId, list[Write]]:
        nonce = None if key is not None else os.urandom(NONCE_BYTES)
        made: Composed = create_writes(
            door,
            author=replica.author,
            parent=parent,
            kind=kind,
            title=title,
            fields=said,
            key=key,
            nonce=nonce,
        )
        if not replica.store.exists(made.node):
            return made.node, list(made.writes)
        new = {name: value for name, value in said.items() if name != "related"}
        more = [("related", one) for one in said["related"]]
        return made.node, list(update_writes(door, kind, made.node, set=new, add=more))

    if under:
        node, writes = composed(resolve(replica, under))
        await context.submit(writes)
        return node
    node, writes = composed(folder_named(replica.store, FOLDER))
    try:
        await context.submit([*folder_writes(replica.store, FOLDER), *writes])
    except Denied:
        if not held:
            raise
        # Whoever may work below one project only says it there.
        node, writes = composed(held[0])
        await context.submit(writes)
    return node


def held_by(context: Context, caller: Caller) -> list[WorknodeId]:
    """Tasks that *caller* holds, the most urgent first."""
    replica = context.node.replica
    found = []
    for task in context.node.tasks.claimed():
        holder = replica.store.course(task).holder
        if holder is not None and caller.has_made(replica, holder) and context.can_see(task):
            found.append(task)
    return found


def who_says(context: Context) -> str:
    """The caller as others see it called."""
    caller, replica = Caller.of(context), context.node.replica
    known = agent_name(replica, agent_of(replica, caller.author, caller.session))
    label, name = sessions.label(context.session), context.node.name
    return known or (f"{label} at {name}" if label else name)


def comment_on(context: Context, node: WorknodeId, text: str) -> Append:
    """The caller's words on *node*, with his name: the log shows at once only his machine's."""
    who = [("author", who_says(context))] if context.session else []
    return Append(node, NS_COMMENT, "comments", (TAG_PAIRS, *who, ("text", text)))


def title_from(text: str) -> str:
    """Its first line, on which something stands. Raises UsageError if there is none."""
    line = next((line.strip() for line in text.splitlines() if line.strip()), "")
    if not line:
        raise UsageError("the text is empty", hint="say what is to be remembered")
    return line if len(line) <= _TITLE_CHARACTERS else line[: _TITLE_CHARACTERS - 1] + "…"


async def decide(context: Context, args: DecideArgs) -> RememberedView:
    """Record a decision; one that it supersedes is marked so."""
    replica = context.node.replica
    old = resolve(replica, args["supersedes"]) if args["supersedes"] else None
    fields = {
        "question": args["question"],
        "choice": args["choice"],
        "rationale": args["why"],
        "alternatives": list(args["rejected"]),
        "confidence": args["confidence"],
        "made_by": who_says(context),
        "supersedes": None if old is None else id_text(old),
        "status": "accepted",
    }
    node = await _keep(context, args["under"], "decision", title_from(args["question"]), fields)
    if old is not None:
        word = SetRegister(old, NS_WORK, "status", "superseded")
        await context.submit([word])
    return remembered_view(context, node)


async def remember(context: Context, args: RememberArgs) -> RememberedView:
    text = args["text"]
    fields = {"body": text if len(text) > _TITLE_CHARACTERS or "\n" in text.strip() else None}
    node = await _keep(context, args["under"], "document", title_from(text), fields)
    return remembered_view(context, node)


def _message(text: str | None) -> str:
    if text is None:
        raise UsageError("no message was given", hint="as an argument, or by --file PATH or -")
    return text


async def error_add(context: Context, args: ErrorAddArgs) -> RecordedError:
    """
    Record an error, with what mended it if that is known.

    The same error has the same key on every machine, so what two of them say of it meets.
    """
    text = _message(args["text"])
    words = words_of(text)
    marks = " ".join(sorted(words)) if is_telling(words) else text.strip()
    fields = {
        "error": text[-_ERROR_CHARACTERS_MAX:],
        "fix": args["fix"],
        "root_cause": args["cause"],
        "file": args["where"],
        "status": "resolved" if args["fix"] else None,
    }
    key = b"error:" + hashlib.blake2b(marks.encode(), digest_size=16).digest()
    node = await _keep(context, args["under"], "issue", title_from(headline(text)), fields, key=key)
    # Whoever has brought a fix knows it.
    known = await known_fixes(context, text, but=node if args["fix"] else b"")
    return {**remembered_view(context, node), "known": known}


# -- asking -------------------------------------------------------------------------------------


async def recall(context: Context, args: RecallArgs) -> list[RememberedView]:
    """What has most of the words; without any the newest."""
    memory = await recollection(context.node)
    kinds = KINDS if args["kind"] is None else {_KINDS[args["kind"]]}
    if args["text"]:
        found = memory.search(args["text"], kinds, args["limit"], context.can_see)
    else:
        found = memory.latest(kinds, args["limit"], context.can_see)
    await context.node.settled()
    return [remembered_view(context, node) for node in found]


#: What people call the kinds.
_KINDS: Final = {"decision": "decision", "error": "issue", "note": "document"}


async def error_find(context: Context, args: ErrorFindArgs) -> list[SimilarError]:
    """Errors like that one, the most alike first."""
    if args["matching"] is not None:
        return await _matching(context, args["matching"], args["limit"])
    text = _message(args["text"])
    memory = await recollection(context.node)
    await context.node.settled()
    found = memory.alike(context.node.replica, text, args["limit"], context.can_see)
    return [{**remembered_view(context, node), "likeness": round(much, 2)} for much, node in found]


async def _matching(context: Context, pattern: str, limit: int) -> list[SimilarError]:
    """Errors that *pattern* fits, the newest first. Cost: O(their text), whatever the pattern."""
    try:
        re2 = import_module("re2")
    except ImportError:
        raise Precondition(
            "patterns need the package google-re2",
            hint="pipx inject worknode-mesh google-re2, then mesh down and mesh up; or give TEXT",
        ) from None
    options = re2.Options()
    options.case_sensitive, options.log_errors = False, False
    try:
        fitting = re2.compile(pattern, options)
    except re2.error as error:
        raise UsageError(
            f"{pattern!r:.80} is no pattern: {error}", hint="see RE2's syntax"
        ) from None
    memory = await recollection(context.node)
    await context.node.settled()
    found: list[SimilarError] = []
    for number, node in enumerate(memory.latest(["issue"], sys.maxsize, context.can_see), 1):
        message = look(context.node.replica, node).register(NS_PLAIN, "error")
        if isinstance(message, str) and fitting.search(message):
            found.append({**remembered_view(context, node), "likeness": None})
            if len(found) == limit:
                break
        if number % _TURN == 0:
            await trio.lowlevel.checkpoint()
    return found


async def known_fixes(context: Context, text: str, *, but: bytes = b"") -> list[RememberedView]:
    """What has mended the same error before, from whichever machine it was said."""
    memory = await recollection(context.node)
    found = memory.alike(context.node.replica, text, 3, context.can_see)
    views = [remembered_view(context, node) for much, node in found if much >= SAME and node != but]
    return [view for view in views if view["fix"]]
