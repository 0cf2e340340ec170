"""
Secret masking for command output, applied before it is logged or signed.

Masked are the values of variables and of copied files' settings whose names suggest a secret, and
well-known key formats, also amid colour codes. A secret that the command transforms, for example
into base64, is not recognised.

Clients mask, since the node would need every worker's secrets.
"""

from __future__ import annotations

import hashlib
import json
import re
from bisect import bisect_right
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

HIDDEN: Final = "(hidden)"
#: Variables that this process has taken out of its environment. They stay masked.
WITHHELD: Final[dict[str, str]] = {}
#: The secrets in the files that this process has copied for its commands, logins included.
COPIED: Final[set[str]] = set()
#: Names a file with those of one command, one on each line.
COPIED_VARIABLE: Final = "MESH_TASK_MASK_FILE"
#: Its name in a worktree's git directory.
COPIED_FILE: Final = "mesh-secrets"
#: Whether the target's files contained a variable's value when this process first looked. The
#: answer is kept, so that a secret stays masked after a task has landed it.
IS_TRACKED: Final[dict[str, bool]] = {}
#: Gives a command the digests of the tracked values.
TRACKED_VARIABLE: Final = "MESH_TASK_UNMASKED"
#: Shorter values, such as `true`, would mask ordinary text.
SECRET_CHARACTERS_MIN: Final = 8
#: A stream is masked line by line. A line or key block is held back only up to this length.
_BUFFER_CHARACTERS_MAX: Final = 64 * 1024
#: When a longer one is cut, this much stays behind, so that no secret is split.
_OVERLAP_CHARACTERS: Final = 8 * 1024

FORGE_NAME: Final = r"(?:GH|GITHUB|GITEA|FORGEJO|GITLAB)_(?:[A-Z_]{1,40}_)?(?:TOKEN|PAT)"
_SECRET_NAME: Final = re.compile(
    r"(?:^|_)(?:AUTH|AUTHORIZATION|COOKIE|CREDENTIALS?|DSN|KEYS?|PASS|PAT|TICKET)(?:_|$)"
    r"|APIKEY|PASSPHRASE|PASSW(?:OR)?D|SECRET|TOKEN(?!S|IZER)|_PWD$",
    re.IGNORECASE,
)
#: Names that only point at a secret. The fencing token is public.
_HARMLESS_NAME: Final = re.compile(
    r"^(?:MESH_TASK_TOKEN|GIT_CONFIG_KEY_\d+)$|_(?:DIR|FILE|METHOD|MODE|PATH|SOCK|TYPE)$",
    re.IGNORECASE,
)
#: The variables in which model providers and forges expect their keys. Their values are secrets
#: for certain, whereas a name such as `S3_KEY` only suggests one.
_CREDENTIAL_NAME: Final = re.compile(
    r"\w+_API_KEY|ANTHROPIC_AUTH_TOKEN|CLAUDE_CODE_OAUTH_TOKEN|HF_TOKEN|MESH_(?:TICKET|TOKEN)"
    r"|AWS_(?:SECRET_ACCESS_KEY|SESSION_TOKEN|BEARER_TOKEN_BEDROCK)"
    rf"|{FORGE_NAME}"
)
#: Also as JSON has it, and as `tput sgr0` ends a colour.
_COLOUR: Final = re.compile(r"(?:\x1b|\\u001[bB])(?:\[[0-9;:?]{0,64}[A-Za-z]|\(B)")
_KEY_BEGIN: Final = r"-----BEGIN [A-Z ]{0,40}PRIVATE KEY[A-Z ]{0,10}-----"
_KEY_END: Final = r"-----END [A-Z ]{0,40}PRIVATE KEY[A-Z ]{0,10}-----"
#: What may follow the first line of a key: headers and base64, also with JSON-escaped newlines.
_KEY_BODY: Final = r"(?:[\w+/=\s:,]|-(?!-)|\\[nr])*"
_OPEN_KEY: Final = re.compile(rf"{_KEY_BEGIN}{_KEY_BODY}(?:{_COLOUR.pattern}{_KEY_BODY})*+\Z")


def _token(prefix: str, rest: str) -> str:
    """
    Return a regex for an API token that begins a word with *prefix*, followed by *rest*.

    The literal prefix comes first in the pattern, which makes searches fast.
    """
    return rf"{prefix}(?:(?<![A-Za-z0-9-]{prefix})|(?<=\\[nt]{prefix})){rest}"


_FORMATS: Final = (
    rf"{_KEY_BEGIN}{_KEY_BODY}(?:{_KEY_END})?",
    _token("sk-", r"[\w-]{20,}"),  # Anthropic, OpenAI
    _token("sk_", r"(?:live|test)_\w{16,}"),  # Stripe
    _token("gh", r"[opsur]_\w{30,}"),
    _token("github_pat_", r"\w{30,}"),
    _token("glpat-", r"[\w-]{20,}"),
    _token("xox", r"[abeprs]-[\w-]{10,}"),  # Slack
    _token("AKIA", r"[A-Z0-9]{16}\b"),  # AWS
    _token("ASIA", r"[A-Z0-9]{16}\b"),
    _token("AIza", r"[\w-]{35}"),  # Google
    _token("npm_", r"[A-Za-z0-9]{36}"),
    _token("hf_", r"[A-Za-z]{34}"),
    _token("pypi-", r"[\w-]{50,}"),
    _token("eyJ", r"[\w-]{8,1024}\.eyJ[\w-]{8,8192}\.[\w-]{8,}"),  # JSON Web Token
    r"/t/(?P<secret>\w\w-[0-9a-f-]{36})/",  # A conda channel
    r"Bearer (?P<secret>[\w.~+/=-]{20,})",
    r"://[^\s/:@]{0,128}:(?P<secret>[^\s/@\"]{3,256})@",
)
#: Data keeps these, since a program may hand a ticket or a relay's URL to another in an input.
_TICKET_FORMATS: Final = (r"wnjoin[a-z2-7]{40,}", r"WNJOIN[A-Z2-7]{40,}", r"wnrelay[\w-]{8,}")


