"""The top-level click group. Commands are imported or built only when they run."""

from __future__ import annotations

import importlib
import sys
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from typing import Final

import click

from cli import interrupts
from cli.app import App
from cli.parsing import fast_path, suggestions
from cli.parsing.options import global_options, pass_app
from mesh.core.errors import LocalError
from mesh.operations.specs import GROUPS, OPERATIONS
from mesh.operations.version import VERSION
from mesh.storage.errors import HomeMissing

#: Hand-written commands: import path and summary. All others are built from operation specs.
HANDWRITTEN: Final[Mapping[str, tuple[str, str]]] = {
    "init": ("cli.commands.init:init", "Create a mesh with this machine as its first member."),
    "invite": ("cli.commands.cluster:invite", OPERATIONS["invite"].help),
    "join": ("cli.commands.join:join", "Join an existing mesh and copy its data."),
    "up": ("cli.commands.up_down:up", "Start the node in the background; `mesh down` stops it."),
    "relay": ("cli.commands.relay:relay", "Run a relay for machines behind NAT or a proxy."),
    "down": ("cli.commands.up_down:down", OPERATIONS["down"].help),
    "status": ("cli.commands.status:status", OPERATIONS["status"].help),
    "sync": ("cli.commands.cluster:sync", OPERATIONS["sync"].help),
    "leave": ("cli.commands.access:leave", OPERATIONS["leave"].help),
    "config": ("cli.commands.config:config", "Show or change the node's settings."),
    "service": ("cli.commands.service:service", "Run the node or a worker as a system service."),
    "upgrade": ("cli.commands.cluster:upgrade", OPERATIONS["upgrade"].help),
    "backup": ("cli.commands.backup:backup", OPERATIONS["backup"].help),
    "prune": ("cli.commands.prune:prune", OPERATIONS["prune"].help),
    "restore": ("cli.commands.backup:restore", "Restore a node's home from a backup."),
    "encryption": ("cli.commands.encryption:group", "Encrypt, lock or unlock the node's home."),
    "doctor": ("cli.commands.doctor:doctor", "Diagnose problems and repair the node's data."),
    "approve": ("cli.commands.approve:approve", OPERATIONS["approve"].help),
    "revoke": ("cli.commands.access:revoke", OPERATIONS["revoke"].help),
    "recover": ("cli.commands.access:recover", OPERATIONS["recover"].help),
    "adopt": ("cli.commands.access:adopt", OPERATIONS["adopt"].help),
    "audit": ("cli.commands.access:audit", OPERATIONS["audit"].help),
    "agents": ("cli.commands.status:agents", OPERATIONS["agents"].help),
    "work": ("cli.commands.work:work", "Have an agent or a command work on the tasks."),
    "sandbox": (
        "cli.commands.sandbox:sandbox",
        "Run a command confined, as `mesh work --sandbox` would.",
    ),
    "drain": ("cli.commands.drain:drain", "Let `mesh work` finish its running tasks and exit."),
    "wait": ("cli.commands.wait:wait", OPERATIONS["wait"].help),
    "setup": ("cli.commands.setup:setup", "Set this repository up for `mesh work`, and try it."),
    "install-hooks": (
        "cli.commands.git:install_hooks",
        "Install git hooks that record commits and failed checks.",
    ),
    "git-hook": ("cli.commands.git:git_hook", "Run the hooks of `install-hooks` (called by git)."),
    "land": ("cli.commands.landing:land", "Merge approved tasks into a git branch and push it."),
    "diff": ("cli.commands.landing:diff", OPERATIONS["diff"].help),
    "link": ("cli.commands.landing:link", OPERATIONS["link"].help),
    "spawn": ("cli.commands.processes:spawn", OPERATIONS["spawn"].help),
    "logs": ("cli.commands.processes:logs", OPERATIONS["logs"].help),
    "health": ("cli.commands.status:health", OPERATIONS["health"].help),
    "export": ("cli.commands.export:export", OPERATIONS["export"].help),
    "sql": ("cli.commands.export:sql", OPERATIONS["sql"].help),
    "import": ("cli.commands.imports:import_", "Import tasks from another tracker or a list."),
    "migrate": ("cli.commands.imports:migrate", "Move a SQLite task file into this mesh."),
    "bridge": ("cli.commands.bridge:bridge", "Share tasks with Claude Flow's agents."),
    "ui": ("cli.commands.ui:ui", OPERATIONS["ui"].help),
    "sim": ("cli.commands.sim:sim", "Simulate a mesh under faults, in virtual time."),
    "help": ("cli.commands.help:help_", "Show help for a command, or list all commands."),
}
#: The sections of `mesh help --all` and of the command reference.
_SECTIONS: Final = {
    "Plan work": (
        "create batch import show list tree search update edit comment dep move assign defer "
        "close cancel reopen archive delete unarchive attach file kind export migrate"
    ),
    "Work on a task": (
        "ready claim progress done fail release renew handoff steal wait ask escalate prime "
        "continue"
    ),
    "Run agents and land code": (
        "work drain land link sandbox setup install-hooks mcp bridge spawn register ps stop restart"
    ),
    "Review and follow": (
        "report ui review diff why answer questions redrive pause resume agents backlog regions "
        "artifacts usage log logs history watch order view sql"
    ),
    "Memory and messages": ("decide remember recall error tell inbox emit"),
    "Rules and automation": (
        "gate plan breakdown budget trigger escalation membrane levels voters"
    ),
    "Members and permissions": (
        "init invite join approve leave peers forget rename roles role grant restrict revoke "
        "adopt recover token audit redact"
    ),
    "Run a node": (
        "up down status sync health stats doctor config service upgrade backup restore encryption "
        "prune relay sim help"
    ),
}


