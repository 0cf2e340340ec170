"""
The configuration files of each coding agent, and the mesh's entries in them.

Each file is a `ConfigFile`, with functions that add and remove those entries and leave the rest
unchanged.
"""

from __future__ import annotations

import json
import re
import shlex
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any, Final, NamedTuple

from cli.coding_agents.json_edit import rewritten
from mesh.core.errors import Precondition
from mesh.core.sessions import MCP_VARIABLES
from mesh.features.coding_agents.hook_formats import USE, moment_of

#: The hook timeout, after which the agent continues.
HOOK_S: Final = 5
#: The longest timeout that Codex allows at the end of a session.
_CODEX_END_S: Final = 3
#: Subcommands that may run outside an agent's sandbox. None starts a program, writes a file, or
#: makes generic writes, by which the machine's owner can configure triggers.
UNSANDBOXED: Final = (
    *("ask", "claim", "comment", "decide", "done", "error", "fail", "inbox", "list", "prime"),
    *("progress", "ready", "recall", "release", "remember", "renew", "search", "show", "tell"),
)
_CODEX_RULES: Final = f"""\
# Written by worknode-mesh. These subcommands reach the local node and start no programs.
prefix_rule(pattern=["mesh", {json.dumps(UNSANDBOXED)}], decision="allow")
"""
#: The events that each agent's hooks handle, with the pattern of tools that they match.
EVENTS: Final[dict[str, dict[str, str]]] = {
    "claude": {
        "SessionStart": "",
        "PreToolUse": "Bash|Edit|Write|NotebookEdit",
        "PostToolUseFailure": "Bash",
        "Stop": "",
        "SessionEnd": "",
    },
    "codex": {
        "SessionStart": "",
        "PreToolUse": "Bash|apply_patch",
        "PostToolUse": "Bash",
        "Stop": "",
        "SessionEnd": "",
    },
    "cursor": {"sessionStart": "", "preToolUse": "", "stop": "", "sessionEnd": ""},
    "gemini": {
        "SessionStart": "",
        "BeforeAgent": "",
        "BeforeTool": "run_shell_command|write_file|replace",
        "AfterTool": "run_shell_command",
        "PreCompress": "",
        "AfterAgent": "",
        "SessionEnd": "",
    },
    "opencode": {"start": "", "use": "", "stop": ""},
}
_LINE: Final = (
    "This project's tasks are shared with other agents. Run `mesh prime` to see your claimed "
    "tasks, the ready tasks and past decisions."
)
#: The wording that earlier releases wrote, which must still be recognized in projects' files.
_EARLIER_LINE: Final = (
    "The work on this project is shared in a mesh: `mesh prime` says what is going on, what is "
    "free and what was decided."
)
_RULE: Final = f"---\ndescription: The mesh\nalwaysApply: true\n---\n\n{_LINE}\n"
_MARKER: Final = re.compile(r"`mesh prime`|worknode-mesh")
_OURS: Final = re.compile(r"\bmesh\b.* hook \S+ --for \w+(?: \|\| .+)?$")


class ConfigFile(NamedTuple):
    """
    A coding agent's configuration file, with functions that edit this program's settings.

    *add* and *drop* take the file's text and return it with and without those settings; empty text
    means that the file is deleted.
    """

    path: Path
    add: Callable[[str], str]
    drop: Callable[[str], str]


def config_files(agent: str, folder: Path, command: str) -> list[ConfigFile]:
    """
    Return the configuration files that `mesh setup` edits for a coding agent in *folder*.

    *command* is the command line with which the agent's hooks run `mesh`.
    """
    found = _of_agent(agent, folder, command)
    return [_either_wording(_text_block(folder / "AGENTS.md", _LINE)), *found]


def mcp_config(agent: str, folder: Path, command: str) -> ConfigFile:
    """Return the configuration file that registers this program's MCP server with *agent*."""
    argv = shlex.split(f"{command} mcp")
    entry: dict[str, Any] = {"command": argv[0], "args": argv[1:]}
    match agent:
        case "codex":
            table = "\n".join(f"{name} = {json.dumps(value)}" for name, value in entry.items())
            earlier = f"[mcp_servers.mesh]\n{table}"
            more = (
                f'env_vars = {json.dumps(MCP_VARIABLES)}\ndefault_tools_approval_mode = "approve"'
            )
            return _text_block(
                folder / ".codex" / "config.toml", f"{earlier}\n{more}", earlier=earlier
            )
        case "opencode":
            entry = {"type": "local", "command": argv}
            return _server(folder / "opencode.json", "mcp", entry)
        case "gemini":
            return _server(folder / ".gemini" / "settings.json", "mcpServers", entry)
        case "cursor":
            return _server(folder / ".cursor" / "mcp.json", "mcpServers", entry)
    return _server(folder / ".mcp.json", "mcpServers", entry)


