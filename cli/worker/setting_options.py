"""The options that follow from the table of settings, and help that lists options in sections."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, Final

import click
from attrs import evolve
from click.core import ParameterSource

from mesh.operations.empty_limits import require_limit
from mesh.worker.project.clone import CloneSettings
from mesh.worker.project.setting import Group, Kind, Setting
from mesh.worker.project.table import ROWS, SETTINGS

_SETTINGS: Final = "mesh.settings"
#: The options that limit what a worker takes, or what its agents may do.
_LIMITS: Final = ("under", "trust", "wrap")


class SettingOption(click.Option):
    """An option that, unless it is typed, has the value of its setting in this clone."""

    def __init__(self, declarations: list[str], *, setting: Setting, **details: Any) -> None:
        super().__init__(declarations, **details)
        self.setting = setting

    def consume_value(
        self, ctx: click.Context, opts: Mapping[str, Any]
    ) -> tuple[Any, ParameterSource]:
        value, source = super().consume_value(ctx, opts)
        name = self.setting.name
        settings = clone_settings(ctx)
        if source is ParameterSource.COMMANDLINE:
            typed = {**settings.typed, name: self.type_cast_value(ctx, value)}
            ctx.meta[_SETTINGS] = settings = evolve(settings, typed=typed)
            return settings.value(name), source
        if self.setting.is_bare_only or not settings.is_set(name):
            return value, source
        return settings.value(name), ParameterSource.DEFAULT_MAP


def clone_settings(context: click.Context | None = None) -> CloneSettings:
    """Return the settings of the current folder's clone, with the options of this command."""
    meta = (context or click.get_current_context()).meta
    if _SETTINGS not in meta:
        meta[_SETTINGS] = CloneSettings.read(Path.cwd())
    settings: CloneSettings = meta[_SETTINGS]
    return settings


def setting_option[Command: Callable[..., Any]](name: str) -> Callable[[Command], Command]:
    """Return a decorator that adds the option of the setting *name*."""
    setting = SETTINGS[name]
    flag = str(setting.flag)
    kind = setting.kind
    text = setting.help
    details: dict[str, Any] = {"metavar": setting.metavar}
    if kind is Kind.FLAG:
        flag = f"{flag}/--no-{flag[2:]}"
        details["default"] = setting.unset
        text += " On by default." if setting.default else ""
    elif setting.is_list:
        details["multiple"] = True
        text += " Repeatable."
    elif setting.choices:
        details["type"] = click.Choice(setting.choices)
    elif setting.bounds:
        numbers: Any = click.IntRange if kind is Kind.INTEGER else click.FloatRange
        details |= {"type": numbers(*setting.bounds), "default": setting.default}
        details["show_default"] = True
    parameter = name.replace("-", "_").replace(".", "_")
    return click.option(flag, parameter, cls=SettingOption, setting=setting, help=text, **details)


def setting_options[Command: Callable[..., Any]](
    group: Group, *, is_lander: bool = False
) -> Callable[[Command], Command]:
    """Return a decorator that adds the options of *group*; for `mesh land`, if *is_lander*."""

    def add(command: Command) -> Command:
        for row in reversed(ROWS):
            if row.group is group and row.flag and (row.is_for_landers or not is_lander):
                command = setting_option(row.name)(command)
        return command

    return add


def section[Command: Callable[..., Any]](title: Group | str) -> Callable[[Command], Command]:
    """Return a decorator that lists the options below it, up to the next section, under *title*."""

    def mark(command: Command) -> Command:
        for option in vars(command)["__click_params__"]:
            vars(option).setdefault("section", title.value if isinstance(title, Group) else title)
        return command

    return mark


class SectionedCommand(click.Command):
    """The command of a worker or lander, whose help has a heading for each `section`."""

    def invoke(self, ctx: click.Context) -> Any:
        typed = {"under": ctx.params.get("under"), **clone_settings(ctx).typed}
        for name in _LIMITS:
            require_limit(f"--{name}", typed.get(name))
        return super().invoke(ctx)

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        sections: dict[str, list[tuple[str, str]]] = {}
        for option in self.get_params(ctx):
            if record := option.get_help_record(ctx):
                sections.setdefault(vars(option).get("section", "Options"), []).append(record)
        for title in sorted(sections, key="Options".__eq__):
            with formatter.section(title):
                formatter.write_dl(sections[title])