def _summaries() -> dict[str, str]:
    """Return every command's summary, without importing the commands."""
    found = {name: line for name, (_, line) in HANDWRITTEN.items()}
    for operation in OPERATIONS.values():
        if operation.is_command:
            found.setdefault(operation.words[0], GROUPS.get(operation.words[0], operation.help))
    return found


SUMMARIES: Final[Mapping[str, str]] = _summaries()
COMMANDS: Final[Mapping[str, Sequence[str]]] = {
    title: names.split() for title, names in _SECTIONS.items()
}
#: The commands that `mesh help --all` leaves out.
CALLED_BY_PROGRAMS: Final = {"Called by programs": ("git-hook", "hook")}


#: The commands that `mesh --help` shows, which the guides use most. They must fit on one screen;
#: `mesh help --all` has the rest.
_COMMON: Final = {
    "Run coding agents in your repository": ("setup", "create", "work", "report"),
    "Follow and steer any work": (
        *("list", "show", "why", "ui", "review"),
        *("questions", "budget", "pause", "cancel"),
    ),
    "Run machines": ("init", "invite", "join", "up", "status", "steal", "sim"),
}


def write_commands(formatter: click.HelpFormatter, sections: Mapping[str, Iterable[str]]) -> None:
    """Write each section's commands with their summaries."""
    for title, names in sections.items():
        with formatter.section(title):
            formatter.write_dl([(name, SUMMARIES[name]) for name in names])


class _Commands(click.Group):
    """A group that loads its commands lazily."""

    def list_commands(self, ctx: click.Context) -> list[str]:  # noqa: ARG002 - click's signature
        return list(SUMMARIES)

    def get_command(
        self,
        ctx: click.Context,  # noqa: ARG002 - as above
        cmd_name: str,
    ) -> click.Command | None:
        if cmd_name in HANDWRITTEN:
            module, _, attribute = HANDWRITTEN[cmd_name][0].partition(":")
            found = getattr(importlib.import_module(module), attribute)
            assert isinstance(found, click.Command)
            return found
        from cli.parsing.from_spec import command_of, group_of  # noqa: PLC0415 - `--help` needs none

        if cmd_name in GROUPS:
            return group_of(cmd_name, fast_path.run_of)
        operation = OPERATIONS.get(cmd_name)
        if operation is None or not operation.is_command or len(operation.words) > 1:
            return None
        return command_of(operation, fast_path.run_of(operation))

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        name = args[0]
        if not name.startswith("-") and self.get_command(ctx, name) is None:
            raise suggestions.no_command(name, self.list_commands(ctx))
        return super().resolve_command(ctx, args)

    def format_commands(
        self,
        ctx: click.Context,  # noqa: ARG002 - as above
        formatter: click.HelpFormatter,
    ) -> None:
        write_commands(formatter, _COMMON)


@click.group(
    cls=_Commands,
    context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 100},
    epilog="Run `mesh help --all` to list every command, `mesh COMMAND --help` for one.",
)
@click.version_option(VERSION, prog_name="mesh", message="%(prog)s %(version)s")
@global_options
@pass_app
def mesh(_: App) -> None:
    """
    Share tasks among agents and people in a peer-to-peer mesh of machines.

    \b
    For Python programs, read `mesh help --page python-swarm` or `run-a-batch`.
    For coding agents, run `mesh setup`, or read `mesh help --page first-night`.
    """  # noqa: D301 - click keeps the lines after a backspace character


def run(app: App, arguments: Sequence[str]) -> int:
    """
    Parse *arguments* with click, run the `mesh` subcommand, and return its exit code.

    Raises:
        MeshError: The command failed or its arguments are invalid.
    """
    try:
        result = mesh.main(list(arguments), prog_name="mesh", standalone_mode=False, obj=app)
    except click.exceptions.NoArgsIsHelpError as error:
        if not arguments and sys.stdout.isatty():
            from cli import overview  # noqa: PLC0415 - only here

            with suppress(HomeMissing):
                return overview.show(app)
        print(error.format_message())
        return 2 if arguments else 0
    except click.ClickException as error:
        raise suggestions.to_usage_error(error) from None
    except click.Abort:
        raise LocalError(interrupts.INTERRUPTED) from None
    return result if isinstance(result, int) else 0