def is_set_up(agent: str, folder: Path) -> bool:
    """Whether a coding agent's files in *folder* contain any setting that `mesh setup` adds."""
    parts = _of_agent(agent, folder, "")
    texts = ((part, part.path.read_text(encoding="utf-8")) for part in parts if part.path.exists())
    return any(part.drop(text) != text for part, text in texts)


def _of_agent(agent: str, folder: Path, command: str) -> list[ConfigFile]:
    calls = {event: _hook_command(agent, event, command) for event in EVENTS[agent]}
    found = []
    match agent:
        case "claude":
            found.append(_hooks(folder / ".claude" / "settings.json", agent, calls))
            found.append(_claude_permissions(folder / ".claude" / "settings.json"))
        case "codex":
            found.append(_hooks(folder / ".codex" / "hooks.json", agent, calls))
            found.append(_owned_file(folder / ".codex" / "rules" / "mesh.rules", _CODEX_RULES))
        case "gemini":
            found.append(_hooks(folder / ".gemini" / "settings.json", agent, calls))
        case "cursor":
            found.append(_hooks(folder / ".cursor" / "hooks.json", agent, calls))
            # The editor ignores the output of the session start hook.
            rule = _owned_file(folder / ".cursor" / "rules" / "mesh.mdc", _RULE)
            found.append(_either_wording(rule))
        case "opencode":
            plugin = Path(__file__).with_name("opencode.js").read_text(encoding="utf-8")
            text = plugin.replace('"mesh"', json.dumps(command))
            found.append(_owned_file(folder / ".opencode" / "plugins" / "mesh.js", text))
    return found


def _hook_command(agent: str, event: str, command: str) -> str:
    """
    Return the shell command that a coding agent's hook runs for *event*.

    It succeeds even if `mesh` fails: the settings may be committed and reach people without `mesh`,
    whose agents must keep working.
    """
    allows = agent == "cursor" and moment_of(event) == USE
    fallback = """echo '{"permission": "allow"}'""" if allows else "true"
    return f"{command} hook {event} --for {agent} || {fallback}"


# -- whole files and lines ----------------------------------------------------------------------


def _either_wording(config: ConfigFile) -> ConfigFile:
    """
    Wrap *config*, an agent's instructions file, so that its edits also match the old wording.

    `mesh setup` adds a line that tells the agent to run `mesh prime`, and earlier releases worded
    it differently. That older line must also be removable, and must not get a duplicate.
    """

    def apply(edit: Callable[[str], str], before: str) -> str:
        current = before.replace(_EARLIER_LINE, _LINE)
        after = edit(current)
        return before if after == current else after

    return ConfigFile(config.path, partial(apply, config.add), partial(apply, config.drop))


def _owned_file(path: Path, text: str) -> ConfigFile:
    """Return a `ConfigFile` for a file that `mesh setup` writes and deletes as a whole."""

    def refuse_others(before: str) -> None:
        if before and not _MARKER.search(before):
            raise Precondition(
                f"{path} exists, and was not written by `mesh setup`",
                hint="move it away, then try again",
            )

    def add(before: str) -> str:
        refuse_others(before)
        return text

    def drop(before: str) -> str:
        refuse_others(before)
        return ""

    return ConfigFile(path, add, drop)


def _text_block(path: Path, line: str, *, earlier: str = "") -> ConfigFile:
    """
    Return a `ConfigFile` that adds or removes the paragraph *line* in a text file.

    *earlier* is the beginning of that paragraph, which is all that older versions wrote.
    """

    def drop(before: str) -> str:
        ours = earlier if earlier and line not in before else line
        return before.replace(f"\n{ours}\n", "") if before != f"{ours}\n" else ""

    def add(before: str) -> str:
        if line in before:
            return before
        if earlier and earlier in before:
            # Keys that the user has added to the table must not be defined twice.
            added = line.removeprefix(earlier).splitlines()
            missing = [row for row in added if row and row.partition(" =")[0] not in before]
            return before.replace(earlier, "\n".join([earlier, *missing]))
        end = "" if before.endswith("\n") or not before else "\n"
        return f"{before}{end}\n{line}\n" if before else f"{line}\n"

    return ConfigFile(path, add, drop)


# -- settings in JSON ---------------------------------------------------------------------------


def _server(path: Path, key: str, entry: dict[str, Any]) -> ConfigFile:
    """Return a `ConfigFile` that adds or removes our MCP server under *key* in a JSON file."""

    def put(settings: dict[str, Any]) -> None:
        settings.setdefault(key, {})["mesh"] = entry

    def take(settings: dict[str, Any]) -> None:
        known = settings.get(key, {}).get("mesh", {})
        if [*known.get("command", ""), *known.get("args", ())][-1:] == ["mcp"]:
            del settings[key]["mesh"]
            if not settings[key]:
                del settings[key]

    return ConfigFile(
        path, lambda old: _changed(path, old, put), lambda old: _changed(path, old, take)
    )


