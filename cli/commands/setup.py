"""`mesh setup`: set a repository up, or add the mesh to a coding agent's settings."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import Any

import click

from cli.app import App
from cli.coding_agents import hook_activity
from cli.coding_agents.agent_files import ConfigFile, config_files, is_set_up, mcp_config
from cli.coding_agents.mesh_command import mesh_command
from cli.parsing.options import command
from mesh.core.errors import LocalError, UsageError
from mesh.operations.specs.memory import TOOLS
from mesh.storage.errors import HomeMissing
from mesh.storage.replacing import replace_file

_NEXT = {
    "codex": "next: start codex here, and trust the hooks in /hooks",
    "opencode": "next: restart opencode",
}


class _Agent(click.Choice):  # type: ignore[type-arg]
    """The first argument. After --agent it is the first word of that agent's command instead."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        is_word = ctx is not None and isinstance(ctx.params.get("runs"), str)
        return value if is_word else super().convert(value, param, ctx)


@command("setup")
@click.argument("agent", type=_Agent(TOOLS), required=False, metavar="[AGENT]")
@click.argument("words", nargs=-1, metavar="[-- COMMAND…]", type=click.UNPROCESSED)
@click.option("--yes", "-y", is_flag=True, help="Do not ask. For scripts.")
@click.option(
    "--agent",
    "runs",
    metavar="NAME",
    is_eager=True,
    help="Have `mesh work` run this coding agent, with the arguments after --; for `custom` they "
    "are its command. Default: one that is installed.",
)
@click.option(
    "--unattended",
    is_flag=True,
    help="Start plans and requests for files without your approval, within a hard budget.",
)
@click.option(
    "--budget",
    metavar="USD",
    help="With --unattended, stop the agents at this cost a day. Default: as before, or 50.",
)
@click.option(
    "--draft",
    is_flag=True,
    help="Have the agent draft the project file's commands from the repository's CI and "
    "instructions.",
)
@click.option(
    "--left-out", is_flag=True, help="List all that set-up leaves out of the check; change nothing."
)
@click.option(
    "--check",
    is_flag=True,
    help="With AGENT, only check its settings; exit with 1 if they are incomplete.",
)
@click.option("--mcp", is_flag=True, help="With AGENT, also register the MCP server, `mesh mcp`.")
@click.option(
    "--remove",
    is_flag=True,
    help="Undo this clone's set-up, and keep all work. With AGENT, remove only its hooks.",
)
def setup(
    app: App,
    *,
    agent: str | None,
    words: tuple[str, ...],
    yes: bool,
    runs: str | None,
    unattended: bool,
    draft: bool,
    left_out: bool,
    budget: str | None,
    **hooks: bool,
) -> int:
    """
    Set this repository up for `mesh work`, or connect your own sessions of AGENT.

    It does whatever is missing: it creates a mesh, starts the node, creates and links the project,
    and proposes .mesh/project.toml or shows the one that exists. It asks first, and commits
    nothing. A trial run then tests the set-up command, the check and the agent's login, confined;
    the exit code is 1 if that fails. To use another machine's mesh, run `mesh join` first.

    With AGENT (claude, codex, cursor, gemini or opencode), it only adds hooks to that agent's
    settings in this project. They give the agent an overview of its tasks (`mesh prime`) at the
    start, tell it when it has lost a task or an error has a known fix, and remind it of the tasks
    that it claimed. Claude Code and Codex may also run the everyday subcommands outside their
    sandboxes, but none that start programs. Other settings are kept.
    """
    if budget is not None and not unattended:
        raise UsageError(
            "--budget needs --unattended",
            hint="add it; or, to keep approvals: mesh budget set PROJECT --cost USD",
        )
    if left_out:
        return _list_omissions(
            app, is_alone=not any((agent, runs, unattended, draft, *hooks.values()))
        )
    if agent is not None and runs is None:
        option = ""
        if draft or unattended:
            option = "--draft" if draft else "--unattended"
        _refuse_for_hooks(agent, words, option)
        return _connect(app, agent, **hooks)
    for name in filter(hooks.__getitem__, ("check", "mcp")):
        raise UsageError(
            f"--{name} is for an agent's hooks, so it needs AGENT",
            hint=f"use: mesh setup {'|'.join(TOOLS)} --{name}",
        )
    if hooks["remove"]:
        if unattended or draft or runs is not None:
            raise UsageError("--remove sets nothing up", hint="use it alone: mesh setup --remove")
        from cli.commands.clone_setup.removal import remove  # noqa: PLC0415 - loads the worker

        return remove(app)
    from cli.commands.clone_setup.run import set_up  # noqa: PLC0415 - as above
    from cli.commands.clone_setup.unattended import Unattended, parse_usd  # noqa: PLC0415

    wish = Unattended(None if budget is None else parse_usd(budget)) if unattended else None
    words = words if agent is None else (agent, *words)
    return set_up(app, runs, words, is_confirmed=yes, drafts=draft, wish=wish)


