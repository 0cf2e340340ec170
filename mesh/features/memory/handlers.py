"""Operations that record and search decisions, errors with their fixes, and notes."""

from __future__ import annotations

import hashlib
import os
import re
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
from mesh.features.index.subtrees import Where, descendants
from mesh.features.memory.index import KINDS, knowledge_index, memory_index
from mesh.operations.args import DecideArgs, ErrorAddArgs, ErrorFindArgs, RecallArgs, RememberArgs
from mesh.operations.context import Context
from mesh.operations.local_time import LocalZone
from mesh.worknode.items.compose import Composed, create_writes, update_writes
from mesh.worknode.items.kinds import KindRegistry
from mesh.worknode.items.parsing import ParseContext
from mesh.worknode.items.resolve import resolve
from mesh.worknode.items.view import Authorship, WorknodeSummary, kind_of
from mesh.worknode.lifecycle.gates import lineage
from mesh.worknode.lookup.names import short_id
from mesh.worknode.lookup.reading import read_fields
from mesh.worknode.state.store import Store
from mesh.worknode.syntax.error_fingerprint import SAME, fingerprint_of, headline, is_specific
from mesh.worknode.syntax.fuzzy_match import searchable
from mesh.worknode.syntax.text import Json, id_text
from mesh.worknode.system.folders import folder_named, folder_writes
from mesh.worknode.system.node_profile import own_scope

#: The creation key of the memory folder under the root.
FOLDER: Final = "memory"
#: Errors to process between checkpoints.
_CHECKPOINT_ITEMS: Final = 200
_TITLE_CHARACTERS: Final = 120
#: Longer error messages are truncated, keeping the end.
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
    """A recorded decision, error or note as JSON, with the fields that its type has."""


class RecordedError(RememberedView):
    """An error, with the recorded fixes for similar ones."""

    known: list[RememberedView]


class SimilarError(RememberedView):
    """
    A recorded error found by a search; `likeness` is its similarity to the query, 0 to 1.

    `likeness` is None if the search was by regular expression.
    """

    likeness: float | None


def remembered_view(context: Context, node: WorknodeId) -> RememberedView:
    """Return the title, content, author and time of a recorded decision, error or note."""
    view = context.view(node)
    fields = {name: view["fields"].get(name) for name in _FIELDS.get(view["kind"], _NOTE)}
    return {**context.views().brief(node), **cast("_MemoryFields", fields), **view["created"]}


# -- writing ------------------------------------------------------------------------------------


async def _store_record(
    context: Context,
    under: str | None,
    kind: str,
    title: str,
    fields: dict[str, Json],
    *,
    key: bytes | None = None,
) -> WorknodeId:
    """
    Store a decision, error or note below the item *under*, or in the default folder.

    If a record with *key* exists, it is updated instead. The record is linked to the tasks that the
    caller has claimed, so that the next agent to work on them sees it.
    """
    replica = context.node.replica
    held = tasks_claimed_by(context, Caller.of(context))
    parsing = ParseContext(
        registry=KindRegistry.from_store(replica.store),
        now_ms=context.node.now().wall_ms,
        zone=LocalZone(),
        find=partial(resolve, replica),
    )
    args = {name: value for name, value in fields.items() if value not in (None, (), [])}
    args["related"] = [id_text(task) for task in held]

    def compose(parent: WorknodeId) -> tuple[WorknodeId, list[Write]]:
        nonce = None if key is not None else os.urandom(NONCE_BYTES)
        created: Composed = create_writes(
            parsing,
            author=replica.author,
            parent=parent,
            kind=kind,
            title=title,
            fields=args,
            key=key,
            nonce=nonce,
        )
        if not replica.store.exists(created.node):
            return created.node, list(created.writes)
        new = {name: value for name, value in args.items() if name != "related"}
        links = [("related", task_id) for task_id in args["related"]]
        return created.node, list(update_writes(parsing, kind, created.node, set=new, add=links))

    if under:
        node, writes = compose(resolve(replica, under))
        await context.submit(writes)
        return node
    node, writes = compose(folder_named(replica.store, FOLDER))
    try:
        await context.submit([*folder_writes(replica.store, FOLDER), *writes])
    except Denied:
        scope = own_scope(replica.store, replica.author)
        if not held and scope == replica.store.root:
            raise
        # A caller whose grant covers only one project stores the record there.
        node, writes = compose(held[0] if held else scope)
        await context.submit(writes)
    return node


