"""
The steps of an upgrade from the last release, for `mesh upgrade --check` and the upgrade page.

Run `make generate` after a change.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Final

from crdt.classes import frozen
from mesh.features.cluster.upgrade_evidence import Evidence


@frozen
class Step:
    """
    Something that a user may have to do.

    Attributes:
        text: Markdown, whose links are relative to the upgrade page.
        find: Names what calls for the step; None if the mesh's data cannot tell.
    """

    title: str
    text: str
    find: Callable[[Evidence], Sequence[str]] | None = None


#: By the parts of the checklist, in its order.
STEPS: Final[Mapping[str, Sequence[Step]]] = {
    "Before the upgrade": (
        Step(
            "Members invited with `--under`",
            "Upgrade these machines last. Nodes of 0.12.0 set no share aside for them, and do not "
            "see their messages to tasks or their events. They still read everything; to "
            "restrict one, revoke it and invite it again.",
            Evidence.members_of_subtrees,
        ),
        Step(
            "Budgets and children",
            "A budget, pause or brake now covers the [children](../python/apps.md#children) of "
            "the tasks below it, and those that ran before the upgrade count. If your handlers "
            "fan out, check your budgets with `mesh budget show`.",
            Evidence.budgets,
        ),
        Step(
            "Tight budgets",
            "If a hard budget is just the sum of its tasks' costs, raise it by the cost of one "
            "task, since [a run needs room](../tasks/budgets.md#room-for-a-run). If an async "
            "handler must be cancelled at a limit, give it a `timeout`.",
            Evidence.hard_budgets,
        ),
        Step(
            "Classes of arguments",
            "While a task is open, do not rename or replace the class of a step's argument.",
        ),
        Step(
            "Shared file systems",
            "If a script creates homes or task files on NFS, SMB or a shared folder of Docker "
            "Desktop, choose a local disk or a volume, or set `MESH_ALLOW_SHARED_DISK=1`.",
        ),
    ),
    "With the nodes": (
        Step(
            "`invite --under`",
            "If a new member must read outside its subtree, or help in other swarms, add "
            "`--reads-all` or `reads_all=True`. Without that, the first such invitation [encrypts "
            "the mesh](security.md#restricted-members): upgrade all members first, and run it on "
            "the keeper.",
            Evidence.members_of_subtrees,
        ),
        Step(
            "`per_task`",
            "A stored `per_task` counts each task without its children. To count them too, set it "
            "again, as a program may do at its start.",
            Evidence.limits_without_children,
        ),
        Step(
            "Deep recursion",
            "If handlers nest `run` or `map` more than ten deep, or coding agents their tasks, "
            "[allow that](../tasks/tasks.md#tasks-that-create-tasks) with `mesh resume ITEM "
            "--generations N` on the app or project.",
            Evidence.places_of_children,
        ),
        Step(
            "Splits",
            "If a task must not wait up to six minutes for a machine that has lost power, give it "
            "the priority `high`.",
        ),
        Step(
            "Goals",
            "If an open goal has [left its plan](../agents/goals.md#deviation-from-the-plan), "
            "comment on it to end its alert.",
            Evidence.goals_off_plan,
        ),
        Step(
            "Emergency tasks",
            "To run them on the top rung, run `mesh trigger add --template deadlines` again, "
            "which updates your triggers.",
            Evidence.emergencies_without_rungs,
        ),
    ),
    "Python programs": (
        Step(
            "Children that must go on",
            "If a handler does not await a `run` or `map` to its end, and its tasks must still "
            "run, use `submit`.",
            Evidence.places_of_children,
        ),
        Step(
            "Where children lie",
            "New children lie beside their parent. If a trigger or a query expects them directly "
            "in the app, pass `under`. Existing children stay where they are.",
            Evidence.places_of_children,
        ),
        Step(
            "Values under `Any`",
            "If an annotation of a handler or step has `Any`, or a bare `list` or `dict`, remove "
            "the code that parses decimals and dates from texts there. If a model, an enum or a "
            "NumPy value stands there, name its class or convert it.",
        ),
        Step(
            "Private attributes and constraints",
            "If an input or result has a private attribute that its class does not compute again, "
            "make it a field. If values break a constraint in their annotation, correct the "
            "values or the annotation.",
        ),
        Step(
            "Steps and agents in pools",
            "If a handler passes one to a thread, use "
            "`pool.submit(contextvars.copy_context().run, …)`. Use a pool of processes only "
            "inside a step. Put calls that work for no task into `with mesh.outside_tasks():`.",
        ),
        Step(
            "Versions of workers",
            "Set `MESH_WORKER_VERSION`, so that a worker with other code [leaves a "
            "task](../python/steps.md#if-a-task-is-refused) instead of failing it.",
        ),
        Step(
            "Confirmations",
            "If a program both serves tasks and runs `mesh answer`, call `m.answer` instead.",
        ),
        Step(
            "Tickets in handlers",
            "If a handler starts machines, create a reusable ticket outside any task, and give it "
            "to the handler in its environment.",
        ),
        Step(
            "Progress",
            "If a handler can pass `task.report` a value outside 0 to 100, limit it, since every "
            "such call raises.",
        ),
        Step(
            "Intervals with a zone",
            "If a program or script gives a time zone to an interval of over an hour, remove the "
            "zone, or use a cron expression.",
            Evidence.intervals_with_zones,
        ),
        Step(
            "Sub-agents of LangChain",
            "Give each one `MeshMiddleware`, or use `durable`.",
        ),
        Step(
            "Costs in credits",
            "If your gateway states its costs in another unit than dollars, pass `provider` to "
            "`task.spend` or the integration.",
        ),
        Step(
            "`Cluster.partition`",
            'If a test needs its nodes to have noticed the cut, let it `sleep("5s")`. If it '
            "expects both sides to run every task, sleep for seven minutes, or 28 heartbeats.",
        ),
        Step("`worknode_mesh.offer`", "Remove its calls, which did nothing."),
    ),
    "Coding agents": (
        Step(
            "The sandbox",
            "If your agents ran without `--sandbox` or `[sandbox]`, "
            "[allow](../agents/sandbox.md#allowing-more) what they need, or run `git config "
            "mesh.sandbox false`. To take only this machine's tasks as before, add `--trust me`.",
            Evidence.coding_agents,
        ),
        Step(
            "Verdicts",
            "Remove `--require-verdict` from commands, and `require-verdict` from the project "
            "file. A `custom` agent must end its answer with [a "
            "verdict](../agents/coding-agents.md#outcomes).",
            Evidence.coding_agents,
        ),
        Step(
            "Paid credits",
            "To go on beyond a subscription, run `git config mesh.paidCredits true`.",
            Evidence.claude_or_codex,
        ),
        Step(
            "Keys",
            "If the commands of Claude Code or Codex need the agent's own key, add its variable "
            "to `mesh.allowEnv`.",
            Evidence.claude_or_codex,
        ),
        Step(
            "Codex",
            'For web search in the sandbox, set `web_search = "live"` in its `config.toml`. For '
            "images, set `image_generation = true` under `[features]`. For a gateway, set "
            "`openai_base_url`.",
            Evidence.codex,
        ),
        Step(
            "Ladders",
            "If a task must start on the first rung, set `rung=1`.",
        ),
        Step(
            "The executive",
            "Upgrade your reviewers before you add the template `executive`, since older ones "
            "close its checks unread.",
        ),
        Step(
            "Changed tests and checks",
            "Look for held deliveries with `mesh review`. A review gate lets a reviewer approve "
            "changed tests.",
            Evidence.landing,
        ),
        Step(
            "Files that `setup` changes",
            "If such a change is meant to land, commit it yourself.",
        ),
    ),
    "Scripts": (
        Step(
            "Task commands",
            "To pass `{}` itself, or to run a coding agent's program as a task command, wrap the "
            "command in `sh -c`.",
        ),
        Step(
            "`mesh setup`",
            "Give it the forge's token, or set `pull-request` to `true` or `false`. If a new "
            "project needs more than $50 or 200 runs a day, raise its budget with `mesh budget "
            "set`.",
        ),
        Step(
            "Keys of plans",
            "If a plan for `mesh batch` has a field of your own that names or holds tasks, write "
            "its key as `new:NAME`.",
        ),
        Step(
            "A field named `stage`",
            "If a condition means a field of your own with that name, write `new:stage`.",
            Evidence.own_stages,
        ),
        Step(
            "A status takes no delivery back",
            "If a script sets the status of a task in review or in the merge queue to `pending`, "
            "use `mesh review --reject TEXT` or `mesh tell --now TEXT`.",
        ),
    ),
}
