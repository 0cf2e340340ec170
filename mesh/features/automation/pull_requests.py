"""Returning a task with feedback on its pull request, and asking people about one."""

from __future__ import annotations

from typing import Final

from capability.ops import NS_COMMENT
from mesh.core.errors import Conflict
from mesh.core.writes import Append, Write
from mesh.features.agents.claim_views import WorkView, current_delivery, work_view, writer_for
from mesh.features.automation import questions
from mesh.features.landing.pull_requests import is_proposed, record_write
from mesh.features.landing.queue import return_delivery
from mesh.features.landing.waits import lander_claim
from mesh.features.policy.authorship import reviewer_writes
from mesh.features.tasks.steering.answers import record_answer
from mesh.operations.args import PullRequestResumeArgs, PullRequestReturnArgs
from mesh.operations.context import Context
from mesh.worknode.items.resolve import resolve
from mesh.worknode.lifecycle.stage import Stage
from mesh.worknode.lookup.names import short_id
from mesh.worknode.syntax.text import from_json

_REOPENED: Final = "The pull request has been reopened."


async def return_(context: Context, args: PullRequestReturnArgs) -> WorkView:
    """The record changes in the same entry, so that feedback is passed on exactly once."""
    replica = context.node.replica
    task_id = resolve(replica, args["node"])
    question = args["question"]
    delivery = current_delivery(replica, task_id)
    is_about_delivery = (
        delivery is not None
        and delivery.document.get("commit") == args["commit"]
        and is_proposed(replica, task_id, delivery)
    )
    is_free = not (replica.store.task_state(task_id).is_ended or lander_claim(context, task_id))
    if not is_free or (args["feedback"] and not is_about_delivery):
        short = short_id(replica, task_id)
        raise Conflict(f"task {short} has changed meanwhile", hint=f"see: mesh show {short}")
    writes: list[Write] = [record_write(context, task_id, dict(args["fields"]))]
    if question:
        writes += questions.question_writes(context, task_id, question)
    if args["feedback"]:
        # A prompt has room for one part as the reason, and takes the others from the comments.
        reason, *more = args["feedback"]
        comments = (from_json({"author": "the pull request", "text": text}) for text in more)
        writes += [Append(task_id, NS_COMMENT, "comments", comment) for comment in comments]
        writes += reviewer_writes(task_id, args["reviewers"])
        await return_delivery(context, task_id, args["cause"], reason, args["files"], *writes)
    else:
        await context.submit(writes)
    if question:
        await questions.notify(context, task_id, question)
    return work_view(context, task_id)


async def resume(context: Context, args: PullRequestResumeArgs) -> WorkView:
    node = context.node
    task_id = resolve(node.replica, args["node"])
    writes = [record_write(context, task_id, dict(args["fields"]))]
    is_asking = node.tasks.stage(task_id, node.now().wall_ms) is Stage.NEEDS_ANSWER
    if is_asking and current_delivery(node.replica, task_id) is not None:
        # An answer alone would discard the delivery, and offer the task to an agent.
        writes += writer_for(context, task_id).marked("in_progress")
        await record_answer(context, task_id, _REOPENED, *writes, requeues=False)
    else:
        await context.submit(writes)
    return work_view(context, task_id)
