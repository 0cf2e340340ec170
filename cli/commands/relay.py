"""`mesh relay`: run a relay for machines that cannot reach each other."""

from __future__ import annotations

import base64
import os
import re
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import click

from cli.app import App
from cli.parsing.addresses import LISTEN
from cli.parsing.options import command
from mesh.core.address_forms import Address
from mesh.core.addresses import is_local, is_private, text_of
from mesh.core.errors import LocalError, MeshError, UsageError
from mesh.core.relays import TOKEN, TOKEN_PREFIX, RelayUrl, relay_url, without_tokens
from mesh.storage.home import Home

TOKEN_VARIABLE: Final = "MESH_RELAY_TOKEN"  # noqa: S105
TOKEN_FILE: Final = "relay.token"  # noqa: S105
_TOKEN_BYTES: Final = 20


@command("relay")
@click.option(
    "--listen",
    type=LISTEN,
    required=True,
    metavar="HOST:PORT",
    help="Listen here, such as :443, the port that proxies allow.",
)
@click.option(
    "--url",
    metavar="URL",
    help="The URL at which others reach the relay, such as https://relay.example.org. Default: "
    "this machine's address.",
)
def relay(app: App, *, listen: Address, url: str | None) -> None:
    """
    Run a relay in the foreground, through which machines behind NAT or a proxy reach each other.

    The first line of output is its URL, for `mesh invite --relay URL`. That contains a token, which
    is kept in the file relay.token in the home, or given as MESH_RELAY_TOKEN. The relay is no
    member of a mesh, cannot read what it carries, and stores nothing else.
    """
    import trio  # noqa: PLC0415 - slow to import

    from mesh.observe.limits import raise_open_files_limit  # noqa: PLC0415 - beside its use

    public = None if url is None else _public_url(url)
    token = _token(app.home.path)
    raise_open_files_limit()
    if (error := trio.run(_run, app, listen, public, token)) is not None:
        raise error


def _public_url(text: str) -> RelayUrl:
    url = relay_url(text.strip().removesuffix("/"))
    if url is None:
        raise UsageError(
            f"--url {without_tokens(text)!r:.200} is not http[s]://HOST[:PORT][/PATH]",
            hint="name where others reach this relay, such as https://relay.example.org",
        )
    return url


def _token(home: Path) -> str:
    """Return the token from the environment or its file, which is created if necessary."""
    source = TOKEN_VARIABLE
    token = os.environ.get(TOKEN_VARIABLE, "")
    if not token:
        path = Home.prepare(home).path / TOKEN_FILE
        try:
            source, token = str(path), _kept_token(path)
        except OSError as error:
            raise LocalError(
                f"cannot keep the token in {path}: {error.strerror}",
                hint=f"choose another --home, or set {TOKEN_VARIABLE}",
            ) from error
    token = token.strip().removeprefix(TOKEN_PREFIX)
    if not re.fullmatch(TOKEN, token):
        raise UsageError(
            f"the token in {source} does not consist of 8 to 64 letters, digits, - and _",
            hint="use the output of `openssl rand -hex 20`, or remove it to get a new one",
        )
    return token


def _kept_token(path: Path) -> str:
    if not path.exists() or not path.stat().st_size:
        with open(os.open(path, os.O_WRONLY | os.O_CREAT, 0o600), "wb") as file:  # noqa: PTH123
            file.write(base64.b32encode(os.urandom(_TOKEN_BYTES)).lower() + b"\n")
            file.flush()
            os.fsync(file.fileno())
    return path.read_text(errors="replace")


async def _run(app: App, listen: Address, public: RelayUrl | None, token: str) -> MeshError | None:
    """Serve until a signal arrives. An error is returned, since trio would wrap it in a group."""
    import trio  # noqa: PLC0415 - as above

    from cli.stop_requests import StopRequests  # noqa: PLC0415 - as above
    from mesh.transport import tcp  # noqa: PLC0415 - as above
    from mesh.transport.relay.server import Relay  # noqa: PLC0415 - as above

    def report(error: Exception) -> None:
        app.note(f"mesh: a connection failed with an internal error: {type(error).__name__}")

    try:
        listeners = await tcp.bind([listen])
    except tcp.AddressInUse as error:
        hint = f"{error.hint}; to run behind a web server, see `mesh help --page networking`"
        return tcp.AddressInUse(error.message, hint=hint)
    except MeshError as error:
        return error
    with StopRequests().received() as signals:
        _announce(app, tcp.bound_addresses(listeners), public, token)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(Relay(token, report).serve, listeners)
            await anext(signals)
            nursery.cancel_scope.cancel()
    return None


def _announce(app: App, bound: Sequence[Address], public: RelayUrl | None, token: str) -> None:
    from mesh.transport.interfaces import own_addresses, reachable_at  # noqa: PLC0415 - as above

    addresses = reachable_at(bound, own_addresses())
    own = min(addresses, key=lambda address: is_private(text_of(address)))
    url = (public or _public_url(f"http://{text_of(own)}"))._replace(token=token)
    app.done({"url": url.whole, "listen": [text_of(address) for address in bound]}, url.whole)
    if public is None and (is_local(own) or is_private(text_of(own))):
        app.note(
            f"{own[0]} is a private address. If others reach this machine at another, start the "
            f"relay with --url http://HOST:{own[1]}"
        )
    app.note("keep that URL secret; on a member, run: mesh invite --relay URL")
