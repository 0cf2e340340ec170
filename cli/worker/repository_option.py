"""Options whose default can be set per repository, in `git config mesh.*`."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import click
from click.core import ParameterSource

from mesh.core.errors import LocalError, UsageError
from mesh.worker.git.process import Git

_CACHE: Final = "mesh.git_config"


class RepositoryOption(click.Option):
    """
    An option such as `--check-timeout`, whose default is `git config mesh.checkTimeout`.

    A repeatable option takes every value of the key, and any other the last.
    """

    @property
    def key(self) -> str:
        first, *rest = self.opts[0].removeprefix("--").split("-")
        return f"mesh.{first}{''.join(map(str.title, rest))}"

    def consume_value(
        self, ctx: click.Context, opts: Mapping[str, Any]
    ) -> tuple[Any, ParameterSource]:
        value, source = super().consume_value(ctx, opts)
        if source is not ParameterSource.DEFAULT:
            return value, source
        if _CACHE not in ctx.meta:
            ctx.meta[_CACHE] = _settings()
        values = ctx.meta[_CACHE].get(self.key.lower())
        if not values:
            return value, source
        try:
            value = self.type_cast_value(ctx, values if self.multiple else values[-1])
        except click.BadParameter as error:
            raise UsageError(
                f"the git setting {self.key} is invalid: {error.message}",
                hint=f"correct it with `git config {self.key} VALUE`, or pass {self.opts[0]}",
            ) from None
        return value, ParameterSource.DEFAULT_MAP


def _settings() -> dict[str, list[str]]:
    """Return the values of each `mesh.*` key. Git reads a key without a value as true."""
    settings: dict[str, list[str]] = {}
    with suppress(LocalError, OSError):
        listed = Git(Path.cwd()).run("config", "-z", "--get-regexp", r"^mesh\.").output
        for entry in filter(None, listed.split("\0")):
            key, has_value, value = entry.partition("\n")
            settings.setdefault(key, []).append(value if has_value else "true")
    return settings
