"""The settings as `mesh work --dry-run` shows them: each with its value and its source."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import TypedDict

from attrs import evolve

from cli.app import App
from cli.worker.setting_options import clone_settings
from mesh.core.errors import MeshError
from mesh.worker.git.clones.repository import Repository
from mesh.worker.project.acceptance import Accepted, target_tip
from mesh.worker.project.changes import examine
from mesh.worker.project.clone import CloneSettings, Resolved, Source
from mesh.worker.project.file import literal
from mesh.worker.project.setting import Value
from mesh.worker.project.table import SETTINGS
from mesh.worker.shell import mask


class ShownSetting(TypedDict):
    """A value, with secrets masked. `source` names the strongest of the `sources` of a list."""

    value: Value | None
    source: str
    sources: list[str]


def shown_settings(app: App, *, is_bare: bool, lands: bool) -> dict[str, ShownSetting]:
    """Return the settings that this command would use, by name."""
    settings = after_following(app, clone_settings())
    shown = {}
    for name, setting in SETTINGS.items():
        found = settings.resolve(name)
        is_unused = (setting.is_bare_only and not is_bare) or (name == "target" and not lands)
        if is_unused and name not in settings.typed:
            found = Resolved(setting.unset, (Source.DEFAULT,))
        if name.startswith("models.") and not found.value:
            continue
        value = settings.protect if name == "protect" else found.value
        if name == "sandbox":
            value = settings.wants_sandbox(is_for_agent=settings.has_agent)
        if isinstance(value, str | tuple):
            value = mask(value) if isinstance(value, str) else tuple(map(mask, value))
        sources = [source.value for source in found.sources]
        shown[name] = ShownSetting(value=value, source=sources[0], sources=sources)
    return shown


def settings_text(shown: dict[str, ShownSetting]) -> str:
    width = max(map(len, shown))
    lines = ["settings:"]
    for name, setting in shown.items():
        value = "none" if (value := setting["value"]) is None else literal(value)
        lines.append(f"  {name:<{width}}  {value:<24}  {' and '.join(setting['sources'])}")
    return "\n".join(lines)


def after_following(app: App, settings: CloneSettings) -> CloneSettings:
    """Return *settings* as a worker would have them after the last fetch. Nothing is stored."""
    project = settings.project or {}
    with suppress(MeshError):
        if "target" in project:
            repository = Repository.open(Path.cwd())
            tip = target_tip(repository, str(project["target"]), settings.text("via"))
            if tip and (accepted := Accepted.read(repository.common)):
                accepted, notice = examine(repository, app.call, accepted, tip)
                if notice is not None:
                    app.note(mask(f"{notice.message} — {notice.hint}"))
                return evolve(settings, project=accepted.values)
    return settings
