"""Click types for HOST:PORT addresses."""

from __future__ import annotations

import re
from typing import Final

import click

from mesh.core.addresses import SSH
from mesh.core.relays import WEB, read_relay

#: A node listens on every interface by default, on one fixed port so that a firewall can allow it.
#: The port is unassigned.
PORT_DEFAULT: Final = 7340
LISTEN_DEFAULT: Final = f":{PORT_DEFAULT}"
#: A name with a dot, or an IP address. A single word is more likely a mistake.
_HOST_ALONE: Final = r"[\w-]+(\.[\w-]+)+|\[[0-9a-fA-F:.]+\]"

Address = tuple[str, int]


class AddressType(click.ParamType[Address]):
    """
    A click type for HOST:PORT, with an IPv6 host in brackets.

    :PORT or PORT alone uses *default_host*.
    """

    name = "HOST:PORT"

    def __init__(self, default_host: str) -> None:
        self._default_host = default_host

    def convert(
        self, value: object, param: click.Parameter | None, ctx: click.Context | None
    ) -> Address:
        if isinstance(value, tuple):
            return value
        text = str(value)
        text = f":{text}" if text.isdecimal() else text
        host, colon, port = text.rpartition(":")
        if not colon or not port.isdecimal() or int(port) > 65_535:
            self.fail(f"{text!r} is not HOST:PORT, such as 127.0.0.1:{PORT_DEFAULT}", param, ctx)
        if host.startswith("[") and host.endswith("]"):
            host = host[1:-1]
        elif ":" in host:
            self.fail(f"{text!r}: put an IPv6 host in brackets, as in [::1]:{port}", param, ctx)
        return host or self._default_host, int(port)


#: The default address of the web UI and the HTTP API.
HTTP_DEFAULT: Final = "127.0.0.1:7380"

#: An address to listen on; without a host, every interface. This repeats
#: `mesh.transport.tcp.EVERYWHERE`, which is too slow to import for every command.
LISTEN: Final = AddressType("::")


class PeerType(AddressType):
    """A click type for a node's address: HOST[:PORT], or ssh://HOST/PORT on an SSH host."""

    def convert(
        self, value: object, param: click.Parameter | None, ctx: click.Context | None
    ) -> Address:
        if isinstance(value, str) and value.startswith(WEB):
            self.fail("a relay's URL is no node's address; pass it to --relay", param, ctx)
        if isinstance(value, str) and re.fullmatch(_HOST_ALONE, value):
            value = f"{value}:{PORT_DEFAULT}"
        if not isinstance(value, str) or not value.startswith(SSH):
            return super().convert(value, param, ctx)
        name, _, port = value.removeprefix(SSH).partition("/")
        port = port or str(PORT_DEFAULT)
        if not port.isdecimal() or not 0 < int(port) <= 65_535:
            self.fail(
                f"{value!r} does not end in a node's port, as ssh://HOST/7340 does", param, ctx
            )
        return RELAY.convert(SSH + name, param, ctx), int(port)


class RelayType(click.ParamType[str]):
    """A click type for the URL of a `mesh relay`, or an SSH host."""

    name = "URL"

    def convert(
        self, value: object, param: click.Parameter | None, ctx: click.Context | None
    ) -> str:
        try:
            return read_relay(str(value))
        except ValueError as error:
            self.fail(str(error), param, ctx)


PEER: Final = PeerType("0.0.0.0")  # noqa: S104 - not bound to
RELAY: Final = RelayType()


class LoopbackType(AddressType):
    """A click type for a HOST:PORT whose host must be a loopback address."""

    def convert(
        self, value: object, param: click.Parameter | None, ctx: click.Context | None
    ) -> Address:
        host, port = super().convert(value, param, ctx)
        if not _is_loopback(host):
            self.fail(
                f"{host}:{port} is open to other machines, and HTTP is not encrypted: use "
                f"{HTTP_DEFAULT}, and `ssh -L` for remote access",
                param,
                ctx,
            )
        return host, port


def _is_loopback(host: str) -> bool:
    """Whether *host* is a loopback address."""
    from ipaddress import ip_address  # noqa: PLC0415 - imported late

    try:
        return host == "localhost" or ip_address(host).is_loopback
    except ValueError:
        return False


LOOPBACK: Final = LoopbackType("127.0.0.1")


class HttpType(click.ParamType[tuple[Address, ...]]):
    """The click type of `--http`: a loopback HOST:PORT, or `none` to disable HTTP."""

    name = "HOST:PORT"

    def convert(
        self, value: object, param: click.Parameter | None, ctx: click.Context | None
    ) -> tuple[Address, ...]:
        return () if value == "none" else (LOOPBACK.convert(value, param, ctx),)


HTTP: Final = HttpType()
