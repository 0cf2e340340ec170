"""Rows: operations on work that agents and people share."""

from __future__ import annotations

from typing import Final

from mesh.operations.spec import Argument, Family, Operation
from mesh.operations.specs.worknodes import BRIEF, WORKNODES_MAX

_MISSING: Final = (3, "no such Worknode")
_HELD: Final = (4, "somebody else holds it")
_LOST: Final = (4, "the caller's claim is over")
_NOT_READY: Final = (5, "it has ended, or waits for others")
_DENIED: Final = (6, "no capability covers it")

_NODES: Final = Argument("node", required=True, place="NODE", help="The task.", is_several=True)
_OFFLINE: Final = Argument(
    "offline", value="TIME", help="How long the agent may be away: 8h. People may stay away."
)
_PERSON: Final = Argument(
    "person", "flag", default=False, is_typed=False, help="Whether a person asks, at a terminal."
)
_PROCESS: Final = Argument(
    "process", bytes_max=128, is_typed=False, help="The process with which the session ends."
)
_BRANCH: Final = Argument(
    "branch", bytes_max=256, is_typed=False, help="The git branch on which the caller works."
)
_WAITS: Final = Argument(
    "waits", "flag", default=False, is_typed=False, help="Whether the caller will ask again."
)
_UNDER: Final = Argument(
    "under", option="--under/--parent", value="ITEM", help="Only this subtree."
)
_SKILLS: Final = Argument("skills", value="S,…", help="Only what asks for no other skills.")
_CHECKS: Final = Argument(
    "checks", "flag", default=False, help="Only checks of delivered work, as a validator."
)
_REPOSITORY: Final = Argument(
    "repository", bytes_max=64, is_typed=False, help="The first commit of the caller's repository."
)
_RESPECT: Final = Argument(
    "respect_assignees", "flag", default=False, help="Skip tasks that are assigned to others."
)
_LIMIT: Final = Argument(
    "limit", "int", default=WORKNODES_MAX, least=0, most=WORKNODES_MAX, help="At most so many."
)
_CLAIMED: Final = "the Worknode with `claim`, `result` and `alternates`"

_READY: Final = Operation(
    "ready",
    "mesh.features.tasks.claims:ready",
    (
        Argument("claim", "flag", default=False, help="Take the best that is to be had."),
        Argument("explain", "flag", default=False, help="Also what is not ready, and why."),
        BRIEF,
        _UNDER,
        _SKILLS,
        _CHECKS,
        _RESPECT,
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
    text="Lists the pending tasks that you may claim and that wait for nothing. The order is by "
    "priority, then by creation. A day of waiting raises a task by one step, but never to 0; a "
    "task due within a day counts as 0; a prerequisite is as urgent as what waits for it. Tasks "
    "of this node's region come first.",
    answer="a list of Worknodes; with --claim the one that was taken, or null",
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
    text="It is yours until you finish it or give it back; an agent's or a script's ends with its "
    "process, too. To claim what one holds already changes nothing.",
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
    help="Whether a claim still holds.",
    text="Nothing has to be renewed: the node says for its agents that they live.",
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
        Argument("later", value="TIME", help="Offer it again no sooner than in 5m, 2h, …"),
        Argument("note", value="TEXT", help="What whoever goes on with it should know."),
        Argument("force", "flag", default=False, help="Take it from whoever holds it."),
    ),
    effect="write",
    acts=True,
    help="Give a task back, for others to take.",
    answer=_CLAIMED,
    needs="CLAIM, with --force APPROVE",
    errors=(_MISSING, _HELD, (5, "nobody holds it"), _DENIED),
    may="work",
    subtree=("node",),
)

_PROGRESS: Final = Operation(
    "progress",
    "mesh.features.tasks.progress:progress",
    (
        _NODES._replace(is_several=False),
        Argument("percent", "int", required=True, place="PERCENT", least=0, most=100, help="Done."),
        Argument("note", value="TEXT", help="What is going on."),
        _BRANCH,
    ),
    effect="write",
    acts=True,
    help="Say how far a task is.",
    text="The value is durable here at once. It is gossiped to the other nodes within a second, "
    "and enters the log with the task's next write or after two minutes.",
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
            help="What came of it; a longer text becomes a document below the task.",
        ),
        Argument("claim_next", "flag", default=False, help="Take the next one, too."),
        _UNDER._replace(help="The next one only from below this."),
        _SKILLS,
        _OFFLINE,
        _PERSON,
        _PROCESS,
        Argument("folder", bytes_max=4_096, is_typed=False, help="Where the work was done."),
        Argument("commit", bytes_max=64, is_typed=False, help="The commit to deliver."),
        Argument("files", "texts", default=(), is_typed=False, help="What that commit changes."),
        Argument(
            "override",
            value="REASON",
            bytes_max=2_000,
            help="Complete it without its gates, plan and landing. Needs APPROVE; is audited.",
        ),
    ),
    effect="write",
    acts=True,
    bytes_max=25 * 1024 * 1024,
    help="Finish a task.",
    text="A free one is claimed and finished in one. Of work that was done twice the first result "
    "stands, and the others are kept as alternates.",
    answer=f"{_CLAIMED}, with --claim-next `next`; `checked_by` if it has to pass gates first",
    needs="CLAIM",
    errors=(_MISSING, _HELD, (5, "it is not ready, or was made outside of the plan"), _DENIED),
    may="work",
    subtree=("under", "node"),
)

_FAIL: Final = Operation(
    "fail",
    "mesh.features.tasks.completion:fail",
    (_NODES, Argument("reason", value="TEXT", help="What went wrong."), _PROCESS),
    effect="write",
    acts=True,
    help="Say that a task could not be done.",
    text="It is offered again after a while, longer each time; after three retries, or "
    "`max_retries`, it stays failed until somebody sets its status to pending.",
    answer=f"{_CLAIMED}, and `known`: what solved the same error before, as `error find` has it",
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
    help="Who works on what.",
    text="With --watch it is shown again and again.",
    is_by_hand=True,
    answer="a list of `agent, name, session, node, region, state, task, progress, since, lease`; "
    "`state` is `working`, `away` while that machine is not heard and the task stays with it, or "
    "`silent` when others are offered it",
    may="read",
)

_BACKLOG: Final = Operation(
    "backlog",
    "mesh.features.tasks.ready:backlog_counts",
    (_UNDER, _SKILLS, _CHECKS, _RESPECT, _REPOSITORY),
    effect="read",
    help="How much there is to do.",
    text="`later` is put off for a time, `waiting` for other tasks; `stuck` has failed for good, "
    "is blocked or expired, and waits for a person.",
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
            "allow", value="SWARM", help="Instead, let other regions obtain the right to help."
        ),
        Argument("deny", value="SWARM", help="Instead, stop accepting such helpers."),
    ),
    effect="write",
    acts=True,
    help="Claim a task of another region now.",
    text="It prefers the nearest region that has more ready tasks than idle agents. Idle workers "
    "help by themselves. If this node lacks the right to claim in a swarm that has opted in with "
    "`--allow`, it waits up to 10 s for a one-day grant.",
    answer="the Worknode with `claim`, or null if no other region has anything ready; with "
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
    help="Where agents and tasks are.",
    text="`running` agents hold a task, of whatever region; `idle` ones wait for one. `heard_s` is "
    "how old the latest news of the region is, `helped` for which others it has done how many "
    "tasks.",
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
