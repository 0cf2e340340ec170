"""
Every setting of workers and landers, declared once.

A row's option, git key, key in the project file and line in the reference follow from it. The
option's value reaches the command under the row's name, with underscores.
"""

from __future__ import annotations

from typing import Final

from attrs import evolve

from mesh.worker.agents.driver import AGENTS
from mesh.worker.landing.protection import parse_protected
from mesh.worker.project import validation
from mesh.worker.project.setting import AGENT, Change, Group, Kind, Setting
from mesh.worker.queue.schedule import WINDOW_MAX
from mesh.worker.shell import TIMEOUT_S
from mesh.worknode.syntax.text import parse_duration

# fmt: off
_AGENTS: Final = (
    Setting(
        "agent", Kind.TEXT, Change.NEVER, Group.AGENTS,
        "Run this coding agent for each task. Arguments after -- are passed to it; for `custom` "
        "they are its command, which reads the prompt and prints its answer.",
        choices=tuple(AGENTS), is_bare_only=True,
    ),
    Setting(
        "agent-command", Kind.TEXT, Change.NEVER, Group.AGENTS,
        "The agent's arguments, or for `custom` its command, quoted as for a shell.",
        option=False, is_bare_only=True,
    ),
    Setting(
        f"models.{AGENT}.plan", Kind.SEQUENCE, Change.ACCEPT, Group.AGENTS,
        "The ladder of models with which this agent plans goals.",
        option=False, validate=validation.model,
    ),
    Setting(
        f"models.{AGENT}.implement", Kind.SEQUENCE, Change.ACCEPT, Group.AGENTS,
        "The ladder of models with which this agent works on tasks.",
        option=False, validate=validation.model,
    ),
    Setting(
        f"models.{AGENT}.review", Kind.SEQUENCE, Change.ACCEPT, Group.AGENTS,
        "The ladder of models with which this agent reviews deliveries.",
        option=False, validate=validation.model,
    ),
    Setting(
        f"models.{AGENT}.judge", Kind.SEQUENCE, Change.ACCEPT, Group.AGENTS,
        "The ladder of models with which this agent judges goals. Default: that for planning.",
        option=False, validate=validation.model,
    ),
    Setting(
        "fallback", Kind.SEQUENCE, Change.NEVER, Group.AGENTS,
        "Run this agent, or model, during a quota or an outage of those before it.",
        metavar="AGENT[:MODEL]",
    ),
    Setting(
        "reserve", Kind.INTEGER, Change.NEVER, Group.AGENTS,
        "Start no run while less than this share of a subscription's allowance is left, and go on "
        "at its reset. For Claude Code and Codex.",
        bounds=(0, 99), metavar="PERCENT",
    ),
    Setting(
        "paid-credits", Kind.FLAG, Change.NEVER, Group.AGENTS,
        "Go on with paid credits when a subscription is used up, instead of pausing until its "
        "reset. For Claude Code and Codex.",
    ),
    Setting(
        "free-models", Kind.SET, Change.NEVER, Group.AGENTS,
        "This machine's runs on these models cost no dollars, and count only as runs and tokens.",
        option=False, git="freeModel",
    ),
    Setting(
        "stall", Kind.TEXT, Change.FOLLOW, Group.AGENTS,
        "Fail a task's attempt after this long without output; 0s for never. Default: 30m with "
        "--agent, otherwise never.",
        metavar="TIME", validate=parse_duration,
    ),
)

