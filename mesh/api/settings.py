"""
The table of a node's settings, and reading them from the files in its home.

`mesh up` and a node inside a program both use it. Only commands write the files, and only they read
the environment and the profile; see `cli.daemon.settings`.
"""

from __future__ import annotations

import json
import math
import re
import shlex
import shutil
import tomllib
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, NamedTuple

from mesh.core.address_forms import LISTEN_DEFAULT, Address, read_listen, read_loopback, read_peer
from mesh.core.decoding import decode_text
from mesh.core.errors import UsageError
from mesh.core.limits import BEAT_MS, BEAT_MS_MIN, FILES_QUOTA_MB
from mesh.core.regions import region_name
from mesh.core.relays import read_relays
from mesh.core.ui_url import parse_ui_url
from mesh.storage import options_file
from mesh.storage.home import OPTIONS_FILE

FILE: Final = "config.toml"
#: The file of earlier versions, read until the settings are next written.
LEGACY_FILE: Final = "up.json"
#: The size limit of the file; a few thousand times a typical one.
_BYTES_MAX: Final = 1 << 20
_TOKEN: Final = re.compile(r"[!-~]{16,1024}")
_YES: Final = ("true", "1", "yes", "on", "t", "y")
_NO: Final = ("false", "0", "no", "off", "f", "n", "")


class Setting(NamedTuple):
    """
    The definition of one node setting: its parser, default and help text.

    `read` converts a value from `config.toml` or the environment, and raises ValueError or
    TypeError if it is invalid.
    """

    read: Callable[[Any], Any]
    default: Any
    help: str
    is_list: bool = False
    #: Whether it is an option of `mesh up`, which `--reset` discards.
    is_up_option: bool = True
    #: Whether a change applies to a running node, without a restart.
    is_live: bool = False
    #: Whether it applies to a node inside a program, which takes its peers as arguments.
    is_embedded: bool = False


def _addresses(read_one: Callable[[object], Address]) -> Callable[[Any], tuple[Address, ...]]:
    def read(value: Any) -> tuple[Address, ...]:
        if not isinstance(value, list | tuple):
            raise TypeError('expected a list of addresses, such as ["127.0.0.1:7340"]')
        # Pairs come from earlier versions, and from the command that starts the node.
        pairs = [tuple(address) if isinstance(address, list) else address for address in value]
        return tuple(map(read_one, pairs))

    return read


def _relays(value: Any) -> tuple[str, ...]:
    if not isinstance(value, list | tuple):
        raise TypeError('expected a list of relays, such as ["ssh://ann@example.org"]')
    return read_relays(value)


def _command(value: Any) -> str:
    if not isinstance(value, str):
        raise TypeError('expected a command in one string, such as "nc -x proxy:1080 %h %p"')
    return value if shlex.split(value) else ""


def _yes_or_no(value: Any) -> bool:
    word = str(value).strip().lower()
    if word not in _YES + _NO:
        raise ValueError(f"{value!r:.60} is neither true nor false")
    return word in _YES


def _choice(value: object, choices: Sequence[str]) -> str:
    if str(value) not in choices:
        raise ValueError(f"{value!r:.60} is not one of {', '.join(map(repr, choices))}")
    return str(value)


def _beat_s(value: Any) -> float:
    with suppress(ValueError):
        if BEAT_MS_MIN / 1000 <= (seconds := float(str(value))) < math.inf:
            return seconds
    expected = f"a number of seconds, {BEAT_MS_MIN / 1000:g} or more"
    raise ValueError(f"{str(value)!r:.60} is not {expected}")


def _megabytes(value: Any) -> int:
    with suppress(ValueError, OverflowError):
        if int(value) >= 0:
            return int(value)
    raise ValueError(f"{value!r:.60} is not a whole number, 0 or more")


def _region(value: Any) -> str:
    try:
        return region_name(str(value))
    except UsageError as error:
        raise ValueError(f"{error.message}: {error.hint}") from None


def _folder(value: Any) -> str:
    # Do not check that it exists: an unmounted disk must not keep the node from starting.
    return str(Path(str(value)).expanduser().absolute()) if value else ""


def _programs(value: Any) -> tuple[str, ...]:
    """Parse the `programs` setting into absolute paths; a bare name would depend on the PATH."""
    if not isinstance(value, list | tuple):
        raise TypeError('expected a list of programs, such as ["/usr/bin/claude"]')
    found = []
    for program in value:
        path = Path(shutil.which(str(program)) or str(program))
        if not path.is_absolute() and not path.exists():
            raise ValueError(f"no program {str(program)!r:.200} on your $PATH")
        found.append(str(path.absolute()))
    return tuple(found)


