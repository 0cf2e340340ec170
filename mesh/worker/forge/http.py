"""Requests to a forge's API: conditional, paged, paced, and with the token kept to one origin."""

from __future__ import annotations

import json
import re
import threading
import time
from collections import deque
from collections.abc import Callable, Mapping
from contextlib import suppress
from email.message import Message
from email.utils import parsedate_to_datetime
from http.client import HTTPException
from ssl import SSLCertVerificationError
from typing import Any, Final
from urllib.parse import urljoin, urlsplit
from urllib.request import HTTPErrorProcessor, Request, build_opener

from attrs import define, field, frozen

from mesh.core.backoff import Backoff
from mesh.core.errors import MeshError
from mesh.transport.no_proxy import proxy_handler
from mesh.worker.clock import SYSTEM, Clock
from mesh.worker.forge.protocol import (
    CertificateRefused,
    ForgeDown,
    ForgeRefused,
    RateLimited,
    RequestFailed,
    TokenRefused,
)

#: For a connection and each read, and for a whole answer.
TIMEOUT_S: Final = 30.0
ANSWER_S_MAX: Final = 120.0
#: A page of 100 pull requests has about 2 MB.
ANSWER_BYTES_MAX: Final = 32 * 1024 * 1024
TAIL_BYTES: Final = 256 * 1024
PAGES_MAX: Final = 100
REDIRECTS_MAX: Final = 5
#: The size of the answers that are kept for conditional requests.
CACHE_BYTES_MAX: Final = 64 * 1024 * 1024
#: GitHub asks for these: the first pause after a rate limit without a time, and writes per hour.
PAUSE_S: Final = 60.0
WRITES_PER_HOUR_MAX: Final = 500
_HOUR_S: Final = 3_600.0
_REDIRECTS: Final = frozenset({301, 302, 303, 307, 308})
_NEXT: Final = re.compile(r'<([^>]*)>\s*;\s*rel="next"')
_RATE_LIMIT: Final = re.compile(r"rate limit|abuse detection", re.IGNORECASE)


class _AnyStatus(HTTPErrorProcessor):
    """Returns each response as it is. Urllib would follow a redirect with the token."""

    def http_response(self, request: Request, response: Any) -> Any:  # noqa: ARG002
        return response

    https_response = http_response


@frozen
class Answer:
    """An HTTP response."""

    status: int
    headers: Message
    body: bytes

    @property
    def reason(self) -> str:
        """The forge's explanation of an error, as one line."""
        with suppress(ValueError, AttributeError, TypeError, RecursionError):
            document = json.loads(self.body)
            details = [document, document.get("details"), *(document.get("errors") or ())]
            texts = (d.get("message") if isinstance(d, dict) else d for d in details)
            return " ".join(": ".join(filter(None, texts)).split())[:300]
        return ""