_LANDING: Final = (
    Setting(
        "target", Kind.TEXT, Change.ACCEPT, Group.LANDING,
        "Merge finished work into this branch and push it. Implies --worktree.",
        option="--land", metavar="BRANCH", validate=validation.git_name,
        is_for_landers=False, is_bare_only=True,
    ),
    Setting(
        "setup", Kind.TEXT, Change.FOLLOW, Group.LANDING,
        "Run this shell command in each new worktree, also before a check or gate.",
        metavar="COMMAND",
    ),
    Setting(
        "start", Kind.TEXT, Change.FOLLOW, Group.LANDING,
        "Run this shell command before each agent, check and gate, to start services that end with "
        "that run.",
        option=False, metavar="COMMAND",
    ),
    Setting(
        "env", Kind.SET, Change.ACCEPT, Group.LANDING,
        "Set these variables in each run: the section `[env]`, or NAME=VALUE in git. `$MESH_PORT` "
        "is the first of the run's ten ports.",
        option=False, validate=validation.assignment,
    ),
    Setting(
        "check", Kind.TEXT, Change.FOLLOW, Group.LANDING,
        "Push a merge only if this shell command succeeds on it.",
        metavar="COMMAND",
    ),
    Setting(
        "check-timeout", Kind.INTEGER, Change.FOLLOW, Group.LANDING,
        "Stop a check, set-up, gate or hook after this long.",
        default=TIMEOUT_S, bounds=(1, None), metavar="SECONDS",
    ),
    Setting(
        "via", Kind.TEXT, Change.ACCEPT, Group.LANDING,
        "Exchange commits through this git remote (default: origin), or with `mesh` through the "
        "mesh itself, where every member can read them.",
        metavar="REMOTE|mesh", validate=validation.git_name,
    ),
    Setting(
        "squash", Kind.FLAG, Change.FOLLOW, Group.LANDING,
        "Land each task as one commit instead of a merge.",
    ),
    Setting(
        "stack", Kind.FLAG, Change.FOLLOW, Group.LANDING,
        "Also start tasks whose prerequisites only wait to land.",
        is_for_landers=False,
    ),
    Setting(
        "protect", Kind.SET, Change.FOLLOW_MORE, Group.LANDING,
        "Land a change to these files only after a person approves it.",
        metavar="PATTERN", validate=lambda pattern: parse_protected([pattern]),
    ),
    Setting(
        "tests", Kind.SET, Change.FOLLOW_MORE, Group.LANDING,
        "Check a change that edits or removes these files with their earlier versions too.",
        option=False, validate=lambda pattern: parse_protected([pattern]),
    ),
    Setting(
        "repair", Kind.FLAG, Change.ACCEPT, Group.LANDING,
        "Create a repair task when the target itself fails the check.",
        default=True,
    ),
    Setting(
        "keep", Kind.SET, Change.FOLLOW, Group.LANDING,
        "Keep these ignored paths, such as node_modules, from one check to the next.",
        option=False,
    ),
    Setting(
        "reuse-worktrees", Kind.FLAG, Change.ACCEPT, Group.LANDING,
        "With 1,000 files or more, make new worktrees from the files of earlier ones. After "
        "`mesh setup`, also keep what `setup` has installed.",
        option=False, default=True,
    ),
    Setting(
        "copy", Kind.SET, Change.ASK, Group.LANDING,
        "Copy these uncommitted files, such as .env, into tasks' worktrees. After `mesh setup`, "
        "also folders and patterns, and also for checks and reviewers.",
        option=False, validate=validation.inner_path,
    ),
    Setting(
        "commit-output", Kind.FLAG, Change.ACCEPT, Group.LANDING,
        "Put a task command's output into the message of its landing, or its pull request.",
        option=False,
    ),
    Setting(
        "share-diffs", Kind.FLAG, Change.ACCEPT, Group.LANDING,
        "Attach patches and check output to tasks, where every member can read them.",
        option=False, default=True,
    ),
)

_PULL_REQUESTS: Final = (
    Setting(
        "pull-request", Kind.FLAG, Change.ACCEPT, Group.PULL_REQUESTS,
        "Land through pull requests on GitHub, Gitea or Forgejo. The token is in GH_TOKEN or "
        "GITEA_TOKEN.",
    ),
    Setting(
        "merge", Kind.FLAG, Change.ACCEPT, Group.PULL_REQUESTS,
        "Merge a pull request once its CI has passed and the forge's rules allow it.",
    ),
    Setting(
        "open-stacks", Kind.FLAG, Change.ACCEPT, Group.PULL_REQUESTS,
        "Open a stacked task's pull request at once, against its prerequisite's branch.",
    ),
    Setting(
        "issues", Kind.TEXT, Change.ACCEPT, Group.PULL_REQUESTS,
        "Make a task of each issue that someone with write access gives this label.",
        metavar="LABEL", validate=validation.label,
    ),
    Setting(
        "ignore-jobs", Kind.SET, Change.ACCEPT, Group.PULL_REQUESTS,
        "Do not count the CI jobs that match these patterns.",
        option=False, git="ignoreJob",
    ),
    Setting(
        "review-apps", Kind.SET, Change.ACCEPT, Group.PULL_REQUESTS,
        "Pass the reviews of these apps to the agent.",
        option=False, git="reviewApp",
    ),
    Setting(
        "forge-url", Kind.TEXT, Change.NEVER, Group.PULL_REQUESTS,
        "The repository's web page, if it does not follow from the git remote.",
        metavar="URL",
    ),
    Setting(
        "forge-token-command", Kind.TEXT, Change.NEVER, Group.PULL_REQUESTS,
        "Get the forge's token from the output of this shell command.",
        option=False,
    ),
    Setting(
        "forge-poll", Kind.NUMBER, Change.NEVER, Group.PULL_REQUESTS,
        "Read the forge this often.",
        default=30, bounds=(0.1, 3_600), metavar="SECONDS",
    ),
)

