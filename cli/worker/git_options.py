"""The options that `mesh work` and `mesh land` share."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import click

from cli.worker.repository_option import RepositoryOption
from mesh.worker.queue.schedule import WINDOW_MAX
from mesh.worker.shell import TIMEOUT_S


def git_options(command: Callable[..., Any]) -> Any:
    """Add the options for worktrees and landing to *command*."""
    for option in (
        click.option(
            "--protect",
            cls=RepositoryOption,
            multiple=True,
            metavar="PATTERN",
            help="Land a change to these files only after a person approves it. Repeatable.",
        ),
        click.option(
            "--repair/--no-repair",
            cls=RepositoryOption,
            default=True,
            help="Create a repair task when the target itself fails the check (the default).",
        ),
        click.option(
            "--squash/--no-squash",
            cls=RepositoryOption,
            help="Land each task as one commit instead of a merge.",
        ),
        click.option(
            "--check-jobs",
            cls=RepositoryOption,
            type=click.IntRange(1, WINDOW_MAX),
            default=1,
            show_default=True,
            help="Check this many deliveries at once in this clone.",
        ),
        click.option(
            "--setup",
            metavar="COMMAND",
            help="Run this shell command in each new worktree. Default: `git config mesh.setup`.",
        ),
        click.option(
            "--via",
            metavar="REMOTE|mesh",
            help="Exchange commits through this git remote (default: origin), or with `mesh` "
            "through the mesh itself, where every member can read them.",
        ),
        click.option(
            "--check-timeout",
            cls=RepositoryOption,
            type=click.IntRange(1),
            default=TIMEOUT_S,
            show_default=True,
            metavar="SECONDS",
            help="Stop the --check and --setup commands after this long.",
        ),
        click.option(
            "--check",
            metavar="COMMAND",
            help="Push a merge only if this shell command succeeds on it.",
        ),
    ):
        command = option(command)
    return command
