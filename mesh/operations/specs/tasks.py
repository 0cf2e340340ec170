"""Operation specs for finding, claiming and finishing tasks."""

from __future__ import annotations

from typing import Final

from mesh.operations.spec import Argument, Family, Operation
from mesh.operations.specs.breakdowns import SUBTASKS
from mesh.operations.specs.worknodes import BRIEF, FILTERS, WORKNODES_MAX

_MISSING: Final = (3, "no such item")
_HELD: Final = (4, "another agent has claimed it")
_LOST: Final = (4, "the caller's claim has ended")
_NOT_READY: Final = (5, "it has ended, or has open dependencies")
_DENIED: Final = (6, "permission denied")

_NODES: Final = Argument(
    "node", required=True, place="TASK", help="The task's id, id prefix or path.", is_multiple=True
)
_OFFLINE: Final = Argument(
    "offline",
    value="TIME",
    help=(
        "Keep the task claimed while this machine is offline, for up to this "
        "long: 8h. Only agents need this: claims by people never expire."
    ),
)
_PERSON: Final = Argument(
    "person", "flag", default=False, is_cli_argument=False, help="Whether the caller is a person."
)
_PROCESS: Final = Argument(
    "process", bytes_max=128, is_cli_argument=False, help="The process whose exit ends the session."
)
_BRANCH: Final = Argument(
    "branch", bytes_max=256, is_cli_argument=False, help="The caller's git branch."
)
_WAITS: Final = Argument(
    "waits", "flag", default=False, is_cli_argument=False, help="Whether the caller will ask again."
)
_UNDER: Final = Argument(
    "under", option="--under/--parent", value="ITEM", help="Consider only tasks in this subtree."
)
_SKILLS: Final = Argument(
    "skills",
    value="S,…",
    help=(
        "The agent's skills, separated by commas. Tasks that require any other skill are skipped."
    ),
)
_CHECKS: Final = Argument(
    "checks",
    "flag",
    default=False,
    help="Consider only verification tasks, which run the gates on other agents' deliveries.",
)
_REPOSITORY: Final = Argument(
    "repository",
    bytes_max=64,
    is_cli_argument=False,
    help="The first commit of the caller's repository.",
)
_RESPECT: Final = Argument(
    "respect_assignees", "flag", default=False, help="Skip tasks that are assigned to others."
)
TRUST: Final = Argument(
    "trust",
    "texts",
    default=(),
    value="MEMBER",
    help="Count as ready only the tasks that `mesh work --trust MEMBER` would take. Repeatable.",
)
_REPAIRS: Final = Argument(
    "repairs",
    "flag",
    default=False,
    is_cli_argument=False,
    help="Offer an agent the repair tasks of failing targets too.",
)
_STACK: Final = Argument(
    "stack",
    bytes_max=256,
    is_cli_argument=False,
    help="Also claim a task whose prerequisites only wait to land on this git branch.",
)
_RUNS_AGENT: Final = Argument(
    "runs_agent",
    "flag",
    default=False,
    is_cli_argument=False,
    help="Offer an agent goals to break down, or with `checks` reviews, too.",
)
_LIMIT: Final = Argument(
    "limit",
    "int",
    default=WORKNODES_MAX,
    least=0,
    most=WORKNODES_MAX,
    help="The maximum number of results.",
)
_CLAIMED: Final = "the item with `claim`, `result` and `alternates`"

_READY: Final = Operation(
    "ready",
    "mesh.features.tasks.claims:ready",
    (
        Argument(
            "claim",
            "flag",
            default=False,
            help="Also claim the most urgent task, so that no one else takes it.",
        ),
        Argument(
            "explain",
            "flag",
            default=False,
            help="Also list the tasks that are not ready, and why.",
        ),
        BRIEF,
        _UNDER,
        *FILTERS,
        _SKILLS,
        _CHECKS,
        _RESPECT,
        _REPAIRS,
        TRUST,
        _RUNS_AGENT,
        _STACK,
        _REPOSITORY,
        _LIMIT,
        _OFFLINE,
        _PERSON,
        _PROCESS,
        _BRANCH,
        _WAITS,
    ),
    effect="read",
    acts=True,
    help="List the tasks that can start now, most urgent first.",
    text=(
        "Lists the pending tasks that you may claim and that have no open dependencies. The order "
        "is by priority, then by creation. A day of waiting raises a task by one step, but never "
        "to 0; a task due within a day counts as 0; a dependency is as urgent as the tasks that "
        "need it. Tasks of this node's region come first."
    ),
    answer="a list of tasks; with --claim the claimed task, or null",
    needs="CLAIM for --claim",
    errors=(_MISSING, _DENIED),
    may="read",
    subtree=("under",),
)

