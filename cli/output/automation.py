"""Text output for triggers, escalations and questions to people."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING

from cli.output.render import UNKNOWN, done, one_line, or_dash, seconds_since, short, table, titled
from cli.output.steps import how_to_answer, who_may_confirm
from mesh.core.answers import answer_given, consent_to
from mesh.core.durations import rounded_span, span
from mesh.core.report_texts import by_machine

if TYPE_CHECKING:
    from cli.output.full_views import FullAnswered
    from mesh.features.automation.escalation import Escalations
    from mesh.features.automation.questions import OpenQuestion, TaskQuestions
    from mesh.features.automation.schedules import FiredTask
    from mesh.features.automation.triggers import AddedTrigger, TriggerTest, TriggerView
    from mesh.worknode.items.view import WorknodeSummary


def trigger_add(data: AddedTrigger | list[AddedTrigger] | TriggerView) -> str:
    """Render a trigger with its next run time, to reveal a wrong time zone."""
    if isinstance(data, list):
        return "\n".join(map(trigger_add, data))
    existed = "already exists, " if data.get("existed") else ""
    return f"✓ {existed}{data['status']} {short(data)}  {one_line(data['title'])}{_next(data)}"


trigger_pause = trigger_resume = trigger_add


def trigger_remove(data: TriggerView) -> str:
    return f"✓ removed {short(data)}  {one_line(data['title'])}"


def trigger_fire(data: FiredTask) -> str:
    state = "already active" if data["existed"] else "created"
    return f"✓ {state} {short(data)}  {one_line(data['title'])}"


def _next(data: TriggerView) -> str:
    if data["problem"] is not None:
        return f"\n  {one_line(data['problem'])}"
    return "" if data["next"] is None else f"\n  fires next at {data['next'][:16]}Z"


def trigger_list(data: list[TriggerView]) -> str:
    rows = [
        (
            short(item),
            "suspended" if item.get("suspended") else item["status"],
            item["type"],
            _when(item),
            item["problem"] or or_dash(item["next"]).replace("T", " ")[:16],
            one_line("/".join(filter(None, [item.get("tenant"), item["title"]]))),
        )
        for item in data
    ]
    return table(rows, ("ID", "STATUS", "TYPE", "WHEN", "NEXT (UTC)", "TITLE")) or "no triggers"


def _when(trigger: TriggerView) -> str:
    if trigger["type"] == "cron":
        return f"{trigger['when']} {trigger['zone']}"
    time = span(trigger["span_s"]) if trigger["span_s"] else ""
    return " ".join(filter(None, [time, one_line(trigger["when"] or "")]))


def trigger_test(data: TriggerTest) -> str:
    head = f"{short(data)}  {one_line(data['title'])}: dry run"
    lines = [
        f"  {firing['at'][:16]}Z  {'; '.join(map(one_line, firing['makes']))}"
        for firing in data["firings"]
    ]
    return "\n".join([head, *(lines or ["  nothing would make it fire now"])])


def escalate(data: WorknodeSummary) -> str:
    return done("escalated", data)


def escalation_end(data: WorknodeSummary) -> str:
    return done("ended", data)


def escalation_show(data: Escalations) -> str:
    """Render who is alerted, in order, when a task needs help, and then the unresolved alerts."""
    contacts = [
        one_line(contact["whom"])
        + (f" after {span(contact['after_s'])}" if contact["after_s"] else "")
        for contact in data["path"]
    ]
    lines = [" → ".join(contacts) or "no contacts are set: mesh escalation set WHOM… @PERSON"]
    for alert in data["open"]:
        notified = ", ".join(map(or_dash, alert["called"])) or "nobody yet"
        since = UNKNOWN if alert["since"] is None else f"{alert['since'][:16]}Z"
        lines.append(f"{short(alert)}  {one_line(alert['title'])}  since {since}: {notified}")
    return "\n".join(lines)


escalation_set = escalation_show


def ask(data: TaskQuestions) -> str:
    return f"{done('asked a question on', data)}\n  answer with: mesh answer {short(data)} TEXT"


def answer(data: FullAnswered) -> str:
    if "hint" in data:
        # The hint is also a warning, which the command prints.
        return f"{done('noted your no on', data)}  [{one_line(data['status'])}]"
    lines = [f"{done('answered', data)}  [{one_line(data['status'])}]"]
    is_answered = all(question["answer"] for question in data.get("questions", ()))
    if is_answered and data.get("stage") == "needs_answer":
        lines = [
            done("answered", data),
            "  the task goes on once a member with the permission WRITE has received the answer",
        ]
    for question in data.get("questions", ()):
        is_just_answered = question["answer"] and question["id"] in data.get("answered", ())
        if is_just_answered and consent_to(question):
            lines.append(f"  you said {answer_given(question)} to:")
            lines += [f"    {line}" for line in question["text"].splitlines()]
    return "\n".join(lines)


def questions(data: list[OpenQuestion]) -> str:
    """Render each question that awaits a person's answer in full, below its task's title."""
    lines = []
    counts = Counter(question["task"]["id"] for question in data)
    for question in data:
        task = question["task"]
        age = rounded_span(seconds_since(question["at"]))
        asked = f"asked {age} ago by {by_machine(one_line(question['by']))}"
        lines.append(f"{short(task)}  {titled(task)}  ({asked})")
        lines += [f"    {line}" for line in question["text"].splitlines()]
        if counts[task["id"]] > 1 or consent_to(question) or question.get("deadline"):
            lines.append(f"    → {how_to_answer(task, question)}")
        if question.get("confirmation") or question.get("approver"):
            lines.append(f"      {who_may_confirm(question)}")
    if not all(map(consent_to, data)):
        lines.append("answer with: mesh answer TASK TEXT")
    return "\n".join(lines) if data else "no questions"