def _list_omissions(app: App, *, is_alone: bool) -> int:
    if not is_alone:
        raise UsageError("--left-out sets nothing up", hint="use it alone: mesh setup --left-out")
    from cli.commands.clone_setup.run import list_omissions  # noqa: PLC0415 - loads the worker

    return list_omissions(app)


def _refuse_for_hooks(agent: str, words: tuple[str, ...], option: str) -> None:
    if option:
        raise UsageError(
            f"`mesh setup {agent}` only adds hooks, so it takes no {option}",
            hint=f"use: mesh setup {option} --agent {agent}",
        )
    if words:
        raise UsageError(
            f"`mesh setup {agent}` takes no further argument, but got {words[0]!r:.80}",
            hint=f"to pass it to the worker's agent: mesh setup --agent {agent} -- ARGUMENTS",
        )


def _connect(app: App, agent: str, *, check: bool, mcp: bool, remove: bool) -> int:
    if check and remove:
        raise UsageError("--check and --remove cannot be combined", hint="omit one of them")
    folder = _project(Path.cwd())
    call = mesh_command(app)
    configs = config_files(agent, folder, call)
    if remove and any(is_set_up(other, folder) for other in TOOLS if other != agent):
        # Keep the instruction line that all agents share.
        configs = configs[1:]
    if mcp or remove:
        configs.append(mcp_config(agent, folder, call))
    changed = _changes(configs, remove=remove)
    files = [str(part.path.relative_to(folder)) for part, _ in changed]
    data = {
        "agent": agent,
        "folder": str(folder),
        "files": list(dict.fromkeys(str(part.path.relative_to(folder)) for part in configs)),
        "changed": files,
        "is_set_up": not remove if not check else not changed,
    }
    if check:
        missing = ", ".join(files)
        app.done(data, f"not set up: {missing}" if missing else "set up", code=int(bool(changed)))
        return int(bool(changed))
    for part, new in changed:
        _write(part, new)
    with suppress(HomeMissing):
        hook_activity.record_setup(
            app.home.open(app.home.path).path, agent, folder, is_set_up=not remove
        )
    names = ", ".join(files) or "nothing to change"
    lines = [f"✓ {agent} {'is disconnected' if remove else 'is connected to the mesh'}: {names}"]
    lines += [f"  {_NEXT[agent]}"] if agent in _NEXT and not remove else []
    app.done(data, "\n".join(lines))
    return 0


def _changes(configs: list[ConfigFile], *, remove: bool) -> list[tuple[ConfigFile, str]]:
    """Return the configuration files that need to change, with their new text. Writes nothing."""
    found = {part.path: _read(part.path) for part in configs}
    before = dict(found)
    for part in configs:
        # Hooks and MCP servers may share a file.
        found[part.path] = (part.drop if remove else part.add)(found[part.path])
    last = {part.path: part for part in configs}
    return [(last[path], text) for path, text in found.items() if text != before[path]]


def _project(start: Path) -> Path:
    """Return the root of the git work tree that contains *start*, or else *start* itself."""
    return next((folder for folder in (start, *start.parents) if (folder / ".git").exists()), start)


def _read(path: Path) -> str:
    try:
        return path.read_text(encoding="utf-8")
    except FileNotFoundError:
        return ""
    except (OSError, UnicodeDecodeError) as error:
        raise LocalError(
            f"{path} cannot be read: {error}",
            hint="check the file's permissions and encoding; nothing was changed",
        ) from error


def _write(part: ConfigFile, text: str) -> None:
    """Replace a configuration file with *text* atomically, or delete it if *text* is empty."""
    # Follow a symbolic link, so that the link itself is kept.
    path = part.path.resolve()
    if not text:
        path.unlink(missing_ok=True)
        with suppress(OSError):
            path.parent.rmdir()
        return
    path.parent.mkdir(parents=True, exist_ok=True)
    replace_file(path, text)