def tasks_claimed_by(context: Context, caller: Caller) -> list[WorknodeId]:
    """Return the tasks that *caller* has claimed, most urgent first."""
    return [
        task
        for task, claim in context.node.tasks.claims_of(caller.author).items()
        if claim.session == caller.session and context.can_see(task)
    ]


def caller_name(context: Context) -> str:
    """Return the caller's display name."""
    caller = Caller.of(context)
    replica = context.node.replica
    known = agent_name(replica, agent_of(replica, caller.author, caller.session))
    label = sessions.label(context.session)
    name = context.node.name
    return known or (f"{label} at {name}" if label else name)


def comment_on(context: Context, node: WorknodeId, text: str) -> Append:
    """
    Build a write that adds a comment to the item *node*, with the calling agent's name.

    The name is needed because the signed log entry identifies only the machine.
    """
    author = [("author", caller_name(context))] if context.session else []
    return Append(node, NS_COMMENT, "comments", (TAG_PAIRS, *author, ("text", text)))


def title_from(text: str) -> str:
    """Return the first non-blank line of *text*. Raises UsageError if there is none."""
    line = next((line.strip() for line in text.splitlines() if line.strip()), "")
    if not line:
        raise UsageError("the note to record is empty", hint="pass the text to record")
    return line if len(line) <= _TITLE_CHARACTERS else line[: _TITLE_CHARACTERS - 1] + "…"


async def decide(context: Context, args: DecideArgs) -> RememberedView:
    """Record a decision and, if it replaces an earlier one, mark that one as superseded."""
    replica = context.node.replica
    old = resolve(replica, args["supersedes"]) if args["supersedes"] else None
    fields = {
        "question": args["question"],
        "choice": args["choice"],
        "rationale": args["why"],
        "alternatives": list(args["rejected"]),
        "confidence": args["confidence"],
        "made_by": caller_name(context),
        "supersedes": None if old is None else id_text(old),
        "status": "accepted",
    }
    node = await _store_record(
        context, args["under"], "decision", title_from(args["question"]), fields
    )
    if old is not None:
        superseded = SetRegister(old, NS_WORK, "status", "superseded")
        await context.submit([superseded])
    await _warn_of_earlier_decisions(context, node, args["question"])
    return remembered_view(context, node)


async def _warn_of_earlier_decisions(context: Context, new: WorknodeId, question: str) -> None:
    """Warn of each accepted decision on the same question that applies where *new* does."""

    def words(text: object) -> list[str]:
        return re.findall(r"\w[\w+#]*", searchable(str(text or "")))

    node = context.node
    asked = words(question)
    accepted = Where("kind = 'decision' AND choice = 'accepted'")
    for _, old in await descendants(node, node.replica.store.root, accepted):
        store = node.replica.store
        fields = read_fields(node.replica, old)
        if (
            old != new
            and words(fields.register(NS_PLAIN, "question")) == asked
            and fields.register(NS_WORK, "status") == "accepted"
            and _share_scope(store, old, new)
            and context.can_see(old)
        ):
            short = short_id(node.replica, old)
            choice = fields.register(NS_PLAIN, "choice")
            context.warn(
                f"decision {short} has already answered this with {choice!r:.80}, and both now "
                f"stand; to retire it: mesh update {short} --status superseded (next time: mesh "
                f"decide --supersedes {short})"
            )


def _share_scope(store: Store, first: WorknodeId, second: WorknodeId) -> bool:
    """Return whether two records apply to a common task; those of two projects do not."""
    one = lineage(store, first)[1:]
    other = lineage(store, second)[1:]
    in_folder = "folder" in {kind_of(store, one[0]), kind_of(store, other[0])}
    return in_folder or one[0] in other or other[0] in one


async def remember(context: Context, args: RememberArgs) -> RememberedView:
    text = args["text"]
    fields = {"body": text if len(text) > _TITLE_CHARACTERS or "\n" in text.strip() else None}
    node = await _store_record(context, args["under"], "document", title_from(text), fields)
    return remembered_view(context, node)


