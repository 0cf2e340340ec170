"""From the options of `mesh work` and `mesh land` to their git settings."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from cli.worker.setting_options import clone_settings
from mesh.core.errors import UsageError
from mesh.worker.landing.settings import GitSettings


def git_settings(options: Mapping[str, Any]) -> GitSettings:
    """Return the git settings for *options*. The caller has removed all other options."""
    settings = clone_settings()
    values = dict(options)
    branch = values.pop("target")
    del values["keep_awake"]
    values["services"] = settings.services
    if branch is not None:
        values |= {"protect": settings.protect, "tests": settings.entries("tests")}
        return GitSettings(**values, branch=branch)
    if "protect" in settings.typed:
        raise UsageError(
            "--protect holds changes before they land, but no branch was named",
            hint="name the git branch to merge into: --land BRANCH",
        )
    # What the clone says about landing must not fail a worker that lands nothing.
    values |= {name: settings.typed.get(name) for name in ("check", "via", "setup")}
    return GitSettings(**values)
