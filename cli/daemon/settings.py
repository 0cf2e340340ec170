"""
A node's settings, in `config.toml`. Users edit it, and `mesh up` saves its options there.

The file contains only explicit choices. Saving them matters: a node started on loopback would
otherwise listen on every interface after a reboot. In order of precedence: flags, the environment
(which is not saved), the file, the profile (a named preset), and the defaults.

A `config.toml` that is a link may be read-only, or shared with other homes. So only `mesh config
set` writes through it. Other commands save their options in the home's `options.toml`, which
overrides the linked file.
"""

from __future__ import annotations

import ipaddress
import json
import os
import re
import shlex
import shutil
import tomllib
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, NamedTuple

import click

from cli.parsing.addresses import (
    LISTEN,
    LISTEN_DEFAULT,
    LOOPBACK,
    PEER,
    Address,
    AddressType,
)
from cli.parsing.parameter_types import RegionType, SecondsType, read_text
from mesh.core.addresses import text_of
from mesh.core.errors import MeshError, UsageError
from mesh.core.limits import BEAT_MS, BEAT_MS_MIN, FILES_QUOTA_MB
from mesh.core.relays import read_relays
from mesh.core.ui_url import parse_ui_url
from mesh.storage import options_file
from mesh.storage.home import OPTIONS_FILE
from mesh.storage.replacing import replace_file

FILE: Final = "config.toml"
#: The file of earlier versions, read until the settings are next written.
LEGACY_FILE: Final = "up.json"
#: The size limit of the file; about a thousand times a typical one.
_CHARACTERS_MAX: Final = 262_144
_TOKEN: Final = re.compile(r"[!-~]{16,1024}")
_EMPTY_LIST: Final = "none"
_HEADER: Final = "This node's settings. `mesh config get` lists them all."


class Setting(NamedTuple):
    """
    The definition of one node setting: its parser, default and help text.

    `read` converts a value from `config.toml` or the environment, and raises if it is invalid.
    """

    read: Callable[[Any], Any]
    default: Any
    help: str
    is_list: bool = False
    #: Whether it is an option of `mesh up`, which `--reset` discards.
    is_up_option: bool = True
    #: Whether a change applies to a running node, without a restart.
    is_live: bool = False


def _addresses(kind: AddressType) -> Callable[[Any], tuple[Address, ...]]:
    def read(value: Any) -> tuple[Address, ...]:
        if not isinstance(value, list | tuple):
            raise TypeError('expected a list of addresses, such as ["127.0.0.1:7340"]')
        # Pairs come from earlier versions, and from the command that starts the node.
        pairs = [tuple(address) if isinstance(address, list) else address for address in value]
        return tuple(kind.convert(address, None, None) for address in pairs)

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
    return bool(click.BOOL.convert(value, None, None))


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
    return LISTEN.convert(tuple(value) if isinstance(value, list) else value, None, None)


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
    choice = click.Choice(["needs-person", "finished"])
    return tuple(dict.fromkeys(str(choice.convert(str(topic), None, None)) for topic in value))


