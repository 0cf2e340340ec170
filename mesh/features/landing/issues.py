"""The task of an issue."""

from __future__ import annotations

from capability.ids import CLASS_SHARED, worknode_id
from capability.ops import NS_PLAIN
from mesh.core.writes import Create, SetRegister, Write
from mesh.features.agents.claim_views import writer_for
from mesh.features.landing.pull_requests import ISSUE, IssueLink, issue_of
from mesh.features.landing.records import require_commit
from mesh.features.policy.authorship import UNKNOWN_AUTHOR
from mesh.features.tasks.claiming.eligibility import REPOSITORY
from mesh.operations.args import IssueTaskArgs
from mesh.operations.context import Context
from mesh.worknode.items.resolve import resolve
from mesh.worknode.lookup.names import WorknodeRef, reference
from mesh.worknode.resumption.pruned import is_spent, pruned_error
from mesh.worknode.syntax.text import from_json


async def take(context: Context, args: IssueTaskArgs) -> WorknodeRef:
    """
    Create or update the task for a labelled issue. Nothing changes for a known labelling.

    The task's id follows from the issue, so two machines create one task.
    """
    replica = context.node.replica
    key = f"issue {args['key']}".encode()
    parent = resolve(replica, args["under"]) if args["under"] else replica.store.root
    task = (
        resolve(replica, args["node"]) if args["node"] else worknode_id(parent, CLASS_SHARED, key)
    )
    if is_spent(replica.store, task):
        raise pruned_error(replica.store, task)
    writes: list[Write] = []
    if not replica.store.exists(task):
        writes.append(Create(parent, "task", shared_key=key))
    elif (known := issue_of(replica, task)) and known["event"] == args["event"]:
        return reference(replica, task)
    elif replica.store.task_state(task).is_ended:
        writes += writer_for(context, task).queued()
    fields = {
        "title": args["title"],
        "description": args["description"],
        "created_by": args["author"] or UNKNOWN_AUTHOR,
        REPOSITORY: require_commit(args["repository"]),
        ISSUE: {key: value for key, value in args.items() if key in IssueLink.__annotations__},
    }
    writes += [SetRegister(task, NS_PLAIN, name, from_json(it)) for name, it in fields.items()]
    await context.submit(writes)
    return reference(replica, task)
