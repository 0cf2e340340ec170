"""
The secrets in the files that a worker copies for its commands.

They come in many formats, some with comments, so they are read as text: `NAME=value`, `name: value`
and `"name": "value"`. A key file, such as Rails' `master.key`, has only the value.
"""

from __future__ import annotations

import json
import os
import re
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

from mesh.core.decoding import encoding_of
from mesh.observe import masking

#: Of a longer file, the start is searched. A guess, far above any file of settings.
FILE_BYTES_MAX: Final = 1024 * 1024
_NAME: Final = re.compile(r"""(?<![\w.-])([\w.-]{1,200})["']?[ \t]*[:=][ \t]*""")
_VALUE: Final = re.compile(r""""((?:[^"\\]|\\.){0,8192})"|'([^']{0,8192})'|([^\r\n]{0,8192})""")
_REFERENCE: Final = re.compile(r"\$\{\w+\}|\$[A-Z_]+|\{env:\w+\}")
#: A line that assigns nothing and is no comment or section. Base64 may end with `=`.
_WORD: Final = re.compile(r"[^\s=:#;\[<\0][^\s=:\0]*=*")
#: A key in hex or base64. The length is a guess, above that of versions and other one-word files.
_LONG_WORD: Final = re.compile(r"(?=.*\d)[\w+/-]{20,}=*")
_FORGE_TOKEN: Final = re.compile(
    rf"""((?<![A-Z]){masking.FORGE_NAME}["']?[ \t]*[:=][ \t]*["']?)[\w.-]{{8,}}"""
    r"|\b(?:gh[opsur]_\w{30,}|github_pat_\w{30,}|glpat-[\w.-]{20,})"
)


def secrets_in(path: Path) -> set[str]:
    """Return a file's keys, and the values that would be masked as variables of their names."""
    with suppress(OSError), path.open("rb") as file:
        data = file.read(FILE_BYTES_MAX)
        text = data.decode(encoding_of(data), errors="replace")
        values = [*assigned_secrets(text), *_bare_keys(path, text)]
        return {line for value in values for line in masking.secret_lines(value)}
    return set()


def learn_login(login: object) -> None:
    """Treat the tokens of an agent's stored *login*, a JSON document, as secrets from now on."""
    if isinstance(login, dict):
        for name, value in login.items():
            # OpenCode names its tokens `access` and `refresh`.
            if isinstance(value, str) and (name in {"access", "refresh"} or _is_secret_name(name)):
                masking.COPIED.update(masking.secret_lines(value))
            learn_login(value)


def _is_secret_name(name: str) -> bool:
    return masking.is_secret_name(re.sub(r"[.-]", "_", name))


def _bare_keys(path: Path, text: str) -> list[str]:
    """Return the secrets that have no name in the file."""
    lines = [line.strip() for line in text.strip().splitlines()]
    is_key_file = _is_secret_name(path.name) or path.parent.name.lstrip(".") == "secrets"
    if len(lines) == 1 and "\0" not in text and not any(assigned_secrets(text)):
        return lines if is_key_file or _LONG_WORD.fullmatch(lines[0]) else []
    return [line for line in lines if _WORD.fullmatch(line)] if is_key_file else []


def assigned_secrets(text: str) -> Iterator[str]:
    """Yield the values that *text* assigns to names that suggest a secret."""
    for name in _NAME.finditer(text):
        is_secret = _is_secret_name(name[1])
        if not is_secret or (found := _VALUE.match(text, name.end())) is None:
            continue
        value = found[1] or found[2] or re.split(r"\s#", found[3] or "")[0]
        if "\0" not in value and not _REFERENCE.fullmatch(value):
            yield value
            with suppress(ValueError):
                yield json.loads(f'"{value}"').encode().decode().replace("\0", "\n")


def without_forge_tokens(data: bytes) -> bytes:
    """Return an agent's settings with each forge token made empty, by its name, form or value."""
    text = _FORGE_TOKEN.sub(r"\1", os.fsdecode(data))
    for name, value in {**os.environ, **masking.WITHHELD}.items():
        is_forges = re.fullmatch(rf"{masking.FORGE_NAME}|FORGE_TOKEN_\d+", name)
        if is_forges and len(value) >= masking.SECRET_CHARACTERS_MIN:
            text = text.replace(value, "")
    return os.fsencode(text)