_CLAIM: Final = Operation(
    "claim",
    "mesh.features.tasks.claims:claim",
    (_NODES, _OFFLINE, _PERSON, _PROCESS, _BRANCH),
    effect="write",
    acts=True,
    help="Claim a task, so that others are not offered it.",
    text="The claim lasts until you finish or release the task. An agent's or script's claim also "
    "ends with its process. Claiming a task again has no effect. Example: `mesh claim 4ozx`; "
    "`mesh ready --claim` claims the most urgent task.",
    answer=_CLAIMED,
    needs="CLAIM",
    errors=(_MISSING, _HELD, _NOT_READY, _DENIED),
    may="work",
    subtree=("node",),
)

_RENEW: Final = Operation(
    "renew",
    "mesh.features.tasks.claims:renew",
    (_NODES,),
    effect="read",
    acts=True,
    help="Check that your claim on a task is still valid.",
    text="Claims need no renewal: the node sends heartbeats for its agents.",
    answer=_CLAIMED,
    errors=(_MISSING, _LOST),
    may="read",
    subtree=("node",),
)

_RELEASE: Final = Operation(
    "release",
    "mesh.features.tasks.claims:release",
    (
        _NODES,
        Argument("later", value="TIME", help="Do not offer the task again for this long: 5m, 2h."),
        Argument("note", value="TEXT", help="A note for the next agent."),
        Argument(
            "force",
            "flag",
            default=False,
            help="Release the task even if another agent has claimed it.",
        ),
    ),
    effect="write",
    acts=True,
    help="Release a claimed task, so that others can take it.",
    answer=_CLAIMED,
    needs="CLAIM, with --force APPROVE",
    errors=(_MISSING, _HELD, (5, "it is not claimed"), _DENIED),
    may="work",
    subtree=("node",),
)

_PROGRESS: Final = Operation(
    "progress",
    "mesh.features.tasks.progress:progress",
    (
        _NODES._replace(is_multiple=False),
        Argument(
            "percent",
            "int",
            required=True,
            place="PERCENT",
            least=0,
            most=100,
            help="How much of the task is done, in percent.",
        ),
        Argument("note", value="TEXT", help="A short note on the current state of the work."),
        _BRANCH,
    ),
    effect="write",
    acts=True,
    help="Report progress on a task.",
    text="The value is durable here at once. It is gossiped to the other nodes within a second, "
    "and enters the log with the task's next write or after two minutes. Example: `mesh progress "
    "4ozx 40 --note 'Parser done'`.",
    answer=_CLAIMED,
    needs="WRITE",
    errors=(_MISSING, _LOST, _DENIED),
    may="work",
    subtree=("node",),
)

_DONE: Final = Operation(
    "done",
    "mesh.features.tasks.completion:done",
    (
        _NODES,
        Argument(
            "result",
            value="TEXT",
            file="result",
            bytes_max=4 * 1024 * 1024,
            help=(
                "A summary of the work done. A long text is stored as a separate document "
                "under the task."
            ),
        ),
        SUBTASKS,
        Argument("claim_next", "flag", default=False, help="Also claim the next ready task."),
        _UNDER._replace(help="Claim the next task only from this subtree."),
        _SKILLS,
        _OFFLINE,
        _PERSON,
        _PROCESS,
        Argument("folder", bytes_max=4_096, is_cli_argument=False, help="Where the work was done."),
        Argument("commit", bytes_max=64, is_cli_argument=False, help="The commit to deliver."),
        Argument(
            "files", "texts", default=(), is_cli_argument=False, help="The files that it changes."
        ),
        Argument(
            "override",
            value="REASON",
            bytes_max=2_000,
            help=(
                "Complete the task without its gates, plans and landing. Needs the APPROVE "
                "permission, and is audited."
            ),
        ),
    ),
    effect="write",
    acts=True,
    bytes_max=25 * 1024 * 1024,
    help="Finish a task.",
    text="An unclaimed task is claimed and finished in one step. If a task was done twice, the "
    "first result wins and the others are kept as alternates. Example: `mesh done 4ozx --result "
    "'Fixed the timeout'`.",
    answer=f"{_CLAIMED}, with --claim-next `next`; `checked_by` if it has to pass gates first",
    needs="CLAIM",
    errors=(_MISSING, _HELD, (5, "it is not ready, or the work violates the plan"), _DENIED),
    may="work",
    subtree=("under", "node"),
)