_SANDBOX: Final = (
    Setting(
        "sandbox", Kind.FLAG, Change.ACCEPT, Group.SANDBOX,
        "Confine agents, checks and hooks to their worktree, task and listed hosts, with "
        "bubblewrap or, on macOS, sandbox-runtime. `mesh sandbox` tries the policy. Default: on "
        "for agents, and for the checks of a clone that has an agent.",
    ),
    Setting(
        "sandbox.hosts", Kind.SET, Change.ACCEPT, Group.SANDBOX,
        "Let confined commands reach these hosts, or sets of them such as @npm.",
        option=False, git="allowHost", validate=validation.host,
    ),
    Setting(
        "sandbox.env", Kind.SET, Change.ASK, Group.SANDBOX,
        "Let confined commands see these variables.",
        option=False, git="allowEnv", validate=validation.variable,
    ),
    Setting(
        "sandbox.read", Kind.SET, Change.ASK, Group.SANDBOX,
        "Let confined commands read these files and folders.",
        option=False, git="allowRead",
    ),
    Setting(
        "sandbox.write", Kind.SET, Change.ASK, Group.SANDBOX,
        "Let confined commands change these files and folders.",
        option=False, git="allowWrite",
    ),
    Setting(
        "sandbox.local-binding", Kind.FLAG, Change.ACCEPT, Group.SANDBOX,
        "Let commands listen on local ports under sandbox-runtime.",
        option=False, git="allowLocalBinding",
    ),
    Setting(
        "allow-system-trust", Kind.FLAG, Change.NEVER, Group.SANDBOX,
        "On macOS, let commands have the system verify certificates, as Go does. That service can "
        "reach any host.",
        option=False,
    ),
    Setting(
        "sandbox-tool", Kind.TEXT, Change.NEVER, Group.SANDBOX,
        "Confine with bubblewrap or srt. Default: srt on macOS, otherwise bubblewrap.",
        option=False, choices=("bubblewrap", "srt"),
    ),
    Setting(
        "wrap", Kind.TEXT, Change.NEVER, Group.SANDBOX,
        "Confine with another tool, such as a container, by putting this before each command.",
        metavar="COMMAND",
    ),
    Setting(
        "trust", Kind.SET, Change.NEVER, Group.SANDBOX,
        "Take only tasks whose instructions this member or you wrote. `me` trusts nobody else, "
        "and `author:NAME` an author of imported issues.",
        metavar="MEMBER", is_for_landers=False,
    ),
)

_MACHINE: Final = (
    Setting(
        "check-jobs", Kind.INTEGER, Change.NEVER, Group.MACHINE,
        "Check this many deliveries at once in this clone.",
        default=1, bounds=(1, WINDOW_MAX),
    ),
    Setting(
        "push-rate", Kind.INTEGER, Change.NEVER, Group.MACHINE,
        "Push to the git server at most this many times a minute from this clone; 0 for no limit. "
        "Default: 6 for github.com, otherwise 0.",
        bounds=(0, None), metavar="PUSHES",
    ),
    Setting(
        "keep-awake", Kind.FLAG, Change.NEVER, Group.MACHINE,
        "Keep this machine from going to sleep while there is work.",
        default=True,
    ),
)
# fmt: on

ROWS: Final = (*_AGENTS, *_LANDING, *_PULL_REQUESTS, *_SANDBOX, *_MACHINE)
#: By name. A row for any agent is here once for each.
SETTINGS: Final = {
    name: evolve(row, name=name)
    for row in ROWS
    for name in (row.name.replace(AGENT, agent) for agent in AGENTS)
}
