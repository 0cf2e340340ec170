"""`mesh config`: the node's settings."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import click

from cli.app import App
from cli.daemon import settings
from cli.output.render import or_dash, table
from cli.parsing.options import command, global_options
from mesh.core.errors import LocalError
from mesh.core.relays import without_tokens


@click.group("config", short_help="Show or change the node's settings.")
@global_options
def config() -> None:
    """
    Show or change the node's settings, stored in `config.toml` in its home.

    Most changes take effect when the node is next started.
    """


@command("get")
@click.argument("name", required=False)
def get(app: App, name: str | None) -> None:
    """
    Show the setting NAME, or all settings and where each value comes from.

    The sources are the environment, `config.toml`, the preset that `profile` selects, and the
    defaults.
    """
    home = app.home.open(app.home.path).path
    if name is not None:
        settings.setting_of(name)
    saved = settings.load(home)
    profile = settings.profile_defaults(settings.effective_settings(saved))
    sources = (("environment", settings.environment()), ("file", saved), ("profile", profile))
    found: list[dict[str, Any]] = []
    for key, setting in settings.SETTINGS.items():
        match = next(((by, known[key]) for by, known in sources if key in known), None)
        by, value = match or ("default", setting.default)
        found.append({"name": key, "value": _shown(key, value), "from": by})
    if name is not None:
        (row,) = (item for item in found if item["name"] == name)
        app.done(row, _text(row["value"]))
        return
    rows = [
        (item["name"], _text(item["value"]), item["from"], settings.SETTINGS[item["name"]].help)
        for item in found
    ]
    app.done(found, table(rows, ("NAME", "VALUE", "FROM", "")))


@command("set")
@click.argument("name")
@click.argument("value", nargs=-1)
def set_(app: App, name: str, value: tuple[str, ...]) -> None:
    """Change a setting; a list takes several values. Without VALUE, restore the default."""
    home = app.home.open(app.home.path).path
    settings.setting_of(name)
    values = {key: old for key, old in settings.load(home).items() if key != name}
    if value:
        values[name] = settings.parse(name, value)
        if name == "backup_folder":
            settings.require_backup_folder(values[name])
    if name in {"metrics", "metrics_token"}:
        settings.require_metrics_token(settings.effective_settings(values))
    try:
        settings.change(home, name, values.get(name))
    except OSError as error:
        linked = "it is a link, so edit the linked file, with the tool that manages it"
        raise LocalError(
            f"cannot update {home / settings.FILE}: {error.strerror}",
            hint=linked if settings.is_linked(home) else "check that its disk has space",
        ) from error
    profile = settings.profile_defaults(values)
    shown = _shown(name, (profile | values).get(name, settings.SETTINGS[name].default))
    source = "file" if name in values else "profile" if name in profile else "default"
    is_live = settings.SETTINGS[name].is_live
    when = "" if is_live else "; it takes effect after a restart: mesh down, mesh up"
    text = f"✓ {name} = {_text(shown)}{when}"
    if name == "profile":
        text = "\n  ".join((text, *_about_profile(values)))
    if name == "notify" and shown and not settings.current(home).get("alerts"):
        text += "\n  next: name where to send them: mesh config set alerts URL mailto:ADDRESS"
    app.done({"name": name, "value": shown, "from": source}, text)


def _about_profile(values: dict[str, Any]) -> Iterator[str]:
    for name, value in settings.profile_defaults(values).items():
        note = f", set in the file; to use the profile's value: mesh config set {name}"
        effective = values.get(name, value)
        text = _text(settings.to_file_format(effective))
        yield f"{name} = {text}{'' if effective == value else note}"
    yield from (f"next: {problem.hint}" for problem in settings.missing_requirements(values))
    if values.get("profile") == settings.PRODUCTION:
        yield "to start it with the machine: mesh service install"


@command("check")
def check(app: App) -> int:
    """Check that the node could start with its settings; if not, list why and exit with 1."""
    found = settings.check(app.home.open(app.home.path).path)
    data = [{"problem": error.message, "remedy": error.hint} for error in found]
    lines = [f"BAD  {error.message}\n     → {error.hint}" for error in found]
    app.done(data, "\n".join(lines) or "ok", code=int(bool(found)))
    return int(bool(found))


def _shown(name: str, value: Any) -> Any:
    found = settings.to_file_format(value)
    if name == "metrics_token" and found:
        return "(hidden)"
    return [without_tokens(url) for url in found] if name == "relays" else found


def _text(value: Any) -> str:
    if isinstance(value, list):
        return " ".join(value) or "none"
    if isinstance(value, bool):
        return "yes" if value else "no"
    return or_dash(value)


for subcommand in (get, set_, check):
    config.add_command(subcommand)