class Masker:
    """
    Hides secrets in text: values of secret environment variables, and known token formats.

    A masker *for_data* spares tickets, and the values that only a variable's name makes suspect.
    """

    def __init__(self, environment: Mapping[str, str], *, for_data: bool = False) -> None:
        variables = {
            name: value
            for name, value in environment.items()
            if not for_data or _CREDENTIAL_NAME.fullmatch(name)
        }
        tracked = {*tracked_digests(), *environment.get(TRACKED_VARIABLE, "").split()}
        plain = {value for value in secret_values(variables) if _digest(value) not in tracked}
        plain.update(secret_values(WITHHELD), COPIED)
        if listed := environment.get(COPIED_VARIABLE):
            with suppress(OSError):
                plain.update(secret_lines(Path(listed).read_bytes().decode(errors="replace")))
        #: The secrets that it knows by value.
        self.values = {*plain, *(json.dumps(value)[1:-1] for value in plain)}
        self._formats = _FORMATS if for_data else (*_FORMATS, *_TICKET_FORMATS)

    def mask(self, text: str) -> str:
        parts = []
        position = 0
        for start, end in self.spans(text):
            parts += [text[position:start], HIDDEN]
            position = end
        return "".join([*parts, text[position:]])

    def spans(self, text: str, *, with_context: bool = False) -> list[tuple[int, int]]:
        """
        Return the (start, end) ranges of the secrets in *text*, sorted and with overlaps merged.

        *with_context* includes the text by which a secret was recognised, such as `Bearer`.
        """

        def find(text: str) -> Iterator[tuple[int, int]]:
            values = (re.escape(value) for value in self.values if value in text)
            patterns = (*values, *self._formats)
            found = (match for pattern in patterns for match in re.finditer(pattern, text))
            return (match.span(0 if with_context else match.lastgroup or 0) for match in found)

        # A colour code may part a secret from the word before it, or stand in its middle.
        matches = list(find(_COLOUR.sub(lambda code: "\0" * len(code[0]), text)))
        places = []
        removed = [0]
        for code in _COLOUR.finditer(text):
            places.append(code.start() - removed[-1])
            removed.append(removed[-1] + len(code[0]))
        for start, end in find(_COLOUR.sub("", text)) if places else ():
            before, within = (removed[bisect_right(places, at)] for at in (start, end - 1))
            matches.append((start + before, end + within))
        merged: list[tuple[int, int]] = []
        for start, end in sorted(matches):
            if merged and start < merged[-1][1]:
                merged[-1] = merged[-1][0], max(end, merged[-1][1])
            else:
                merged.append((start, end))
        return merged


class MaskedStream:
    """Hides secrets in text that arrives in chunks, even across chunks, in constant memory."""

    def __init__(self, masker: Masker) -> None:
        self._masker = masker
        self._buffer = ""

    def feed(self, chunk: str) -> str:
        """
        Add a chunk, and return the text that is ready, with secrets hidden.

        An incomplete last line or private key is kept back, up to the buffer's size limit.
        """
        text = self._buffer + chunk
        cut = max(text.rfind("\n"), text.rfind("\r")) + 1
        if open_key := _OPEN_KEY.search(text, 0, cut):
            cut = open_key.start()
        if len(text) - cut > _BUFFER_CHARACTERS_MAX:
            cut = len(text) - _OVERLAP_CHARACTERS
            spans = self._masker.spans(text, with_context=True)
            cut = next((end for start, end in spans if start < cut < end), cut)
        self._buffer = text[cut:]
        return self._masker.mask(text[:cut])

    def flush(self) -> str:
        """Return the text that is still buffered at the end of the stream, with secrets hidden."""
        text, self._buffer = self._buffer, ""
        return self._masker.mask(text)


def is_secret_name(name: str) -> bool:
    return bool(_SECRET_NAME.search(name)) and not _HARMLESS_NAME.search(name)


def secret_lines(value: str) -> Iterator[str]:
    """Yield the lines of a secret *value* that can be told from ordinary text."""
    for line in map(str.strip, value.splitlines()):
        if len(line) >= SECRET_CHARACTERS_MIN and not line.startswith("-----"):
            yield line


def tracked_digests() -> list[str]:
    """Return the digests of the variables' values that are public, since the target has them."""
    return [_digest(value) for value, is_tracked in IS_TRACKED.copy().items() if is_tracked]


def _digest(value: str) -> str:
    return hashlib.blake2b(value.encode(errors="replace"), digest_size=8).hexdigest()


def secret_values(environment: Mapping[str, str]) -> Iterator[str]:
    """Yield the lines of the variables whose names suggest a secret."""
    for name, value in environment.items():
        if is_secret_name(name):
            yield from secret_lines(value)
