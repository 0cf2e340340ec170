"""Telling from git's output why a fetch or push failed. Git has no exit codes for this."""

from __future__ import annotations

import re
from typing import Final

from mesh.worker.git.clones.process import Result
from mesh.worker.shell import mask

_CREDENTIALS: Final = re.compile(
    r"permission denied \(|permission to \S+ denied|access denied|authentication (failed|required)"
    r"|authentication failures|could not read (username|password)|invalid username or"
    r"|returned error: 40[13]|host key verification failed|repository ('[^']*' )?not found"
    r"|not allowed to (push|download) code|marked as read only|saml sso|bad credentials"
    r"|credentials for \S+ not found|authorization error",
    re.IGNORECASE,
)
#: Limits that end a transfer before the server can reject a branch. The last three are Git LFS's.
_REFUSED: Final = re.compile(
    r"\[remote rejected\]|http 413|pack exceeds maximum|unpack failed"
    r"|missing objects|size must be less than|cannot update locked files",
    re.IGNORECASE,
)
#: Rejections that say nothing about the push: another one holds the branch, or the server is ill.
_PASSING: Final = re.compile(
    r"cannot lock ref|failed to update ref|failed to lock|internal server error"
    r"|internal api (is )?unreachable",
    re.IGNORECASE,
)
#: A server that slows its clients down. GitHub does so with the status 403, as for a bad login.
_THROTTLED: Final = re.compile(
    r"rate limit exceeded|secondary rate limit|abuse detection|too many requests", re.IGNORECASE
)
#: GitHub, to a token or an app that may not change `.github/workflows`.
_SCOPE: Final = re.compile(r"refusing to allow .* to create or update workflow")
_CHARACTERS_MAX: Final = 1_500


def is_about_credentials(result: Result) -> bool:
    """Whether the server refused the login. A server that rejects a branch has accepted it."""
    if "rejected]" in result.output or _THROTTLED.search(result.errors):
        return False
    return _CREDENTIALS.search(result.errors) is not None


def is_refusal(result: Result) -> bool:
    """Whether the server decided against a push, so that repeating it will not help."""
    return _REFUSED.search(result.output + result.errors) is not None and not is_passing(result)


def lacks_scope(result: Result) -> bool:
    """Whether the server refused a push that it would accept with other credentials."""
    return _SCOPE.search(result.output + result.errors) is not None


def lacks_atomic(result: Result) -> bool:
    """Whether the server, or git's helper for it, knows no atomic pushes. Nothing was sent."""
    return "does not support --atomic" in result.errors


def found_no_server(result: Result) -> bool:
    """Whether the server's name could not be resolved, so that nothing was sent."""
    return result.code != 0 and "could not resolve host" in result.errors.lower()


def is_passing(result: Result) -> bool:
    return "rejected]" in result.output and bool(_PASSING.search(result.output + result.errors))


def refusal_text(result: Result) -> str:
    """Return the server's reason for refusing a push, and git's summary of it."""
    messages = [
        line[7:].strip() for line in result.errors.splitlines() if line.startswith("remote:")
    ]
    summary = [line.split("\t")[-1] for line in result.output.splitlines() if line.startswith("!")]
    text = " ".join(filter(None, [*messages, *summary]))
    return mask(text or f"{' '.join(result.output.split())} {result.reason}")[:_CHARACTERS_MAX]