def _profile(value: Any) -> str:
    return str(click.Choice(list(PROFILES), case_sensitive=False).convert(str(value), None, None))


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
        _addresses(LISTEN), [LISTEN_DEFAULT], "Addresses to listen on.", is_list=True
    ),
    "peers": Setting(_addresses(PEER), [], "Addresses of other nodes to connect to.", is_list=True),
    "advertise": Setting(
        _addresses(PEER),
        None,
        "Addresses for peers to dial, if not those of `listen`.",
        is_list=True,
    ),
    "relays": Setting(
        _relays, [], "Relays through which to reach peers, if not the ticket's.", is_list=True
    ),
    "dial_command": Setting(
        _command,
        "",
        "A command that connects to host %h, port %p of `peers`.",
        is_up_option=False,
    ),
    "mdns": Setting(_yes_or_no, True, "Whether to discover members on the local network."),
    "beat_s": Setting(
        lambda value: SecondsType(BEAT_MS_MIN / 1000).convert(value, None, None),
        BEAT_MS / 1000,
        "The heartbeat interval, in seconds.",
    ),
    "region": Setting(
        lambda value: RegionType().convert(value, None, None),
        "",
        "This node's location label, such as us-east.",
    ),
    "http": Setting(
        _addresses(LOOPBACK), [], "Addresses of the web UI and HTTP API.", is_list=True
    ),
    "ui_url": Setting(
        parse_ui_url,
        "",
        "The https address of a proxy in front of the web UI. Notices link to it.",
        is_up_option=False,
        is_live=True,
    ),
    "programs": Setting(
        _programs,
        [],
        "Programs that `mesh spawn` may start.",
        is_list=True,
        is_up_option=False,
        is_live=True,
    ),
    "spawn_user": Setting(
        str,
        "",
        "The unprivileged user that spawned programs run as, if the node runs as root.",
        is_up_option=False,
        is_live=True,
    ),
    "access_log": Setting(
        _yes_or_no, False, "Whether to record all calls in access.log.", is_up_option=False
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
    ),
    "files_quota_mb": Setting(
        lambda value: click.IntRange(min=0).convert(value, None, None),
        FILES_QUOTA_MB,
        "Disk space for attached files and logs, in MiB.",
        is_up_option=False,
        is_live=True,
    ),
    "lazy_index": Setting(
        _yes_or_no,
        False,
        "For a worker's node: while it is busy, index routine tasks only once a query needs them.",
        is_up_option=False,
        is_live=True,
    ),
    "backup_folder": Setting(
        _folder, "", "The folder for hourly backups, which are kept for 7 days.", is_up_option=False
    ),
    "backup_passphrase_file": Setting(
        _folder,
        "",
        "The file with the backups' passphrase.",
        is_up_option=False,
        is_live=True,
    ),
}


def load(home: Path) -> dict[str, Any]:
    """
    Return the parsed settings from `config.toml` in *home*, and the options that override them.

    Raises:
        UsageError: A name or value is invalid; the message names it.
    """
    return _load(_main_file(home)) | _saved_options(home)


def _saved_options(home: Path) -> dict[str, Any]:
    return {} if options_file.is_ignored(home) else _load(home / OPTIONS_FILE)


def _load(path: Path) -> dict[str, Any]:
    found = _read(path)
    for problem in problems(path, found):
        raise problem
    return {name: SETTINGS[name].read(value) for name, value in found.items()}


def _main_file(home: Path) -> Path:
    is_legacy = not _exists(home / FILE) and _exists(home / LEGACY_FILE)
    return home / (LEGACY_FILE if is_legacy else FILE)


def _exists(path: Path) -> bool:
    try:
        return path.exists()
    except PermissionError:
        return False  # Opening the home reports this error.


def is_linked(home: Path) -> bool:
    """Whether the home's `config.toml` is a symbolic link."""
    return os.path.islink(home / FILE)  # noqa: PTH114 - `is_symlink` raises PermissionError


def _read(path: Path) -> dict[str, Any]:
    """Return the raw contents of a settings file; empty if there is none."""
    if not _exists(path):
        return {}
    try:
        if path.name != LEGACY_FILE:
            return tomllib.loads(_text(path))
        found = json.loads(_text(path))
        return {name: value for name, value in found.items() if name in SETTINGS}
    except (OSError, ValueError, AttributeError, UsageError) as error:
        raise _invalid(path, str(error)) from error


def _text(path: Path) -> str:
    """Read a settings file as text, accepting the encodings that Windows editors write."""
    with path.open(encoding="utf-8") as file:
        return read_text(file, characters_max=_CHARACTERS_MAX)


def profile_defaults(values: Mapping[str, Any]) -> dict[str, Any]:
    """Return the defaults of the preset (development or production) that `profile` selects."""
    found = PROFILES.get(values.get("profile", ""), {})
    return {name: SETTINGS[name].read(value) for name, value in found.items()}