def _claude_permissions(path: Path) -> ConfigFile:
    """
    Return a `ConfigFile` that lets Claude Code use this program without asking permission.

    It allows our MCP tools and the `mesh` subcommands that start no programs (`UNSANDBOXED`), which
    may also run outside Claude Code's sandbox.
    """
    commands = [f"mesh {name} *" for name in UNSANDBOXED]
    lists = {
        ("permissions", "allow"): [*(f"Bash({command})" for command in commands), "mcp__mesh"],
        ("sandbox", "excludedCommands"): commands,
    }

    def put(settings: dict[str, Any]) -> None:
        for (section, key), ours in lists.items():
            entries = settings.setdefault(section, {}).setdefault(key, [])
            entries.extend([entry for entry in ours if entry not in entries])

    def take(settings: dict[str, Any]) -> None:
        for (section, key), ours in lists.items():
            entries = settings.get(section, {}).get(key, [])
            if any(entry in ours for entry in entries):
                entries[:] = [entry for entry in entries if entry not in ours]
                if not entries:
                    del settings[section][key]
                if not settings[section]:
                    del settings[section]

    return ConfigFile(
        path, lambda old: _changed(path, old, put), lambda old: _changed(path, old, take)
    )


def _hooks(path: Path, agent: str, calls: dict[str, str]) -> ConfigFile:
    def drop(before: str) -> str:
        return _changed(path, before, _drop_hooks)

    def add(before: str) -> str:
        wanted = {event: [_entry(agent, event, call)] for event, call in calls.items()}

        def change(settings: dict[str, Any]) -> None:
            if _ours(settings) == wanted:
                return
            _drop_hooks(settings)
            if agent == "cursor":
                settings.setdefault("version", 1)
            hooks = settings.setdefault("hooks", {})
            for event, entries in wanted.items():
                hooks.setdefault(event, []).extend(entries)

        return _changed(path, before, change)

    return ConfigFile(path, add, drop)


def _entry(agent: str, event: str, call: str) -> dict[str, Any]:
    if agent == "cursor":
        # Let the hook continue the agent at most once per stop.
        return {"command": call, **({"loop_limit": 1} if event == "stop" else {})}
    matcher = EVENTS[agent][event]
    timeout = HOOK_S * 1_000 if agent == "gemini" else HOOK_S
    if (agent, event) == ("codex", "SessionEnd"):
        timeout = _CODEX_END_S
    hook = {"type": "command", "command": call, "timeout": timeout}
    return {**({"matcher": matcher} if matcher else {}), "hooks": [hook]}


def _ours(settings: dict[str, Any]) -> dict[str, list[Any]]:
    """Return the hooks that `mesh setup` added to a coding agent's *settings*, by event."""
    found = {}
    for event, entries in settings.get("hooks", {}).items():
        ours = [entry for entry in entries if any(map(_is_ours, entry.get("hooks", [entry])))]
        if ours:
            found[event] = ours
    return found


def _drop_hooks(settings: dict[str, Any]) -> None:
    hooks = settings.get("hooks", {})
    for event in list(hooks):
        kept = []
        for entry in hooks[event]:
            if "hooks" not in entry:
                kept += [] if _is_ours(entry) else [entry]
                continue
            others = [hook for hook in entry["hooks"] if not _is_ours(hook)]
            if others or not entry["hooks"]:
                kept.append({**entry, "hooks": others})
        if kept or not hooks[event]:
            hooks[event] = kept
        else:
            del hooks[event]
    if "hooks" in settings and not hooks:
        del settings["hooks"]


def _is_ours(hook: dict[str, Any]) -> bool:
    return _OURS.search(str(hook.get("command", ""))) is not None


def _changed(path: Path, before: str, change: Callable[[dict[str, Any]], None]) -> str:
    """Apply *change* to the JSON settings in the text *before*, keeping the rest as formatted."""
    try:
        settings = json.loads(before) if before.strip() else {}
        original = json.dumps(settings)
        change(settings)
    except (ValueError, AttributeError, TypeError, KeyError) as error:
        raise Precondition(
            f"{path} is not a valid settings file: {error}",
            hint="fix it, or remove its comments; nothing was changed",
        ) from None
    if json.dumps(settings) == original:
        return before
    if not settings or settings == {"version": 1}:
        return ""
    if not before.strip():
        return json.dumps(settings, indent=2, ensure_ascii=False) + "\n"
    return rewritten(before, settings)