def _message(text: str | None) -> str:
    if text is None:
        raise UsageError(
            "the error message is missing",
            hint="pass it as an argument, or use --file PATH (- for standard input)",
        )
    return text


async def error_add(context: Context, args: ErrorAddArgs) -> RecordedError:
    """
    Record an error, with its fix if known.

    The same error has the same key on every machine, so concurrent reports merge.
    """
    text = _message(args["text"])
    words = fingerprint_of(text)
    fingerprint = " ".join(sorted(words)) if is_specific(words) else text.strip()
    fields = {
        "error": text[-_ERROR_CHARACTERS_MAX:],
        "fix": args["fix"],
        "root_cause": args["cause"],
        "file": args["where"],
        "status": "resolved" if args["fix"] else None,
    }
    key = b"error:" + hashlib.blake2b(fingerprint.encode(), digest_size=16).digest()
    node = await _store_record(
        context, args["under"], "issue", title_from(headline(text)), fields, key=key
    )
    # A caller that supplied a fix does not need it repeated.
    known = await known_fixes(context, text, but=node if args["fix"] else b"")
    return {**remembered_view(context, node), "known": known}


# -- asking -------------------------------------------------------------------------------------


async def recall(context: Context, args: RecallArgs) -> list[RememberedView]:
    """Search recorded decisions, errors and notes; without search terms, return the newest."""
    memory = await memory_index(context.node)
    kinds = KINDS if args["kind"] is None else {_KINDS[args["kind"]]}
    if args["text"]:
        matches = memory.search(args["text"], kinds, args["limit"], context.can_see)
    else:
        matches = memory.latest(kinds, args["limit"], context.can_see)
    await context.node.settled()
    return [remembered_view(context, node) for node in matches]


#: Item kinds by their user-facing names.
_KINDS: Final = {"decision": "decision", "error": "issue", "note": "document"}


async def error_find(context: Context, args: ErrorFindArgs) -> list[SimilarError]:
    """Find recorded errors that resemble a message (best first) or match a regular expression."""
    if args["matching"] is not None:
        return await _matching(context, args["matching"], args["limit"])
    text = _message(args["text"])
    memory = await memory_index(context.node)
    await context.node.settled()
    matches = memory.similar_errors(context.node.replica, text, args["limit"], context.can_see)
    return [
        {**remembered_view(context, node), "likeness": round(score, 2)} for score, node in matches
    ]


async def _matching(context: Context, pattern: str, limit: int) -> list[SimilarError]:
    """
    Return the recorded errors that match the regular expression *pattern*, newest first.

    Matching uses RE2, so it takes linear time for any pattern.
    """
    try:
        re2 = import_module("re2")
    except ImportError:
        raise Precondition(
            "regular expression search needs the package google-re2",
            hint=(
                "run `pipx inject worknode-mesh google-re2`, then `mesh down` and `mesh up`; or "
                "search for plain text"
            ),
        ) from None
    options = re2.Options()
    options.case_sensitive = False
    options.log_errors = False
    try:
        regex = re2.compile(pattern, options)
    except re2.error as error:
        raise UsageError(
            f"{pattern!r:.80} is not a valid pattern: {error}", hint="use RE2 syntax"
        ) from None
    memory = await memory_index(context.node)
    await context.node.settled()
    matches: list[SimilarError] = []
    for number, node in enumerate(memory.latest(["issue"], sys.maxsize, context.can_see), 1):
        message = read_fields(context.node.replica, node).register(NS_PLAIN, "error")
        if isinstance(message, str) and regex.search(message):
            matches.append({**remembered_view(context, node), "likeness": None})
            if len(matches) == limit:
                break
        if number % _CHECKPOINT_ITEMS == 0:
            await trio.lowlevel.checkpoint()
    return matches


async def known_fixes(context: Context, text: str, *, but: bytes = b"") -> list[RememberedView]:
    """Return the recorded errors that match the error message *text* and have a fix."""
    memory = await knowledge_index(context.node)
    matches = memory.similar_errors(context.node.replica, text, 3, context.can_see)
    views = [
        remembered_view(context, node) for score, node in matches if score >= SAME and node != but
    ]
    return [view for view in views if view["fix"]]
