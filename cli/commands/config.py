"""`mesh config`: how a node starts, as it stands in its home."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import click

from cli.app import App
from cli.daemon import settings
from cli.output.render import known, table
from cli.parsing.options import command, global_options
from mesh.core.errors import LocalError


@click.group("config", short_help="How the node starts: what holds, and where it is said.")
@global_options
def config() -> None:
    """Look at and change `config.toml` in the home. Most holds from the next start on."""


@command("get")
@click.argument("name", required=False)
def get(app: App, name: str | None) -> None:
    """Say what holds, and whether environment, file or profile says so. Without NAME: of all."""
    home = app.home.open(app.home.path).path
    if name is not None:
        settings.setting_of(name)
    kept = settings.load(home)
    profile = settings.of_profile(settings.holding(kept))
    sources = (("environment", settings.environment()), ("file", kept), ("profile", profile))
    found: list[dict[str, Any]] = []
    for each, setting in settings.SETTINGS.items():
        said = next(((by, known[each]) for by, known in sources if each in known), None)
        by, value = said or ("default", setting.default)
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
    """Write VALUE into the file, or several where it is a list. Without one: the default again."""
    home = app.home.open(app.home.path).path
    settings.setting_of(name)
    said = {each: one for each, one in settings.load(home).items() if each != name}
    if value:
        said[name] = settings.from_words(name, value)
        if name == "backup_folder":
            settings.refuse_missing(said[name])
    try:
        settings.write(home, said)
    except OSError as error:
        raise LocalError(
            f"{home / settings.FILE}: {error.strerror}", hint="see that its disk has space"
        ) from error
    profile = settings.of_profile(said)
    shown = settings.shown((profile | said).get(name, settings.SETTINGS[name].default))
    source = "file" if name in said else "profile" if name in profile else "default"
    is_live = settings.SETTINGS[name].is_live
    when = "" if is_live else ", from the next start on: mesh down, mesh up"
    text = f"✓ {name} = {_text(shown)}{when}"
    if name == "profile":
        text = "\n  ".join((text, *_about_profile(said)))
    app.done({"name": name, "value": shown, "from": source}, text)


def _about_profile(said: dict[str, Any]) -> Iterator[str]:
    for name, value in settings.of_profile(said).items():
        stays = f", as the file says; for the profile's: mesh config set {name}"
        holds = said.get(name, value)
        yield f"{name} = {_text(settings.shown(holds))}{'' if holds == value else stays}"
    yield from (f"next: {lack.hint}" for lack in settings.lacking(said))
    if said.get("profile") == settings.PRODUCTION:
        yield "to start it with the machine: mesh service install"


@command("check")
def check(app: App) -> int:
    """Look whether a node could start with what is said. Exit 1 if not, with each reason."""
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