def effective_settings(saved: Mapping[str, Any]) -> dict[str, Any]:
    """
    Merge the *saved* settings with environment overrides and the selected preset's defaults.

    Raises UsageError if an environment variable is invalid.
    """
    values = {**saved, **environment()}
    return profile_defaults(values) | values


def missing_requirements(effective: Mapping[str, Any]) -> list[UsageError]:
    """
    Return an error if the production profile is selected but no backup folder is set.

    The node starts regardless.
    """
    if effective.get("profile") != PRODUCTION or effective.get("backup_folder"):
        return []
    hint = "name a folder on another disk: mesh config set backup_folder DIR"
    return [UsageError("the profile is production, but no backups are configured", hint=hint)]


def require_metrics_token(effective: Mapping[str, Any]) -> None:
    """Raise UsageError if the metrics would be open to other machines without a token."""
    if effective.get("metrics") is None or effective.get("metrics_token"):
        return
    host, port = effective["metrics"]
    with suppress(ValueError):
        if host == "localhost" or ipaddress.ip_address(host).is_loopback:
            return
    raise UsageError(
        f"metrics: {text_of((host, port))} is not a loopback address, so it needs a token",
        hint=f"first run `mesh config set metrics_token TOKEN`, or use 127.0.0.1:{port}",
    )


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
        except (click.ClickException, ValueError, TypeError) as error:
            yield _invalid(path, f"{name}: {_message(error)}")


def check(home: Path) -> list[UsageError]:
    """Return all errors in the node's settings, from its files and the environment."""
    found: list[UsageError] = []
    values: dict[str, Any] = {}
    options = [] if options_file.is_ignored(home) else [home / OPTIONS_FILE]
    for path in (_main_file(home), *options):
        try:
            contents = _read(path)
        except UsageError as error:
            found.append(error)
        else:
            found += problems(path, contents)
            values |= contents
    try:
        require_backup_folder(str(values.get("backup_folder", "")))
        environment()
        require_metrics_token(current(home))
    except UsageError as error:
        found.append(error)
    return found or missing_requirements(current(home))


def require_backup_folder(folder: str) -> None:
    """Raise UsageError if the backup folder does not exist."""
    if folder and not Path(folder).expanduser().is_dir():
        raise UsageError(
            f"backup_folder: {folder!r:.200} is not a folder", hint="create it, or mount its disk"
        )


def current(home: Path) -> dict[str, Any]:
    """Return the current settings for a running node; empty while the file is unreadable."""
    with suppress(UsageError):
        return effective_settings(load(home))
    return {}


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


def parse(name: str, texts: Sequence[str]) -> Any:
    """Parse the setting *name* from the command line or the environment, or raise UsageError."""
    setting = setting_of(name)
    if not setting.is_list and len(texts) != 1:
        raise UsageError(
            f"the setting {name} takes one value, not {len(texts)}",
            hint="quote it if it contains spaces",
        )
    try:
        if setting.is_list:
            return setting.read([] if list(texts) == [_EMPTY_LIST] else list(texts))
        return setting.read(texts[0])
    except (click.ClickException, ValueError, TypeError) as error:
        raise UsageError(
            f"invalid value for {name}: {_message(error)}", hint=setting.help
        ) from error


def _message(error: Exception) -> str:
    return error.message if isinstance(error, click.ClickException | MeshError) else str(error)


def variable_of(name: str) -> str:
    """Return the environment variable that overrides a setting."""
    return f"MESH_{name.upper()}"


def environment() -> dict[str, Any]:
    """Return the settings in the environment; lists are comma-separated. Raises UsageError."""
    found = {}
    for name, setting in SETTINGS.items():
        if text := os.environ.get(variable_of(name), ""):
            try:
                found[name] = parse(name, text.split(",") if setting.is_list else [text])
            except UsageError as error:
                error.message = f"{variable_of(name)}: {error.message}"
                raise
    return found


