"""The settings of `--pull-request`, and the route that is built from them."""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping
from functools import cache, partial

from attrs import evolve, field, frozen

from mesh.core.errors import UsageError
from mesh.observe import masking
from mesh.worker.clock import Clock
from mesh.worker.forge.discovery import (
    TOKEN_VARIABLES,
    Location,
    connect,
    find_tokens,
    printed_token,
    token_of_gh,
)
from mesh.worker.forge.evidence import Preferences
from mesh.worker.forge.protocol import Forge
from mesh.worker.forge.writer import Writer
from mesh.worker.git.remotes.server import ServerRemote
from mesh.worker.landing.lander import Lander


def withhold_tokens() -> dict[str, str]:
    """Take the tokens out of this process's environment, so that no command inherits one."""
    tokens = {name: os.environ.pop(name) for name in TOKEN_VARIABLES if name in os.environ}
    masking.WITHHELD.update(tokens)
    return tokens


@frozen(kw_only=True)
class ForgeSettings:
    """How to land through pull requests. *variables* are the withheld tokens."""

    variables: Mapping[str, str] = field(factory=dict, repr=False)
    url: str | None = None
    poll_s: float
    merge: bool = False
    open_stacks: bool = False
    label: str | None = None
    take_over: bool = False

    def writer(self, lander: Lander) -> Writer:
        """Route *lander* through pull requests, and return that route, which needs a token."""
        server = lander.remote
        if not isinstance(server, ServerRemote):
            raise UsageError(
                "--pull-request needs a git server, so it cannot be combined with --via mesh",
                hint="name the git remote of the forge: --via REMOTE",
            )
        git = server.repository.git
        clock = lander.shell.clock
        location = (
            Location.parse(self.url)
            if self.url
            else Location.of_remote(git("remote", "get-url", "--", server.via))
        )

        def setting(name: str) -> list[str]:
            return list(filter(None, server.repository.setting(f"mesh.{name}")))

        log_in = partial(self._connector, location, setting("forgeTokenCommand"), clock)
        # Git's credential helper may be `gh`, which reads the token from the environment.
        server.link.secrets = self.variables
        selection = {**lander.target.selection, "pull_request": True}
        selection |= {"stacks": "open"} if self.open_stacks else {}
        lander.target = evolve(lander.target, selection=selection)
        lander.route = writer = Writer(
            lander,
            server=server,
            connect=log_in(),
            log_in=log_in,
            preferences=Preferences(
                ignored_jobs=tuple(setting("ignoreJob")), review_apps=tuple(setting("reviewApp"))
            ),
            poll_s=self.poll_s,
            merges=self.merge,
            opens_stacks=self.open_stacks,
            label=self.label and self.label.lower(),
            take_over=self.take_over,
        )
        return writer

    def _connector(
        self, location: Location, commands: list[str], clock: Clock
    ) -> Callable[[], Forge] | None:
        """Return what opens the forge; None while this machine has no token."""
        renew: Callable[[], str] | None = None
        if commands:
            renew = partial(printed_token, commands[-1])
            tokens = dict.fromkeys(TOKEN_VARIABLES, renew())
        else:
            tokens = find_tokens(location, self.variables)
            if not any(self.variables.get(name, "").strip() for name in tokens):
                renew = partial(token_of_gh, location)
        masking.WITHHELD.update(tokens)
        return cache(partial(connect, location, tokens, clock, renew)) if tokens else None
