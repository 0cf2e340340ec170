"""The options of `mesh work` and `mesh land` for pull requests."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import click
from click.core import ParameterSource

from cli.client.repository import linked_project
from mesh.core.errors import MeshError, Precondition, UsageError
from mesh.worker.connection import Connection
from mesh.worker.git.remotes.remote import VIA_MESH
from mesh.worker.landing.lander import Lander
from mesh.worker.project import validation

if TYPE_CHECKING:
    from mesh.worker.forge.settings import ForgeSettings
    from mesh.worker.forge.writer import Writer

_NAMES: Final = ("pull_request", "merge", "open_stacks", "issues", "forge_url", "forge_poll")


def take_forge_settings(
    options: dict[str, Any], *, take_over: bool = False
) -> ForgeSettings | None:
    """Remove these options from *options*. With --pull-request, withhold the tokens from now on."""
    given = {name: options.pop(name) for name in _NAMES}
    is_wanted, merge, open_stacks, label, url, poll_s = given.values()
    source = click.get_current_context().get_parameter_source
    typed = [name for name in _NAMES if source(name) is ParameterSource.COMMANDLINE]
    if not is_wanted:
        for name in ("merge", "open_stacks", "issues", "forge_url"):
            if name in typed and given[name]:
                raise UsageError(
                    f"--{name.replace('_', '-')} needs --pull-request", hint="add --pull-request"
                )
        return None
    if "pull_request" not in typed and (options["target"] is None or options["via"] == VIA_MESH):
        return None
    if options["target"] is None:
        raise UsageError("--pull-request needs a target", hint="name one: --land BRANCH")
    if open_stacks and "open_stacks" in typed and not options.get("stack", True):
        raise UsageError("--open-stacks needs --stack", hint="add --stack")
    if label:
        validation.label(label)
    from mesh.worker.forge import settings  # noqa: PLC0415 - loads urllib and ssl

    return settings.ForgeSettings(
        variables=settings.withhold_tokens(),
        url=url or None,
        poll_s=poll_s,
        merge=merge,
        open_stacks=open_stacks,
        label=label.strip() if label else None,
        take_over=take_over,
    )


def start_writer(
    settings: ForgeSettings, connection: Connection, lander: Lander, *, needs_token: bool
) -> Writer:
    """Route *lander* through pull requests. The writer resigns when the command ends."""
    writer = settings.writer(lander)
    writer.project = linked_project()
    hint = "run `gh auth login` or set GH_TOKEN for GitHub, or GITEA_TOKEN for Gitea and Forgejo"
    if writer.connect is None:
        if needs_token:
            raise Precondition("this machine has no token for the forge", hint=hint)
        connection.note(f"without a token, another machine must open the pull requests — {hint}")
    else:
        try:
            for remark in writer.connect().verify():
                connection.note(remark)
        except MeshError as error:
            if not error.retryable:
                raise
    click.get_current_context().call_on_close(lambda: writer.resign(connection))
    return writer