def to_file_format(value: Any) -> Any:
    """Return a setting's value as `config.toml` stores it, with addresses as HOST:PORT strings."""
    if not isinstance(value, tuple | list):
        return value
    if len(value) == 2 and isinstance(value[1], int):
        return text_of((value[0], value[1]))
    pairs = (item if isinstance(item, str) else text_of(item) for item in value)
    return list(pairs)


def after_reset(home: Path) -> dict[str, Any]:
    """
    Return the settings that `mesh up --reset` leaves; none if `config.toml` is unreadable.

    A linked file keeps all its settings. Any other keeps those that are not options of `mesh up`.
    """
    values = _readable_settings(home)
    if is_linked(home):
        return values
    return {name: value for name, value in values.items() if not SETTINGS[name].is_up_option}


def _readable_settings(home: Path) -> dict[str, Any]:
    """Return the settings of `config.toml` alone; empty if the file is unreadable."""
    with suppress(UsageError):
        return _load(_main_file(home))
    return {}


def is_saved(home: Path, values: Mapping[str, Any]) -> bool:
    """Whether the node's files already give exactly the settings *values*."""
    with suppress(UsageError, OSError):
        return load(home) == values and (_main_file(home).name == FILE or not values)
    return False


def save(home: Path, values: Mapping[str, Any]) -> None:
    """Keep the settings *values* for later starts, ignoring disk errors so the node still runs."""
    # Values that reached the node as JSON contain lists instead of tuples.
    values = {name: SETTINGS[name].read(value) for name, value in values.items()}
    with suppress(OSError):
        if is_linked(home):
            linked = _readable_settings(home)
            _write_options(
                home, {name: it for name, it in values.items() if it != linked.get(name)}
            )
        else:
            write(home, values)
            _write_options(home, {})


def change(home: Path, name: str, value: Any) -> None:
    """
    Set one setting in `config.toml`, or remove it if *value* is None. No saved option overrides it.

    Raises:
        UsageError: A file is invalid.
        OSError: A write failed.
    """
    values = _load(_main_file(home))
    options = _saved_options(home)
    if value is None:
        values.pop(name, None)
    else:
        values[name] = value
    write(home, values)
    options.pop(name, None)
    _write_options(home, options)


def write(home: Path, values: Mapping[str, Any]) -> None:
    """
    Make `config.toml`, or the file to which it links, contain exactly the settings *values*.

    Raises:
        OSError: The write failed; the file is unchanged.
    """
    _write_file(home / FILE, values, _HEADER)
    (home / LEGACY_FILE).unlink(missing_ok=True)


def _write_options(home: Path, values: Mapping[str, Any]) -> None:
    if options_file.is_ignored(home):
        return
    with suppress(UsageError):
        if options_file.is_foreign(home) and _load(home / OPTIONS_FILE) == values:
            return
    options_file.set_aside(home)
    if values:
        # A relay's address may contain its token.
        _write_file(home / OPTIONS_FILE, values, options_file.HEADER, mode=0o600)
    else:
        (home / OPTIONS_FILE).unlink(missing_ok=True)


def _write_file(
    path: Path, values: Mapping[str, Any], header: str, mode: int | None = None
) -> None:
    """Make a file contain exactly the settings *values*, preserving comments and order."""
    with suppress(UsageError):
        if _load(path) == values:
            return
    import tomlkit  # noqa: PLC0415 - writes are rare
    from tomlkit.exceptions import TOMLKitError  # noqa: PLC0415 - as above

    try:
        document = tomlkit.parse(_text(path))
    except (FileNotFoundError, UsageError, TOMLKitError):
        document = tomlkit.document()
        document.add(tomlkit.comment(header))
    for name in [name for name in document if name not in values]:
        del document[name]
    for name, value in values.items():
        if document.get(name) != to_file_format(value):
            document[name] = to_file_format(value)
    # The file may be a link into the user's dotfiles.
    replace_file(Path(os.path.realpath(path)), tomlkit.dumps(document), mode=mode, is_durable=True)