def _address(value: Any) -> Address:
    return read_listen(tuple(value) if isinstance(value, list) else value)


def _token(value: Any) -> str:
    # A secret that was read from a file may end in a newline, so strip the value.
    if not isinstance(value, str) or not _TOKEN.fullmatch(value.strip()):
        raise ValueError(
            "a token has 16 to 1,024 printable ASCII characters and no space; make one with "
            "`openssl rand -hex 24`"
        )
    return value.strip()


def _channels(value: Any) -> tuple[str, ...]:
    from mesh.features.monitoring.channels import is_channel  # noqa: PLC0415 - only if alerts are set

    if not isinstance(value, list | tuple):
        raise TypeError('expected a list of alert channels, such as ["console"]')
    for channel in value:
        if not is_channel(str(channel)):
            raise ValueError(
                f"{str(channel)!r:.80} is not an alert channel; use console, file:/PATH, an "
                "https:// URL or mailto:ADDRESS"
            )
    return tuple(map(str, value))


def _topics(value: Any) -> tuple[str, ...]:
    if not isinstance(value, list | tuple):
        raise TypeError('expected a list, such as ["needs-person", "finished"]')
    return tuple(dict.fromkeys(_choice(topic, ("needs-person", "finished")) for topic in value))


def _profile(value: Any) -> str:
    return _choice(str(value).casefold(), list(PROFILES))


PRODUCTION: Final = "production"
#: The defaults of each profile, in the file's format.
PROFILES: Final[Mapping[str, Mapping[str, Any]]] = {
    "development": {"listen": ["127.0.0.1:0"], "mdns": False},
    PRODUCTION: {"metrics": "127.0.0.1:9464", "alerts": ["console"]},
}

SETTINGS: Final[Mapping[str, Setting]] = {
    "profile": Setting(
        _profile, None, "A set of defaults: development, production.", is_up_option=False
    ),
    "listen": Setting(
        _addresses(read_listen), [LISTEN_DEFAULT], "Addresses to listen on.", is_list=True
    ),
    "peers": Setting(
        _addresses(read_peer), [], "Addresses of other nodes to connect to.", is_list=True
    ),
    "advertise": Setting(
        _addresses(read_peer),
        None,
        "Addresses for peers to dial, if not those of `listen`.",
        is_list=True,
    ),
    "relays": Setting(
        _relays,
        [],
        "Relays through which to reach peers, if not the ticket's.",
        is_list=True,
        is_embedded=True,
    ),
    "dial_command": Setting(
        _command,
        "",
        "A command that connects to host %h, port %p of `peers`.",
        is_up_option=False,
    ),
    "mdns": Setting(_yes_or_no, True, "Whether to discover members on the local network."),
    "beat_s": Setting(
        _beat_s,
        BEAT_MS / 1000,
        "The heartbeat interval, in seconds.",
    ),
    "region": Setting(
        _region,
        "",
        "This node's location label, such as us-east.",
    ),
    "http": Setting(
        _addresses(read_loopback),
        [],
        "Addresses of the web UI and HTTP API.",
        is_list=True,
        is_embedded=True,
    ),
    "ui_url": Setting(
        parse_ui_url,
        "",
        "The https address of a proxy in front of the web UI. Notices link to it.",
        is_up_option=False,
        is_live=True,
        is_embedded=True,
    ),
    "programs": Setting(
        _programs,
        [],
        "Programs that `mesh spawn` may start.",
        is_list=True,
        is_up_option=False,
        is_live=True,
        is_embedded=True,
    ),
    "spawn_user": Setting(
        str,
        "",
        "The unprivileged user that spawned programs run as, if the node runs as root.",
        is_up_option=False,
        is_live=True,
        is_embedded=True,
    ),
    "access_log": Setting(
        _yes_or_no,
        False,
        "Whether to record all calls in access.log.",
        is_up_option=False,
        is_embedded=True,
    ),
    "metrics": Setting(
        _address,
        None,
        "The Prometheus metrics address: 127.0.0.1:9464.",
        is_up_option=False,
    ),
    "metrics_token": Setting(
        _token,
        "",
        "The bearer token with which other machines may read the metrics.",
        is_up_option=False,
    ),
    "alerts": Setting(
        _channels,
        [],
        "Alert channels: console, file:/PATH, https://…, mailto:ADDRESS.",
        is_list=True,
        is_up_option=False,
        is_live=True,
        is_embedded=True,
    ),
    "notify": Setting(
        _topics,
        [],
        "What else the alert channels are told: needs-person, finished.",
        is_list=True,
        is_up_option=False,
        is_live=True,
    ),
    "mail_server": Setting(
        str,
        "localhost",
        "The mail server: smtp://USER:PASSWORD@HOST:587.",
        is_up_option=False,
        is_live=True,
        is_embedded=True,
    ),
    "files_quota_mb": Setting(
        _megabytes,
        FILES_QUOTA_MB,
        "Disk space for attached files and logs, in MiB.",
        is_up_option=False,
        is_live=True,
        is_embedded=True,
    ),
    "backup_folder": Setting(
        _folder,
        "",
        "The folder for hourly backups, which are kept for 7 days.",
        is_up_option=False,
        is_embedded=True,
    ),
    "backup_passphrase_file": Setting(
        _folder,
        "",
        "The file with the backups' passphrase.",
        is_up_option=False,
        is_live=True,
        is_embedded=True,
    ),
}
#: Settings of earlier releases, which a home's file may still have. They are left out when read.
_RETIRED: Final = frozenset({"lazy_index"})


