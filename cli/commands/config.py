"""`mesh config`: the node's settings."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import click

from cli.app import App
from cli.daemon import settings
from cli.output.render import known, table
from cli.parsing.options import command, global_options
from mesh.core.errors import LocalError


@click.group("config", short_help="Show or change the node's settings.")
@global_options
def config() -> None:
    """Show or change `config.toml` in the home. Most changes apply from the next start."""


@command("get")
@click.argument("name", required=False)
def get(app: App, name: str | None) -> None:
    """Show a setting, or all settings with their sources: environment, file or profile."""
    home = app.home.open(app.home.path).path
    if name is not None:
        settings.setting_of(name)
    kept = settings.load(home)
    profile = settings.of_profile(settings.holding(kept))
    sources = (("environment", settings.environment()), ("file", kept), ("profile", profile))
    found: list[dict[str, Any]] = []
    for each, setting in settings.SETTINGS.items():
        chosen = next(((by, known[each]) for by, known in sources if each in known), None)
        by, value = chosen or ("default", setting.default)
        found.append({"name": each, "value": settings.shown(value), "from": by})
    if name is not None:
        (one,) = (each for each in found if each["name"] == name)
        app.done(one, _text(one["value"]))
        return
    rows = [
        (each["name"], _text(each["value"]), each["from"], settings.SETTINGS[each["name"]].help)
        for each in found
    ]
    app.done(found, table(rows, ("NAME", "VALUE", "FROM", "")))


@command("set")
@click.argument("name")
@click.argument("value", nargs=-1)
def set_(app: App, name: str, value: tuple[str, ...]) -> None:
    """Set a value, or several for a list. Without VALUE, restore the default."""
    home = app.home.open(app.home.path).path
    settings.setting_of(name)
    chosen = {each: one for each, one in settings.load(home).items() if each != name}
    if value:
        chosen[name] = settings.from_words(name, value)
        if name == "backup_folder":
            settings.refuse_missing(chosen[name])
    try:
        settings.write(home, chosen)
    except OSError as error:
        raise LocalError(
            f"{home / settings.FILE}: {error.strerror}", hint="check that its disk has space"
        ) from error
    profile = settings.of_profile(chosen)
    shown = settings.shown((profile | chosen).get(name, settings.SETTINGS[name].default))
    source = "file" if name in chosen else "profile" if name in profile else "default"
    is_live = settings.SETTINGS[name].is_live
    when = "" if is_live else ", from the next start: mesh down, mesh up"
    text = f"✓ {name} = {_text(shown)}{when}"
    if name == "profile":
        text = "\n  ".join((text, *_about_profile(chosen)))
    app.done({"name": name, "value": shown, "from": source}, text)


def _about_profile(chosen: dict[str, Any]) -> Iterator[str]:
    for name, value in settings.of_profile(chosen).items():
        note = f", set in the file; to use the profile's value: mesh config set {name}"
        effective = chosen.get(name, value)
        yield f"{name} = {_text(settings.shown(effective))}{'' if effective == value else note}"
    yield from (f"next: {lack.hint}" for lack in settings.lacking(chosen))
    if chosen.get("profile") == settings.PRODUCTION:
        yield "to start it with the machine: mesh service install"


@command("check")
def check(app: App) -> int:
    """Check that a node could start with these settings; if not, list why and exit with 1."""
    found = settings.check(app.home.open(app.home.path).path)
    data = [{"problem": error.message, "remedy": error.hint} for error in found]
    lines = [f"BAD  {error.message}\n     → {error.hint}" for error in found]
    app.done(data, "\n".join(lines) or "ok", code=int(bool(found)))
    return int(bool(found))


def _text(value: Any) -> str:
    if isinstance(value, list):
        return " ".join(value) or "none"
    if isinstance(value, bool):
        return "yes" if value else "no"
    return known(value)


for each in (get, set_, check):
    config.add_command(each)
