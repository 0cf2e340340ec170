"""Connections through the HTTP proxy that `HTTPS_PROXY` names, and TLS."""

from __future__ import annotations

import base64
import os
import ssl
from collections.abc import Mapping
from contextlib import suppress
from functools import lru_cache
from http import HTTPStatus
from typing import Final
from urllib.parse import unquote, urlsplit

import h11
import trio

from crdt.classes import field, frozen
from mesh.core.inputs import Address
from mesh.transport import tcp
from mesh.transport.certificates import missing_certificates
from mesh.transport.no_proxy import is_exempt
from mesh.transport.tcp import DialError, Obstacle

#: How long a proxy may take to connect, or a server to answer. An estimate.
ANSWER_S_MAX: Final = 10.0
_READ_BYTES: Final = 4096
_SCHEME_PORTS: Final = {"http": 80, "https": 443}


@frozen
class Proxy:
    """An HTTP proxy. As text it has no login."""

    address: Address
    uses_tls: bool
    login: str = field(repr=False)

    def __str__(self) -> str:
        return tcp.text_of(self.address)

    async def dial(self, target: Address) -> trio.abc.Stream:
        """Open a tunnel to *target*. Raises DialError."""
        try:
            stream: trio.abc.Stream = await tcp.dial(self.address)
        except DialError as error:
            raise Obstacle(
                f"cannot reach the proxy {self}: {error}",
                "correct or unset HTTPS_PROXY",
                needs_restart=True,
            ) from None
        try:
            if self.uses_tls:
                stream = await start_tls(stream, self.address[0])
            self._check(await self._ask(stream, tcp.text_of(target)), target)
        except BaseException:
            await trio.aclose_forcefully(stream)
            raise
        return stream

    async def _ask(self, stream: trio.abc.Stream, target: str) -> int:
        """Send CONNECT, and return the status of the response."""
        http = h11.Connection(h11.CLIENT)
        headers = [("Host", target)]
        if self.login:
            coded = base64.b64encode(self.login.encode(errors="surrogateescape")).decode()
            headers.append(("Proxy-Authorization", f"Basic {coded}"))
        try:
            with trio.fail_after(ANSWER_S_MAX):
                request = h11.Request(method="CONNECT", target=target, headers=headers)
                await stream.send_all(http.send(request) or b"")
                http.send(h11.EndOfMessage())
                while not isinstance(event := http.next_event(), h11.Response):
                    if event is h11.NEED_DATA:
                        http.receive_data(bytes(await stream.receive_some(_READ_BYTES)))
                    elif not isinstance(event, h11.InformationalResponse):
                        break
                else:
                    return event.status_code
        except trio.TooSlowError:
            raise DialError(f"the proxy {self} got no answer from {target}") from None
        except h11.ProtocolError, trio.BrokenResourceError, UnicodeError:
            pass
        raise Obstacle(
            f"{self} did not answer as an HTTP proxy", "correct HTTPS_PROXY", needs_restart=True
        )

    def _check(self, status: int, target: Address) -> None:
        if status in {HTTPStatus.UNAUTHORIZED, HTTPStatus.PROXY_AUTHENTICATION_REQUIRED}:
            cause = "refused the login" if self.login else "needs a login"
            scheme = "https" if self.uses_tls else "http"
            raise Obstacle(
                f"the proxy {self} {cause} (HTTP {status})",
                f"set HTTPS_PROXY={scheme}://USER:PASSWORD@{self}",
                needs_restart=True,
                is_refusal=True,
            )
        if status >= HTTPStatus.INTERNAL_SERVER_ERROR:
            raise DialError(f"the proxy {self} cannot reach {tcp.text_of(target)} (HTTP {status})")
        if status >= HTTPStatus.MULTIPLE_CHOICES:
            raise Obstacle(
                f"the proxy {self} forbids connections to {tcp.text_of(target)} (HTTP {status})",
                "use a relay on port 443, the only one that most proxies allow, or have the "
                "proxy's operator allow this one",
                is_refusal=True,
            )


def proxy_for(target: Address, environment: Mapping[str, str] = os.environ) -> Proxy | None:
    """Return the proxy through which to reach *target*, if any. Raises Obstacle for a bad URL."""
    text = (environment.get("https_proxy") or environment.get("HTTPS_PROXY", "")).strip()
    if not text or is_exempt(target, environment):
        return None
    scheme, _, rest = text.partition("://") if "://" in text else ("http", "", text)
    # Not left to `urlsplit`, since people do not always escape their passwords.
    login, _, host = rest.rpartition("@")
    with suppress(ValueError, KeyError):
        url = urlsplit(f"//{host}")
        default_port = _SCHEME_PORTS[scheme.lower()]
        if url.hostname:
            address = url.hostname, url.port or default_port
            return Proxy(address, scheme.lower() == "https", unquote(login))
    raise Obstacle(
        "HTTPS_PROXY is not the URL of an HTTP proxy",
        f"set it to http://HOST:PORT, or add {target[0]} to NO_PROXY",
        needs_restart=True,
    )


async def start_tls(stream: trio.abc.Stream, host: str) -> trio.abc.Stream:
    """Begin TLS with *host* on *stream*, and verify its certificate. Raises DialError."""
    # Reading the system's certificates takes tens of milliseconds.
    context = await trio.to_thread.run_sync(_tls_context, os.environ.get("SSL_CERT_FILE"))
    secured = trio.SSLStream(stream, context, server_hostname=host, https_compatible=True)
    try:
        with trio.fail_after(ANSWER_S_MAX):
            await secured.do_handshake()
    except trio.TooSlowError:
        raise DialError(f"no answer within {ANSWER_S_MAX:g} s to the TLS handshake") from None
    except trio.BrokenResourceError as error:
        if isinstance(cause := error.__cause__, ssl.SSLCertVerificationError):
            raise Obstacle(
                f"the certificate of {host} is not trusted: {cause.verify_message}",
                missing_certificates()
                or "have it renewed, or if a private authority has issued it, set "
                "SSL_CERT_FILE to a file with the system's certificates and that authority's",
                needs_restart=True,
            ) from None
        raise Obstacle(
            f"{host} does not answer in TLS",
            "use http://, unless nginx or the like adds TLS to the relay",
        ) from None
    return secured


@lru_cache(maxsize=1)
def _tls_context(_file: str | None) -> ssl.SSLContext:
    """Return the system's settings, which OpenSSL takes from `SSL_CERT_FILE` if that is set."""
    return ssl.create_default_context()
