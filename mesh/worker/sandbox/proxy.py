"""An HTTP proxy that reaches listed hosts only. It tunnels TLS without reading it."""

from __future__ import annotations

import socket
from base64 import b64encode
from collections.abc import Sequence
from contextlib import suppress
from typing import Final
from urllib.parse import unquote, urlsplit

from attrs import define, field, frozen

from mesh.transport.no_proxy import is_exempt
from mesh.worker.sandbox.hosts import Host, refusal
from mesh.worker.sandbox.relay import Relay, read_until, splice

#: Refusals that a cell remembers.
REFUSALS_MAX: Final = 20
_HEAD_BYTES_MAX: Final = 64 * 1024
_CONNECT_S_MAX: Final = 30.0
_END: Final = b"\r\n\r\n"
_DROPPED: Final = (b"host:", b"connection:", b"proxy-")


@frozen
class Request:
    """A request to a proxy; *head* is what to send to *target*, and empty for a tunnel."""

    target: Host
    head: bytes = b""

    @classmethod
    def parse(cls, head: bytes) -> Request | None:
        """Read a request's line and headers; return None unless it is CONNECT or an http URL."""
        line, *headers = head.split(b"\r\n")
        if len(words := line.split(b" ")) != 3:
            return None
        method, url, version = words
        is_tunnel = method == b"CONNECT"
        if not is_tunnel and url[:7].lower() != b"http://":
            return None
        authority, _, path = (url, b"", b"") if is_tunnel else url[7:].partition(b"/")
        named = Host.parse(authority.decode("latin-1"))
        if named is None or "*" in named.name:
            return None
        if is_tunnel:
            return None if named.port is None else cls(named)
        # One request per connection, since the next one might be meant for another host.
        kept = [header for header in headers if not header.lower().startswith(_DROPPED)]
        lines = [b"%s /%s %s" % (method, path, version), b"Host: " + authority, *kept]
        return cls(Host(named.name, named.port or 80), b"\r\n".join([*lines, b"Connection: close"]))


@define(eq=False)
class Proxy:
    """The proxy of one cell. It adds the hosts that no rule covers to *unlisted*."""

    relay: Relay
    rules: Sequence[Host]
    unlisted: list[Host] = field(factory=list)
    refusals: list[str] = field(factory=list)
    #: For the first allowed hosts that were tried, why the last try failed; None if it did not.
    _failures: dict[Host, str | None] = field(factory=dict)

    def outage(self) -> str | None:
        """Return a failure, if the last connection to every allowed host has failed."""
        failures = list(self._failures.values())
        return failures[0] if failures and all(failures) else None

    def has_tried_hosts(self) -> bool:
        return bool(self._failures)

    def handle(self, client: socket.socket) -> None:
        """Serve one connection that speaks the proxy protocol."""
        client.settimeout(_CONNECT_S_MAX)
        head, rest = read_until(client, _END, _HEAD_BYTES_MAX)
        if (request := Request.parse(head)) is None:
            _respond(client, "400 Bad Request", "expected CONNECT or an http URL")
            return
        try:
            server = self._connect(request)
        except PermissionError as error:
            self._note(str(error))
            _respond(client, "403 Forbidden", str(error))
            return
        except (OSError, ValueError) as error:
            _respond(client, "502 Bad Gateway", f"cannot reach {request.target}: {error}")
            return
        with self.relay.owning(server):
            if not request.head:
                client.sendall(b"HTTP/1.1 200 Connection established" + _END)
            server.sendall(rest)
            splice(client, server)

    def forward(self, target: Host, client: socket.socket) -> None:
        """Serve a connection to a listed port of this machine, for which clients use no proxy."""
        with self.relay.owning(server := self._connect(Request(target))):
            splice(client, server)

    def _connect(self, request: Request) -> socket.socket:
        """Connect to the target and send the head. Raises PermissionError if it is refused."""
        target = request.target
        failure = None
        self._require_allowed(target)
        try:
            return self._reach(request)
        except OSError as error:
            if not isinstance(error, PermissionError):
                failure = f"the sandbox cannot reach {target}: {error.strerror or error}"
            raise
        finally:
            if target in self._failures or len(self._failures) < REFUSALS_MAX:
                self._failures[target] = failure

    def _reach(self, request: Request) -> socket.socket:
        target = request.target
        if (server := _through_outer_proxy(request)) is not None:
            return server
        found = socket.getaddrinfo(target.name, target.port, type=socket.SOCK_STREAM)
        *others, last = addresses = [str(entry[4][0]) for entry in found]
        self._require_allowed(target, addresses)
        # By address, because a second lookup could give another answer.
        for address in others:
            with suppress(OSError):
                return _open(address, target.port, request.head)
        return _open(last, target.port, request.head)

    def _require_allowed(self, target: Host, addresses: Sequence[str] = ()) -> None:
        if (reason := refusal(self.rules, target, addresses)) is not None:
            self._note(reason)
            is_new = not addresses and target.as_rule() not in self.unlisted
            if is_new and len(self.unlisted) < REFUSALS_MAX:
                self.unlisted.append(target.as_rule())
            raise PermissionError(reason)

    def _note(self, reason: str) -> None:
        if reason not in self.refusals and len(self.refusals) < REFUSALS_MAX:
            self.refusals.append(reason)


def _open(name: str, port: int | None, head: bytes) -> socket.socket:
    server = socket.create_connection((name, port or 80), _CONNECT_S_MAX)
    server.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    with suppress(OSError):
        server.sendall(head and head + _END)
    return server


def _through_outer_proxy(request: Request) -> socket.socket | None:
    """Connect through the proxy in the worker's own environment, if one applies."""
    from urllib.request import getproxies, proxy_bypass  # noqa: PLC0415 - 20 ms to import

    target = request.target
    proxies = getproxies()
    # ALL_PROXY often names a SOCKS server for a few programs, on a network that needs none.
    general = proxies["all"] if proxies.get("all", "").startswith("http") else None
    url = proxies.get("http" if request.head else "https", general)
    if url is None or is_exempt((target.name, target.port or 0)):
        return None
    # A Mac also has exceptions in its system settings.
    if proxy_bypass(str(target)):
        return None
    outer = urlsplit(url if "//" in url else f"//{url}")
    if outer.scheme not in {"", "http"}:
        raise PermissionError(
            f"the sandbox cannot use the worker's {outer.scheme}:// proxy {outer.hostname}; set "
            "http_proxy and https_proxy to an http:// proxy"
        )
    head = request.head.replace(b" /", f" http://{target}/".encode(), 1)
    head = head or f"CONNECT {target} HTTP/1.1\r\nHost: {target}".encode()
    if outer.username:
        login = unquote(f"{outer.username}:{outer.password or ''}").encode()
        head += b"\r\nProxy-Authorization: Basic " + b64encode(login)
    server = _open(outer.hostname or "", outer.port, head)
    if request.head:
        return server
    status = b""
    with suppress(OSError):
        status = read_until(server, _END, _HEAD_BYTES_MAX)[0].partition(b"\r\n")[0]
    if b" 200" not in status:
        server.close()
        raise ConnectionError(f"the proxy {outer.hostname} answered {status.decode('latin-1')!r}")
    return server


def _respond(client: socket.socket, status: str, text: str) -> None:
    body = f"{text}\n".encode()
    head = f"HTTP/1.1 {status}\r\nContent-Length: {len(body)}\r\nConnection: close"
    client.sendall(head.encode() + _END + body)
