"""HOST:PORT as people write it, as an option's type."""

from __future__ import annotations

from typing import Final

import click

#: Where a node listens unless it is told otherwise: every interface, and one port that a firewall
#: can be opened for. Not assigned to anybody.
PORT_DEFAULT: Final = 7340
LISTEN_DEFAULT: Final = f":{PORT_DEFAULT}"

Address = tuple[str, int]


class AddressType(click.ParamType[Address]):
    """HOST:PORT; brackets around an IPv6 host; :PORT or PORT alone means *anywhere*."""

    name = "HOST:PORT"

    def __init__(self, anywhere: str) -> None:
        self._anywhere = anywhere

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
            self.fail(f"{text!r}: an IPv6 host stands in brackets, as in [::1]:{port}", param, ctx)
        return host or self._anywhere, int(port)


#: Where the page is, and programs with tokens come in.
HTTP_DEFAULT: Final = "127.0.0.1:7380"

#: Where somebody is dialled; without a host that is this machine.
ADDRESS: Final = AddressType("0.0.0.0")  # noqa: S104 - not bound to
#: Where to listen; without a host on every interface. As `mesh.transport.tcp.EVERYWHERE`, which
#: takes too long to import for each command.
LISTEN: Final = AddressType("::")


class HereType(AddressType):
    """HOST:PORT of this machine alone."""

    def convert(
        self, value: object, param: click.Parameter | None, ctx: click.Context | None
    ) -> Address:
        host, port = super().convert(value, param, ctx)
        if not _is_here(host):
            self.fail(
                f"{host}:{port} is open to others, and what is said there is not encrypted: "
                f"take {HTTP_DEFAULT}, and let others in by `ssh -L`",
                param,
                ctx,
            )
        return host, port


def _is_here(host: str) -> bool:
    """Whether nobody but this machine reaches *host*."""
    from ipaddress import ip_address  # noqa: PLC0415 - beside its use

    try:
        return host == "localhost" or ip_address(host).is_loopback
    except ValueError:
        return False


HERE: Final = HereType("127.0.0.1")


class HttpType(click.ParamType[tuple[Address, ...]]):
    """HOST:PORT of this machine alone, or `none`."""

    name = "HOST:PORT"

    def convert(
        self, value: object, param: click.Parameter | None, ctx: click.Context | None
    ) -> tuple[Address, ...]:
        return () if value == "none" else (HERE.convert(value, param, ctx),)


HTTP: Final = HttpType()