@define
class Http:
    """
    A client of the API at *root*. Threads take turns, and nothing is retried here.

    Attributes:
        headers: Sent to the origin of *root* only.
        write_gap_s: The pause between two writes; with 0, writes are not limited at all.
        has_all_links: Whether a list without a `Link` header is complete.
        renew: Returns a new token for one that is refused.
    """

    root: str
    headers: Mapping[str, str] = field(factory=dict, repr=False)
    write_gap_s: float = 0.0
    clock: Clock = SYSTEM
    has_all_links: bool = True
    renew: Callable[[], str] | None = None
    _renewals: Backoff = field(factory=Backoff)
    _cache: dict[str, Answer] = field(factory=dict, repr=False)
    _writes: deque[float] = field(factory=lambda: deque(maxlen=WRITES_PER_HOUR_MAX))
    _resume_at_s: float = 0.0
    _refusals: Backoff = field(factory=Backoff)
    _lock: threading.Lock = field(init=False)

    def __attrs_post_init__(self) -> None:
        self._lock = self.clock.lock()

    @property
    def host(self) -> str:
        return urlsplit(self.root).netloc

    def get[T](self, path: str, parse: Callable[[Any], T]) -> T:
        return self._parsed(self._checked("GET", path), parse)

    def pages[T](self, path: str, parse: Callable[[Any], T | None], key: str = "") -> list[T]:
        """Return the items of all pages that *parse* accepts; *key* names their list in a page."""
        items: list[T | None] = []
        numbered = f"{path}{'&' if '?' in path else '?'}page="
        last = None
        path = path if self.has_all_links else f"{numbered}1"
        for page in range(2, PAGES_MAX + 2):
            answer = self._checked("GET", path)
            found = self._parsed(answer, lambda it: list(map(parse, _listed(it, key))))
            # A list that has no pages is the same on each.
            is_new = bool(found) and answer.body != last
            items += found if is_new else ()
            if link := _NEXT.search(answer.headers.get("Link", "")):
                # Behind a proxy, Gitea's links name another origin.
                path = f"{path.partition('?')[0]}?{urlsplit(link[1]).query}"
            elif is_new and not self.has_all_links and "Link" not in answer.headers:
                path = f"{numbered}{page}"
                last = answer.body
            else:
                return [item for item in items if item is not None]
        raise ForgeDown(f"{self.host} lists more than {PAGES_MAX} pages at {path:.100}")

    def send(
        self, method: str, path: str, document: object = None, parse: Callable[[Any], Any] = id
    ) -> Any:
        return self._parsed(self._checked(method, path, document), parse)

    def tail(self, path: str) -> str:
        """Return the end of a text, which may be behind a redirect to another host."""
        return self._checked("GET", path, is_text=True).body.decode(errors="replace")

    def _parsed[T](self, answer: Answer, parse: Callable[[Any], T]) -> T:
        try:
            return parse(json.loads(answer.body or "null"))
        except (ValueError, LookupError, TypeError, AttributeError, RecursionError) as error:
            raise RequestFailed(
                f"{self.host} gave an answer of an unexpected form ({type(error).__name__})",
                hint="if this lasts, check --forge-url, and any proxy in between",
            ) from None

    def _checked(
        self, method: str, path: str, document: object = None, *, is_text: bool = False
    ) -> Answer:
        with self._lock:
            self._pace(is_write=method != "GET")
            is_cached = method == "GET" and not is_text
            known = self._cache.get(path) if is_cached else None
            condition = {"If-None-Match": known.headers["ETag"]} if known else {}
            answer = self.exchange(method, path, document, condition, is_text=is_text)
            if answer.status == 401 and self._has_renewed():
                answer = self.exchange(method, path, document, condition, is_text=is_text)
            if known is not None and answer.status == 304:
                answer = known
            if not 200 <= answer.status < 300:
                raise self._error(answer, f"{method} {path.partition('?')[0]}")
            self._refusals = Backoff()
            if is_cached:
                self._remember(path, answer)
            return answer

    def _has_renewed(self) -> bool:
        if self.renew is None or not self._renewals.is_due(self.clock.now()):
            return False
        self._renewals.pause(self.clock.now(), PAUSE_S, PAUSE_S)
        scheme = self.headers["Authorization"].split()[0]
        self.headers = {**self.headers, "Authorization": f"{scheme} {self.renew()}"}
        return True

    def _remember(self, path: str, answer: Answer) -> None:
        self._cache.pop(path, None)
        # A full last page is unchanged when a further one appears, so its links must be fresh.
        if answer.headers["ETag"] and not _is_full_page(answer):
            self._cache[path] = answer
        while sum(len(kept.body) + 4_096 for kept in self._cache.values()) > CACHE_BYTES_MAX:
            del self._cache[next(iter(self._cache))]

    def _pace(self, *, is_write: bool) -> None:
        resume_at_s = self._resume_at_s
        if is_write and len(self._writes) == WRITES_PER_HOUR_MAX:
            resume_at_s = max(resume_at_s, self._writes[0] + _HOUR_S)
        if self.clock.now() < resume_at_s:
            raise self._rate_limited(resume_at_s)
        if is_write and self.write_gap_s:
            if self._writes:
                self.clock.sleep(max(0.0, self._writes[-1] + self.write_gap_s - self.clock.now()))
            self._writes.append(self.clock.now())

    def _rate_limited(self, resume_at_s: float) -> RateLimited:
        at = time.gmtime(self.clock.wall() + resume_at_s - self.clock.now() + 59)
        return RateLimited(
            f"the rate limit of {self.host} is reached",
            hint=f"requests resume by {time.strftime('%H:%M', at)} UTC",
        )

    def _error(self, answer: Answer, request: str) -> MeshError:
        status = answer.status
        reason = answer.reason
        asked_s = _asked_pause_s(answer.headers)
        for secret in self.headers.get("Authorization", "").split()[1:]:
            reason = reason.replace(secret, "(hidden)")
        message = f"{self.host} answered {request} with {status}{reason and ': '}{reason}"
        if status == 429 or (status == 403 and (asked_s or _RATE_LIMIT.search(reason))):
            pause_s = self._refusals.pause(self.clock.now(), PAUSE_S, _HOUR_S)
            self._resume_at_s = self.clock.now() + (asked_s or pause_s)
            return self._rate_limited(self._resume_at_s)
        if status >= 500 or status == 408:
            self._resume_at_s = self.clock.now() + (asked_s or 0.0)
            return RequestFailed(message, hint="it is tried again")
        if status == 401:
            return TokenRefused(message, hint="restart the command with a valid token")
        needed = answer.headers.get("X-Accepted-GitHub-Permissions", "")[:200]
        needed = needed or "write access to contents, pull requests and issues"
        hints = {
            403: f"give the token {needed}",
            404: "check that the token can see the repository",
        }
        return ForgeRefused(message, status=status, reason=reason, hint=hints.get(status, ""))

    def exchange(
        self,
        method: str,
        path: str,
        document: object = None,
        condition: Mapping[str, str] | None = None,
        *,
        is_text: bool = False,
    ) -> Answer:
        """Make one request and follow its redirects. Raises ForgeDown without an answer."""
        url = self.root + path
        data = None if document is None else json.dumps(document).encode()
        for _ in range(REDIRECTS_MAX):
            is_home = urlsplit(url)[:2] == urlsplit(self.root)[:2]
            if not is_home and not (is_text and urlsplit(url).scheme in {"https", self.root[:4]}):
                raise ForgeRefused(
                    f"{self.host} redirects to {urlsplit(url).netloc!r:.80}, where the token must "
                    "not go",
                    status=301,
                    hint="if the forge has moved, correct the git remote or --forge-url",
                )
            headers = {"User-Agent": "worknode-mesh", "Content-Type": "application/json"}
            headers |= {**self.headers, **(condition or {})} if is_home else {}
            try:
                request = Request(url, data, headers, method=method)  # noqa: S310 - checked above
                opener = build_opener(_AnyStatus, proxy_handler(url))
                with opener.open(request, timeout=TIMEOUT_S) as response:
                    answer = Answer(response.status, response.headers, _read(response, is_text))
                if answer.status not in _REDIRECTS or not answer.headers["Location"]:
                    return answer
                url = urljoin(url, answer.headers["Location"])
            except (OSError, HTTPException, ValueError) as error:
                cause = getattr(error, "reason", error)
                if isinstance(cause, SSLCertVerificationError):
                    raise CertificateRefused(
                        f"the certificate of {self.host} is not trusted: {cause!s:.200}",
                        hint="name your root certificates in SSL_CERT_FILE, or for Python from "
                        "python.org run its `Install Certificates.command`; then start again",
                    ) from None
                raise ForgeDown(
                    f"no answer from {self.host}: {cause!s:.200}", hint="it is tried again"
                ) from None
        raise ForgeDown(f"{self.host} redirects more than {REDIRECTS_MAX} times")