def load(home: Path) -> dict[str, Any]:
    """
    Return the parsed settings from `config.toml` in *home*, and the options that override them.

    Raises:
        UsageError: A name or value is invalid; the message names it.
    """
    return load_file(main_file(home)) | saved_options(home)


def files(home: Path) -> list[Path]:
    """Return the files with the settings of *home*. The later one overrides the earlier."""
    options = [] if options_file.is_ignored(home) else [home / OPTIONS_FILE]
    return [main_file(home), *options]


def saved_options(home: Path) -> dict[str, Any]:
    return {} if options_file.is_ignored(home) else load_file(home / OPTIONS_FILE)


def load_file(path: Path) -> dict[str, Any]:
    found = read_file(path)
    for problem in problems(path, found):
        raise problem
    return {name: SETTINGS[name].read(value) for name, value in found.items()}


def main_file(home: Path) -> Path:
    is_legacy = not _exists(home / FILE) and _exists(home / LEGACY_FILE)
    return home / (LEGACY_FILE if is_legacy else FILE)


def _exists(path: Path) -> bool:
    try:
        return path.exists()
    except PermissionError:
        return False  # Opening the home reports this error.


def read_file(path: Path) -> dict[str, Any]:
    """Return the raw contents of a settings file; empty if there is none."""
    if not _exists(path):
        return {}
    try:
        if path.name != LEGACY_FILE:
            found = tomllib.loads(file_text(path))
            return {name: value for name, value in found.items() if name not in _RETIRED}
        found = json.loads(file_text(path))
        return {name: value for name, value in found.items() if name in SETTINGS}
    except (OSError, ValueError, AttributeError, UsageError) as error:
        raise _invalid(path, str(error)) from error


def file_text(path: Path) -> str:
    """Read a settings file as text, accepting the encodings that Windows editors write."""
    with path.open("rb") as file:
        data = file.read(_BYTES_MAX + 1)
    if len(data) > _BYTES_MAX:
        raise UsageError(f"{path} has more than {_BYTES_MAX} bytes", hint="use a shorter file")
    return decode_text(data, str(path)).replace("\r\n", "\n")


def _invalid(path: Path, reason: str, hint: str = "") -> UsageError:
    way_out = "remove the link" if path.is_symlink() else "start over: mesh up --reset"
    return UsageError(f"{path} is invalid: {reason}", hint=hint or f"fix it, or {way_out}")


def problems(path: Path, found: Mapping[str, Any]) -> Iterator[UsageError]:
    """Yield an error for each invalid name or value in the settings *found* in the file *path*."""
    for name, value in found.items():
        try:
            setting_of(name).read(value)
        except UsageError as error:
            yield _invalid(path, error.message, error.hint)
        except (ValueError, TypeError) as error:
            yield _invalid(path, f"{name}: {error}")


def setting_of(name: str) -> Setting:
    """Return the setting *name*. Raises UsageError, suggesting the closest name."""
    if name in SETTINGS:
        return SETTINGS[name]
    from difflib import get_close_matches  # noqa: PLC0415 - rarely needed

    similar = get_close_matches(name, SETTINGS, n=1, cutoff=0.5)
    hint = f"did you mean {similar[0]}? " if similar else ""
    raise UsageError(
        f"no setting is named {name!r:.60}", hint=f"{hint}`mesh config get` lists them"
    )
