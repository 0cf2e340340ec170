"""
The public surface of the importable version: commands, operations, tools, settings and Python API.

Run as a script, this prints one JSON object that maps each name to the facts that callers rely on:

    limit       an option, argument or parameter
    0=title     its position
    format=csv  an accepted value, or the value of an attribute
    limit:int   its type
    !title      it is required

Of the Python names, it prints only those that the user's pages show.
`record.py` runs this file against the release, so it imports nothing from `tests`.
"""

import inspect
import json
import pkgutil
import re
from importlib import import_module
from pathlib import Path

import click

from cli import group
from mesh.core.errors import MeshError
from worknode_mesh import FOLDER

PUBLIC_MODULES = (
    "capability",
    "crdt",
    "mesh",
    "mesh.api.sdk.documents",
    "mesh.core.errors",
    "mesh.testing",
    "worknode_mesh",
)
PUBLIC_OBJECTS = (
    "cli.start:main",
    "mesh.api.sdk.connection:connect",
    "mesh.api.sdk.session:Session",
    "mesh.api.sdk.verbs:Verbs",
    "mesh.api.sdk.work:Snooze",
    "mesh.api.sdk.work:Task",
    "mesh.core.writes:Create",
    "mesh.core.writes:SetRegister",
    "mesh.node.node:Node",
    "mesh.node.node:open_node",
    "mesh.node.subscriptions:Reset",
    "mesh.node.subscriptions:Subscription",
)


def surface() -> dict[str, set[str]]:
    [root] = {value for value in vars(group).values() if isinstance(value, click.Group)}
    entries = [*_command("command mesh", root), *_routes(), *_tools(), *_python()]
    entries += [("settings", import_module("cli.daemon.settings").SETTINGS)]
    entries += [("log events", _log_events())]
    return {name: set(facts) for name, facts in entries}


def breaks(old: dict[str, set[str]], new: dict[str, set[str]]) -> list[str]:
    """List the changes that break callers: removals and new requirements."""
    lines = [f"{name}: removed" for name in old.keys() - new.keys()]
    for name in old.keys() & new.keys():
        lost, added = old[name] - new[name], new[name] - old[name]
        lines += [f"{name}: lost {fact}" for fact in lost if not fact.startswith("!")]
        lines += [f"{name}: now requires {fact[1:]}" for fact in added if fact.startswith("!")]
    return sorted(lines)


def _command(name, command):
    context = click.Context(command)
    positional = [param for param in command.params if isinstance(param, click.Argument)]
    facts = []
    for param in command.params:
        is_positional = param in positional
        labels = [str(positional.index(param))] if is_positional else param.opts
        for label in (*labels, *param.secondary_opts):
            facts += [label, *(f"{label}={value}" for value in getattr(param.type, "choices", ()))]
        if param.required:
            # The first long spelling names it; later ones are aliases.
            facts.append("!" + next((one for one in labels if one.startswith("--")), labels[0]))
    yield name, facts
    if isinstance(command, click.Group):
        for word in command.list_commands(context):
            yield from _command(f"{name} {word}", command.get_command(context, word))


def _schema(properties, required):
    yield from (f"!{name}" for name in required)
    for name, schema in properties.items():
        types = schema.get("type", "any")
        yield from (
            f"{name}:{type_name}" for type_name in ([types] if isinstance(types, str) else types)
        )
        yield from (f"{name}={value}" for value in schema.get("enum", ()))
        for alternative in schema.get("anyOf", ()):
            yield from _schema({name: alternative}, ())


def _routes():
    document = import_module("mesh.api.http.openapi").document()
    for path, methods in document["paths"].items():
        for method, spec in methods.items():
            facts = [parameter["name"] for parameter in spec.get("parameters", ())]
            if content := spec.get("requestBody", {}).get("content", {}).get("application/json"):
                body = content["schema"]
                facts += _schema(body["properties"], body.get("required", ()))
            yield f"route {method.upper()} {path}", facts


def _tools():
    for name, tool in import_module("mesh.api.mcp.protocol").TOOLS.items():
        yield f"tool {name}", _schema(tool.arguments, tool.required)


def _log_events():
    """Read the manual's table of events, which `tests/test_docs.py` checks against the code."""
    for page in Path(FOLDER, "docs").rglob("*.md"):
        for cell in re.findall(r"\n\| (`[^|]+`) \| (?:info|warning|error) \|", page.read_text()):
            yield from re.findall(r"`([^`]+)`", cell)


def _python():
    names = list(PUBLIC_OBJECTS)
    for path in PUBLIC_MODULES:
        module = import_module(path)
        defined = [key for key, value in vars(module).items() if _module_of(value) == path]
        names += [f"{path}:{key}" for key in getattr(module, "__all__", defined) if key[0] != "_"]
    for name in names:
        yield from _object(f"python {name}", pkgutil.resolve_name(name))


def _module_of(value):
    return getattr(value, "__module__", None) or ""


def _is_ours(value):
    return _module_of(value).partition(".")[0] in PUBLIC_MODULES


def _object(name, value):
    facts = []
    if inspect.isfunction(inspect.unwrap(value)):
        facts += _parameters(value)
    elif inspect.isclass(value) and _is_ours(value):
        if _is_ours(value.__init__):
            facts += _parameters(value.__init__)
        if issubclass(value, MeshError):
            facts += [f"{key}={getattr(value, key)}" for key in ("code", "exit_code", "retryable")]
        # Members inherited from the standard library vary with the Python version.
        members = {key for base in value.__mro__ if _is_ours(base) for key in vars(base)}
        for key in {*members, *getattr(value, "__members__", ())}:
            if not key.startswith("_"):
                facts.append(f".{key}")
                if inspect.isroutine(method := getattr(value, key)) and _is_ours(method):
                    yield f"{name}.{key}", _parameters(method)
    yield name, facts


def _parameters(function):
    parameters = [p for p in inspect.signature(function).parameters.values() if p.name != "self"]
    for index, parameter in enumerate(parameters):
        if parameter.kind in {parameter.VAR_POSITIONAL, parameter.VAR_KEYWORD}:
            yield "*" if parameter.kind is parameter.VAR_POSITIONAL else "**"
            continue
        yield parameter.name
        if parameter.kind is not parameter.KEYWORD_ONLY:
            yield f"{index}={parameter.name}"
        if parameter.default is parameter.empty:
            yield f"!{parameter.name}"


def shown(entries: dict[str, set[str]], words: set[str]) -> dict[str, set[str]]:
    """Leave out the Python names and attributes that are not among the manual's *words*."""
    return {
        name: {fact for fact in facts if not fact.startswith(".") or fact[1:] in words}
        for name, facts in entries.items()
        if not name.startswith("python ") or words.issuperset(name.partition(":")[2].split("."))
    }


def _words_of_the_users_pages():
    pages = [Path(FOLDER, "README.md"), *Path(FOLDER, "docs").rglob("*.md")]
    texts = (page.read_text() for page in pages if "development" not in page.parts)
    return {word for text in texts for word in re.findall(r"\w+", text)}


if __name__ == "__main__":
    entries = shown(surface(), _words_of_the_users_pages())
    snapshot = {name: " ".join(sorted(facts)) for name, facts in entries.items()}
    print(json.dumps(snapshot, indent=0, sort_keys=True))