_FAIL: Final = Operation(
    "fail",
    "mesh.features.tasks.completion:fail",
    (_NODES, Argument("reason", value="TEXT", help="What went wrong."), _PROCESS),
    effect="write",
    acts=True,
    help="Report that an attempt at a task failed.",
    text="The task is offered again after a delay that grows with each failure. After three "
    "retries, or `max_retries`, it stays failed until `mesh redrive` requeues it. Example: `mesh "
    "fail 4ozx --reason 'The tests time out'`.",
    answer=f"{_CLAIMED}, and `known`: fixes for the same error, as in `error find`",
    needs="CLAIM",
    errors=(_MISSING, _LOST, _HELD, _DENIED),
    may="work",
    subtree=("node",),
)

_AGENTS: Final = Operation(
    "agents",
    "mesh.features.tasks.progress:agents",
    (),
    effect="read",
    help="Show what each agent is working on.",
    text="With --watch, the display refreshes until interrupted.",
    has_custom_command=True,
    answer="a list of `agent, name, session, node, region, state, task, progress, since, lease`; "
    "`state` is `working`, `away` if the machine is unreachable but keeps the task, or `silent` "
    "once the task is offered to others",
    may="read",
)

_BACKLOG: Final = Operation(
    "backlog",
    "mesh.features.tasks.ready:backlog_counts",
    (_UNDER, _SKILLS, _CHECKS, _RESPECT, _REPAIRS, TRUST, _RUNS_AGENT, _STACK, _REPOSITORY),
    effect="read",
    help="Count the open tasks by state.",
    text="`later` tasks are deferred, and `waiting` ones have open dependencies. `stuck` tasks "
    "need a person: they have failed permanently, are blocked or have expired.",
    answer="`ready, claimed, later, waiting, stuck`",
    errors=(_MISSING,),
    may="read",
    subtree=("under",),
)

_STEAL: Final = Operation(
    "steal",
    "mesh.features.tasks.claims:steal",
    (
        *(_UNDER, _SKILLS, _OFFLINE, _PERSON, _PROCESS, _BRANCH),
        Argument(
            "allow",
            value="SWARM",
            help="Claim nothing, but let agents in other regions take tasks from this swarm.",
        ),
        Argument(
            "deny",
            value="SWARM",
            help=(
                "Claim nothing, but stop agents in other regions from taking tasks from this swarm."
            ),
        ),
    ),
    effect="write",
    acts=True,
    help="Claim a task that is meant for another region.",
    text="It prefers the nearest region that has more ready tasks than idle agents. Idle workers "
    "do this automatically. If this node may not claim in a swarm that has opted in with "
    "`--allow`, it waits up to 10 s for a one-day grant.",
    answer="the item with `claim`, or null if no other region has anything ready; with "
    "`allow` or `deny`: `swarm, allowed`",
    needs="CLAIM; DELEGATE for `--allow` and `--deny`",
    errors=((5, "this node is in no region"), _DENIED),
    may="work",
    subtree=("under",),
)

_REGIONS: Final = Operation(
    "regions",
    "mesh.features.tasks.regions:regions",
    effect="read",
    help="Show the agents and tasks in each region.",
    text="`running` agents have claimed a task, in any region; `idle` ones are waiting for one. "
    "`heard_s` is the age of the region's latest report, and `helped` counts the tasks that it "
    "has done for each other region.",
    answer="a list of `region, nodes, agents, ready, running, idle, heard_s, helped`",
    may="read",
)

FAMILY: Final = Family(
    "tasks",
    "Work",
    (
        _READY,
        _CLAIM,
        _PROGRESS,
        _DONE,
        _FAIL,
        _RELEASE,
        _RENEW,
        _BACKLOG,
        _AGENTS,
        _REGIONS,
        _STEAL,
    ),
)
