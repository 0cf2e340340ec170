"""
Choosing and saving a node's settings, which `mesh.api.settings` defines and reads.

Users edit `config.toml`, and `mesh up` saves its options there. The file contains only explicit
choices. Saving them matters: a node started on loopback would otherwise listen on every interface
after a reboot. In order of precedence: flags, the environment (which is not saved), the file, the
profile (a named preset), and the defaults.

A `config.toml` that is a link may be read-only, or shared with other homes. So only `mesh config
set` writes through it. Other commands save their options in the home's `options.toml`, which
overrides the linked file.
"""

from __future__ import annotations

import ipaddress
import os
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from mesh.api.settings import (
    FILE,
    LEGACY_FILE,
    PRODUCTION,
    PROFILES,
    SETTINGS,
    file_text,
    files,
    load,
    load_file,
    main_file,
    problems,
    read_file,
    saved_options,
    setting_of,
)
from mesh.core.addresses import text_of
from mesh.core.errors import UsageError
from mesh.storage import options_file
from mesh.storage.home import OPTIONS_FILE
from mesh.storage.replacing import replace_file

# Commands reach the table through this module.
__all__ = ["FILE", "PRODUCTION", "SETTINGS", "load", "setting_of"]

_EMPTY_LIST: Final = "none"
_HEADER: Final = "This node's settings. `mesh config get` lists them all."


def is_linked(home: Path) -> bool:
    """Whether the home's `config.toml` is a symbolic link."""
    return os.path.islink(home / FILE)  # noqa: PTH114 - `is_symlink` raises PermissionError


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


def check(home: Path) -> list[UsageError]:
    """Return all errors in the node's settings, from its files and the environment."""
    found: list[UsageError] = []
    values: dict[str, Any] = {}
    for path in files(home):
        try:
            contents = read_file(path)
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
    except (ValueError, TypeError) as error:
        raise UsageError(f"invalid value for {name}: {error}", hint=setting.help) from error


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
        return load_file(main_file(home))
    return {}


def is_saved(home: Path, values: Mapping[str, Any]) -> bool:
    """Whether the node's files already give exactly the settings *values*."""
    with suppress(UsageError, OSError):
        return load(home) == values and (main_file(home).name == FILE or not values)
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
    values = load_file(main_file(home))
    options = saved_options(home)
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
        if options_file.is_foreign(home) and load_file(home / OPTIONS_FILE) == values:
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
        if load_file(path) == values:
            return
    import tomlkit  # noqa: PLC0415 - writes are rare
    from tomlkit.exceptions import TOMLKitError  # noqa: PLC0415 - as above

    try:
        document = tomlkit.parse(file_text(path))
    except FileNotFoundError, UsageError, TOMLKitError:
        document = tomlkit.document()
        document.add(tomlkit.comment(header))
    for name in [name for name in document if name not in values]:
        del document[name]
    for name, value in values.items():
        if document.get(name) != to_file_format(value):
            document[name] = to_file_format(value)
    # The file may be a link into the user's dotfiles.
    replace_file(Path(os.path.realpath(path)), tomlkit.dumps(document), mode=mode, is_durable=True)
