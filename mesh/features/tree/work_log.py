"""
The work log of a task: what its agents reported, why work came back, and what people said.

It is derived on read. Each fact is listed once, in order and with its author.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Container, Iterator
from itertools import accumulate
from typing import Final, Literal, NamedTuple, NotRequired, TypedDict

from capability.ids import NodeKey, WorknodeId
from capability.ops import NS_COMMENT, NS_PLAIN, NS_WORK, OP_RESULT
from crdt.hlc import milliseconds
from mesh.features.agents.attempt_notes import CHECK, SUMMARY, cut, notes_of
from mesh.features.agents.claim_views import holder_name, result_summary
from mesh.features.agents.questions import answered_keys, question_key
from mesh.features.agents.usage import Run, runs_of
from mesh.features.memory.messages import CORRECTION, inherited_messages, message_view, messages_to
from mesh.features.policy.edits import is_persons_name
from mesh.operations.context import Context
from mesh.worknode.lifecycle.review_claims import RETURNS
from mesh.worknode.lookup.reading import log, read_fields
from mesh.worknode.state.task_state import is_ok
from mesh.worknode.syntax.text import Json, iso, to_json
from mesh.worknode.syntax.text_versions import MARKS

#: Of one entry, which holds all the findings of a review, and of all agents' entries. Guesses.
ENTRY_CHARACTERS_MAX: Final = 8_000
LOG_CHARACTERS_MAX: Final = 64_000
ENTRIES_MAX: Final = 100
#: People's entries are never cut. This holds the 500 corrections that count, at their longest.
SAID_CHARACTERS_MAX: Final = 500 * 64 * 1024
#: An agent is named by its program and its process or session, and a person by a user name alone.
_AGENT: Final = re.compile(r"\S+ \S+ at ")
#: Enough of a question to tell it from the others. A guess.
_QUOTE_CHARACTERS_MAX: Final = 300
_REJECTION: Final = re.compile(r"Rejected by ([^\n]{1,300}):\n")

Kind = Literal[
    "summary", "check", "report", "failure", "rejection", "return",
    "question", "answer", "comment", "message",
]  # fmt: skip


class LogEntry(TypedDict):
    """
    One fact of a work log.

    Attributes:
        kind: A run ends with a `summary`, a `failure`, a `question` or another `report`. Its worker
            may `check` it, a review or lander may end in a `rejection`, and a `return` uses no
            attempt. `answer`, `comment` and `message` are said at any time.
        runs: The runs that it is about, by the numbers that people see. There are several if the
            same happened to each; the entry then has the place of the last.
        is_agent: A program wrote it, as far as names tell.
        is_inherited: Present if it is a message to a task above this one.
    """

    kind: Kind
    runs: list[int]
    by: str
    is_agent: bool
    at: str
    text: str
    is_inherited: NotRequired[bool]


class _Fact(NamedTuple):
    hlc: int
    kind: Kind
    by: str
    is_agent: bool
    text: str
    run: int | None = None
    is_inherited: bool = False


async def work_log(
    context: Context,
    task: WorknodeId,
    trusts: Callable[[NodeKey], bool] = lambda _: True,
    doubted: Container[int] = (),
) -> list[LogEntry]:
    """
    Return a task's work log, oldest first. Over its limits, agents' older text is dropped first.

    Messages and attempts' notes are left out unless the caller *trusts* their node. The trust rule
    judges all other text before the task is claimed, and has *doubted* what was written at these
    times and has arrived since.
    """
    messages = await messages_to(context, task)
    runs = runs_of(context.node.replica, task)
    endings = list(_endings(context, task, runs))
    comments = _comments(context, task, runs, {fact.text for fact in endings})
    facts = [*endings, *(fact for fact in comments if fact.hlc not in doubted)]
    facts = _with_notes(context, task, runs, facts, trusts)
    facts += _messages(context, messages, trusts)
    inherited = _messages(context, sorted(inherited_messages(context.node.replica, task)), trusts)
    facts += (fact._replace(is_agent=False, is_inherited=True) for fact in inherited)
    return _limited(_merged(sorted(map(_attributed, facts), key=lambda fact: fact.hlc)))


def _endings(context: Context, task: WorknodeId, runs: list[Run]) -> Iterator[_Fact]:
    """Yield why each run failed, or why its delivery came back."""
    replica = context.node.replica
    returns = {
        stored["attempt"]: (hlc, signer, stored)
        for hlc, signer, value in log(replica, task, NS_WORK, RETURNS)
        if isinstance(stored := to_json(value), dict) and type(stored.get("attempt")) is int
    }
    for number, run in enumerate(runs, 1):
        end = run.result or run.end
        if end is not None and end.code == OP_RESULT and not is_ok(end):
            signer = replica.author_of(end.at)
            text = result_summary(replica, end) or ""
            if end is run.result:
                yield _Fact(end.hlc, "rejection", _machine(context, signer), True, text, number)
            elif (signer, end.attempt) == (replica.author_of(run.claim.at), run.claim.attempt):
                yield _Fact(end.hlc, "failure", holder_name(context, run.claim), True, text, number)
        elif run.is_delivered and run.claim.attempt in returns:
            hlc, signer, stored = returns[run.claim.attempt]
            by = _machine(context, signer)
            text = str(stored.get("reason"))
            # People's feedback on a pull request comes back in the same way.
            yield _Fact(hlc, "return", by, stored.get("cause") != "review", text, number)


def _comments(
    context: Context, task: WorknodeId, runs: list[Run], known: set[str]
) -> Iterator[_Fact]:
    """Yield the questions, answers and comments, except copies of the *known* texts."""
    numbers = {run.claim.attempt: number for number, run in enumerate(runs, 1)}
    # What counts as a person's correction must never be shortened like an agent's text.
    marks = {
        it[:2]: bool(to_json(it[2])) for it in log(context.node.replica, task, NS_COMMENT, MARKS)
    }
    questions: dict[str, str] = {}
    since_answer: list[str] = []
    for hlc, signer, value in log(context.node.replica, task, NS_COMMENT, "comments"):
        comment = to_json(value)
        if not isinstance(comment, dict) or not comment.get("text"):
            continue
        by = str(comment.get("author") or _machine(context, signer))
        text = str(comment["text"])
        is_agent = bool(_AGENT.match(by)) and not marks.get((hlc, signer), is_persons_name(by))
        if comment.get("type") == "question":
            run = numbers.get(attempt) if type(attempt := comment.get("attempt")) is int else None
            key = question_key(hlc, signer)
            questions[key] = text.removeprefix("Question: ")
            since_answer.append(key)
            yield _Fact(hlc, "question", by, is_agent, questions[key], run)
        elif comment.get("type") == "answer":
            subject = _subject(answered_keys(comment), since_answer, questions)
            since_answer = []
            yield _Fact(hlc, "answer", by, is_agent, subject + text.removeprefix("Answer: "))
        elif text not in known:
            # A run has one ending, but each side of a partition may have rejected it.
            delivered = (n for n, it in enumerate(runs, 1) if it.result and it.claim.hlc < hlc)
            is_verdict = "author" not in comment and _REJECTION.match(text)
            run = max(delivered, default=None) if is_verdict else None
            yield _Fact(hlc, "rejection" if run else "comment", by, is_agent, text, run)


def _subject(named: list[Json] | None, above: list[str], questions: dict[str, str]) -> str:
    """Quote the questions that an answer has *named*, unless they are those right *above* it."""
    if named is None or named == above:
        return ""
    texts = (" ".join(text.split()) for key, text in questions.items() if key in named)
    quotes = " and ".join(f'"{text[:_QUOTE_CHARACTERS_MAX]}"' for text in texts)
    return f"(This answers only {quotes or 'an earlier question'}.) "


def _with_notes(
    context: Context,
    task: WorknodeId,
    runs: list[Run],
    facts: list[_Fact],
    trusts: Callable[[NodeKey], bool],
) -> list[_Fact]:
    """Add the attempts' notes. A whole message replaces the reason or question that it opens."""
    replica = context.node.replica
    facts = list(facts)
    numbers = {(replica.author_of(r.claim.at), r.claim.attempt): n for n, r in enumerate(runs, 1)}
    for note in notes_of(replica, task):
        number = numbers.get((note.signer, note.attempt))
        if number is None or not trusts(note.signer):
            continue
        by = holder_name(context, runs[number - 1].claim)
        kind: Kind = (
            "summary" if note.kind == SUMMARY else "check" if note.kind == CHECK else "report"
        )
        for index, fact in enumerate(facts) if kind == "report" else ():
            lines = fact.text.splitlines()
            is_own = fact.run == number and fact.kind in {"failure", "question"}
            if is_own and lines and note.text.startswith(lines[0]):
                added = (line for line in lines if line not in note.text)
                facts[index] = fact._replace(text="\n".join((note.text, *added)))
                break
        else:
            # It shares its entry, and so its time, with the failure that follows it.
            facts.append(_Fact(note.hlc - 1, kind, by, True, note.text, number))
    return facts


