"""
The parts of an exception's HTTP request and response that are stored with a step's error.

Every member can read the log, and paths, queries and bodies often hold secrets or personal data. So
they are not stored. Placeholders stand for them, so that a handler which logs them goes on.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from http import HTTPStatus
from typing import Any, Final, NoReturn
from urllib.parse import urlsplit

from crdt.classes import frozen

NOT_STORED: Final = "(not stored)"
_METHOD_CHARACTERS_MAX: Final = 20
#: The longest name in the DNS, with room for a scheme.
_ORIGIN_CHARACTERS_MAX: Final = 300


class Headers(Mapping[str, str]):
    """A stored response's headers, whose names may be written in any case."""

    def __init__(self, headers: Mapping[str, str]) -> None:
        self._headers = {name.lower(): value for name, value in headers.items()}

    def __getitem__(self, name: str) -> str:
        return self._headers[name.lower()]

    def __iter__(self) -> Iterator[str]:
        return iter(self._headers)

    def __len__(self) -> int:
        return len(self._headers)


class StoredUrl(str):
    """A URL that is a string, as in `requests`, and has attributes for its parts, as in `httpx`."""

    __slots__ = ()

    @property
    def scheme(self) -> str:
        return urlsplit(self).scheme

    @property
    def host(self) -> str:
        return urlsplit(self).hostname or ""

    @property
    def path(self) -> str:
        return urlsplit(self).path


@frozen
class StoredRequest:
    """What is left of a request: its method, and the scheme and host of its URL."""

    method: str = NOT_STORED
    url: StoredUrl = StoredUrl(NOT_STORED)

    @classmethod
    def of(cls, description: Mapping[str, str]) -> StoredRequest:
        return cls(description["method"], StoredUrl(f"{description['origin']}/{NOT_STORED}"))


def described_request(error: Any) -> dict[str, str]:
    """Return the request of *error* as JSON. Raises any exception if the error has none."""
    request = getattr(error, "request", None) or error.response.request
    url = urlsplit(str(request.url))
    host = url.hostname or ""
    origin = f"{url.scheme}://[{host}]" if ":" in host else f"{url.scheme}://{host}"
    return {
        "method": str(request.method)[:_METHOD_CHARACTERS_MAX],
        "origin": origin[:_ORIGIN_CHARACTERS_MAX],
    }


@frozen
class StoredResponse:
    """What is left of a response."""

    status_code: int
    headers: Headers
    request: StoredRequest
    text: str = NOT_STORED
    content: bytes = NOT_STORED.encode()

    @property
    def status(self) -> int:
        return self.status_code

    @property
    def reason(self) -> str:
        return next((it.phrase for it in HTTPStatus if it == self.status_code), "")

    @property
    def reason_phrase(self) -> str:
        return self.reason

    @property
    def url(self) -> StoredUrl:
        return self.request.url

    def __getattr__(self, name: str) -> NoReturn:
        raise AttributeError(
            f"the response of a step's stored error has no {name!r}, since only its status and "
            "headers are stored; catch the error inside the step, and return what you need"
        )