def _listed(page: Any, key: str) -> list[Any]:
    items = (page[key] if key else page) or []
    if not isinstance(items, list):
        raise TypeError("not a list")
    return items


def _is_full_page(answer: Answer) -> bool:
    if not answer.body.startswith(b"[") or _NEXT.search(answer.headers.get("Link", "")):
        return False
    with suppress(ValueError, RecursionError):
        return len(json.loads(answer.body)) >= 100
    return True


def _read(response: Any, keeps_tail: bool) -> bytes:  # noqa: FBT001
    body = bytearray()
    deadline_s = time.monotonic() + ANSWER_S_MAX
    while chunk := response.read1(TAIL_BYTES):
        body += chunk
        if keeps_tail:
            del body[:-TAIL_BYTES]
        if len(body) > ANSWER_BYTES_MAX or time.monotonic() > deadline_s:
            raise OSError("the answer is too long")
    if response.length:
        raise OSError("the answer was cut short")
    return bytes(body)


def _asked_pause_s(headers: Message) -> float | None:
    """Return how long the forge wants no requests. Its times are read against its own clock."""

    def seconds(name: str) -> float | None:
        with suppress(ValueError, TypeError, OverflowError):
            return parsedate_to_datetime(headers[name]).timestamp()
        return None

    after = headers.get("Retry-After", "")
    reset = headers.get("X-RateLimit-Reset", "")
    if re.fullmatch("[0-9]{1,9}", after):
        return min(max(1.0, int(after)), _HOUR_S)
    until_s = seconds("Retry-After")
    is_used_up = headers["X-RateLimit-Remaining"] == "0" and re.fullmatch("[0-9]{1,12}", reset)
    if until_s is None and is_used_up:
        until_s = int(reset)
    if until_s is None:
        return None
    return min(max(1.0, until_s - (seconds("Date") or time.time()) + 1), _HOUR_S)