def _messages(
    context: Context, messages: list[WorknodeId], trusts: Callable[[NodeKey], bool]
) -> Iterator[_Fact]:
    replica = context.node.replica
    for message in messages:
        cell = replica.store.register(message, NS_PLAIN, "body")
        if cell is not None and trusts(replica.author_of(cell.dot)):
            view = message_view(context, message)
            by = str(view["from"])
            mark = to_json(read_fields(replica, message).register(NS_PLAIN, CORRECTION))
            is_person = mark.get("is_person") if isinstance(mark, dict) else is_persons_name(by)
            yield _Fact(
                cell.hlc, "message", by, bool(_AGENT.match(by)) and not is_person, str(view["text"])
            )


def _attributed(fact: _Fact) -> _Fact:
    """Give a rejection the author that its text names."""
    match = _REJECTION.match(fact.text) if fact.kind == "rejection" else None
    if match is None:
        return fact
    return fact._replace(
        by=match[1], is_agent=not is_persons_name(match[1]), text=fact.text[match.end() :]
    )


def _merged(facts: list[_Fact]) -> list[LogEntry]:
    """List what happened to several runs alike only once. An answer needs its own question."""
    entries: dict[object, LogEntry] = {}
    for index, fact in enumerate(facts):
        key = index if fact.kind in {"question", "answer"} else (fact.kind, fact.text)
        earlier = entries.pop(key, None)
        is_agent = fact.is_agent and (not earlier or earlier["is_agent"])
        text = fact.text.strip()
        entries[key] = {
            "kind": fact.kind,
            "runs": sorted({*(earlier["runs"] if earlier else ()), *filter(None, [fact.run])}),
            "by": fact.by,
            "is_agent": is_agent,
            "at": iso(milliseconds(fact.hlc)),
            "text": cut(text, ENTRY_CHARACTERS_MAX) if is_agent else text,
        }
        if fact.is_inherited:
            entries[key]["is_inherited"] = True
    return list(entries.values())


def _limited(entries: list[LogEntry]) -> list[LogEntry]:
    """Keep people's text and, of agents', the last entry, the first summary and the latest."""
    first = next((n for n, entry in enumerate(entries) if entry["kind"] == "summary"), None)
    last = len(entries) - 1
    ranks = sorted(range(len(entries)), key=lambda n: (n != last, n != first, -n))

    def fitting(indexes: list[int], room: int) -> list[int]:
        sizes = accumulate(len(entries[index]["text"]) for index in indexes)
        return [index for index, size in zip(indexes, sizes, strict=True) if size <= room]

    kept = fitting([n for n in ranks if entries[n]["is_agent"]][:ENTRIES_MAX], LOG_CHARACTERS_MAX)
    kept += fitting([n for n in ranks if not entries[n]["is_agent"]], SAID_CHARACTERS_MAX)
    return [entries[index] for index in sorted(kept)]


def _machine(context: Context, signer: NodeKey) -> str:
    return context.labels()(signer) or signer.hex()[:8]
