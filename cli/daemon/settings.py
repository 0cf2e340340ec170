"""
The settings of a home: `config.toml`. People edit it, and `mesh up` keeps there what it was told.

Only what somebody has said stands there. A node that was once told to listen on loopback would else
listen on every interface after the next reboot. The environment comes before the file and is not
kept; what is typed comes before both. A profile changes the defaults, and so comes after all.
"""

from __future__ import annotations

import ipaddress
import json
import os
import shutil
import tomllib
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, NamedTuple

import click

from cli.parsing.addresses import ADDRESS, HERE, LISTEN, LISTEN_DEFAULT, Address, AddressType
from cli.parsing.parameter_types import RegionType, SecondsType, read_text
from mesh.core.errors import MeshError, UsageError
from mesh.core.limits import BEAT_MS, BEAT_MS_MIN

FILE: Final = "config.toml"
#: Where earlier versions kept it; read until something is written.
FORMER: Final = "up.json"
#: Of the file. A guess: a thousand times what people write.
_CHARACTERS_MAX: Final = 262_144
FILES_QUOTA_MB: Final = 10 * 1024
_NOTHING: Final = "none"
_HEAD: Final = "How this node starts: `mesh config get` lists what may stand here."


class Setting(NamedTuple):
    """One name. `read` takes what stands in the file or in a variable, or raises."""

    read: Callable[[Any], Any]
    default: Any
    help: str
    is_list: bool = False
    #: Whether it is an option of `mesh up`, which `--reset` forgets.
    is_of_up: bool = True
    #: Whether a running node looks at it each time, and not only as it starts.
    is_live: bool = False


def _addresses(kind: AddressType) -> Callable[[Any], tuple[Address, ...]]:
    def read(value: Any) -> tuple[Address, ...]:
        if not isinstance(value, list | tuple):
            raise TypeError('a list is expected, such as ["127.0.0.1:7340"]')
        # Pairs come from earlier versions, and from the command to its node.
        pairs = [tuple(one) if isinstance(one, list) else one for one in value]
        return tuple(kind.convert(one, None, None) for one in pairs)

    return read


def _yes_or_no(value: Any) -> bool:
    return bool(click.BOOL.convert(value, None, None))


def _folder(value: Any) -> str:
    # Whether it is there is not asked: a disk that is away must not keep the node from starting.
    return str(Path(str(value)).expanduser().absolute()) if value else ""


def _programs(value: Any) -> tuple[str, ...]:
    """Whole paths: a name alone would mean whatever stands first on somebody's path."""
    if not isinstance(value, list | tuple):
        raise TypeError('a list is expected, such as ["/usr/bin/claude"]')
    found = []
    for one in value:
        path = Path(shutil.which(str(one)) or str(one))
        if not path.is_absolute() and not path.exists():
            raise ValueError(f"no program {str(one)!r:.200} on your $PATH")
        found.append(str(path.absolute()))
    return tuple(found)


def _own_address(value: Any) -> Address:
    """One of this machine alone: whoever reaches it needs no right."""
    host, port = ADDRESS.convert(tuple(value) if isinstance(value, list) else value, None, None)
    try:
        is_own = host == "localhost" or ipaddress.ip_address(host).is_loopback
    except ValueError:
        is_own = False
    if not is_own:
        raise ValueError(f"{host} is not this machine alone; write 127.0.0.1:{port}")
    return host, port


def _channels(value: Any) -> tuple[str, ...]:
    from mesh.features.monitoring.channels import is_channel  # noqa: PLC0415 - only where there are alerts

    if not isinstance(value, list | tuple):
        raise TypeError('a list is expected, such as ["console"]')
    for one in value:
        if not is_channel(str(one)):
            raise ValueError(f"{str(one)!r:.80} is no way to tell anybody")
    return tuple(map(str, value))


def _profile(value: Any) -> str:
    return str(click.Choice(list(PROFILES), case_sensitive=False).convert(str(value), None, None))


PRODUCTION: Final = "production"
#: The defaults of each profile, as they would stand in the file.
PROFILES: Final[Mapping[str, Mapping[str, Any]]] = {
    "development": {"listen": ["127.0.0.1:0"], "mdns": False},
    PRODUCTION: {"metrics": "127.0.0.1:9464", "alerts": ["console"]},
}

SETTINGS: Final[Mapping[str, Setting]] = {
    "profile": Setting(_profile, None, "Other defaults: development, production.", is_of_up=False),
    "listen": Setting(_addresses(LISTEN), [LISTEN_DEFAULT], "Where it listens.", is_list=True),
    "peers": Setting(_addresses(ADDRESS), [], "Where members listen.", is_list=True),
    "advertise": Setting(
        _addresses(ADDRESS), None, "What others are told to dial, if not that.", is_list=True
    ),
    "mdns": Setting(_yes_or_no, True, "Whether to look for members in the network."),
    "beat_s": Setting(
        lambda value: SecondsType(BEAT_MS_MIN / 1000).convert(value, None, None),
        BEAT_MS / 1000,
        "How often others are told that it is alive.",
    ),
    "region": Setting(
        lambda value: RegionType().convert(value, None, None), "", "Where this node is."
    ),
    "http": Setting(_addresses(HERE), [], "Where programs with tokens come in.", is_list=True),
    "programs": Setting(
        _programs, [], "What `mesh spawn` may start.", is_list=True, is_of_up=False, is_live=True
    ),
    "metrics": Setting(
        _own_address,
        None,
        "Where Prometheus may ask for figures: 127.0.0.1:9464.",
        is_of_up=False,
    ),
    "alerts": Setting(
        _channels,
        [],
        "Who is told what is wrong: console, file:/PATH, https://…, mailto:WHOM.",
        is_list=True,
        is_of_up=False,
        is_live=True,
    ),
    "mail_server": Setting(
        str,
        "localhost",
        "Who takes mail: smtp://USER:PASSWORD@HOST:587.",
        is_of_up=False,
        is_live=True,
    ),
    "files_quota_mb": Setting(
        lambda value: click.IntRange(min=0).convert(value, None, None),
        FILES_QUOTA_MB,
        "Disk space for attached files and logs, in MiB.",
        is_of_up=False,
        is_live=True,
    ),
    "backup_folder": Setting(
        _folder, "", "Where a back-up is written each hour, and kept for 7 days.", is_of_up=False
    ),
    "backup_passphrase_file": Setting(
        _folder,
        "",
        "Has the passphrase with which these are sealed.",
        is_of_up=False,
        is_live=True,
    ),
}


def load(home: Path) -> dict[str, Any]:
    """
    What stands in the file, in the form in which a node takes it.

    Raises:
        UsageError: A name or a value there is none; the message says which.
    """
    path, found = _read(home)
    for problem in problems(path, found):
        raise problem
    return {name: SETTINGS[name].read(value) for name, value in found.items()}


def _read(home: Path) -> tuple[Path, dict[str, Any]]:
    """The file that counts, and what stands in it."""
    path = home / FILE
    former = home / FORMER
    try:
        has_either = path.exists() or former.exists()
    except PermissionError:
        return path, {}  # Whoever opens the home says that it may not be looked into.
    if not has_either:
        return path, {}
    try:
        if path.exists():
            return path, tomllib.loads(_text(path))
        path = former
        found = json.loads(_text(path))
        return path, {name: value for name, value in found.items() if name in SETTINGS}
    except (OSError, ValueError, AttributeError, UsageError) as error:
        raise _wrong(path, str(error)) from error


def _text(path: Path) -> str:
    """Also as editors of Windows save it."""
    with path.open(encoding="utf-8") as file:
        return read_text(file, characters_max=_CHARACTERS_MAX)


def of_profile(said: Mapping[str, Any]) -> dict[str, Any]:
    """The defaults of the profile that *said* names."""
    found = PROFILES.get(said.get("profile", ""), {})
    return {name: SETTINGS[name].read(value) for name, value in found.items()}


def holding(kept: Mapping[str, Any]) -> dict[str, Any]:
    """What holds where the file has *kept*. Raises UsageError."""
    said = {**kept, **environment()}
    return of_profile(said) | said


def lacking(holds: Mapping[str, Any]) -> list[UsageError]:
    """What the profile asks for and cannot choose. A node starts without it all the same."""
    if holds.get("profile") != PRODUCTION or holds.get("backup_folder"):
        return []
    hint = "name a folder on another disk: mesh config set backup_folder DIR"
    return [UsageError("the profile is production, and no back-ups are made", hint=hint)]


def _wrong(
    path: Path, why: str, hint: str = "mend it, or begin anew: mesh up --reset"
) -> UsageError:
    return UsageError(f"{path} does not say how to start: {why}", hint=hint)


def problems(path: Path, found: Mapping[str, Any]) -> Iterator[UsageError]:
    """What is wrong with each name and value of a file."""
    for name, value in found.items():
        try:
            setting_of(name).read(value)
        except UsageError as error:
            yield _wrong(path, error.message, error.hint)
        except (click.ClickException, ValueError, TypeError) as error:
            yield _wrong(path, f"{name}: {_words(error)}")


def check(home: Path) -> list[UsageError]:
    """All that is wrong with the file and with the environment."""
    try:
        path, said = _read(home)
        found = list(problems(path, said))
    except UsageError as error:
        found, said = [error], {}
    try:
        refuse_missing(str(said.get("backup_folder", "")))
        environment()
    except UsageError as error:
        found.append(error)
    return found or lacking(now(home))


def refuse_missing(folder: str) -> None:
    """Raises UsageError if back-ups are to be written where no folder is."""
    if folder and not Path(folder).expanduser().is_dir():
        raise UsageError(
            f"backup_folder: {folder!r:.200} is no folder", hint="make it, or mount its disk"
        )


def now(home: Path) -> dict[str, Any]:
    """What holds at this moment, for a running node; nothing while the file cannot be read."""
    with suppress(UsageError):
        return holding(load(home))
    return {}


def setting_of(name: str) -> Setting:
    """The setting that is called so. Raises UsageError with the nearest name."""
    if name in SETTINGS:
        return SETTINGS[name]
    from difflib import get_close_matches  # noqa: PLC0415 - rarely needed

    near = get_close_matches(name, SETTINGS, n=1, cutoff=0.5)
    hint = f"did you mean {near[0]}? " if near else ""
    raise UsageError(f"no setting {name!r:.60}", hint=f"{hint}`mesh config get` lists them")


def from_words(name: str, words: Sequence[str]) -> Any:
    """The value that people type, or put into a variable. Raises UsageError."""
    setting = setting_of(name)
    if not setting.is_list and len(words) != 1:
        raise UsageError(
            f"{name} has one value, not {len(words)}", hint="quote it if it has blanks"
        )
    try:
        if setting.is_list:
            return setting.read([] if list(words) == [_NOTHING] else list(words))
        return setting.read(words[0])
    except (click.ClickException, ValueError, TypeError) as error:
        raise UsageError(f"{name}: {_words(error)}", hint=setting.help) from error


def _words(error: Exception) -> str:
    return error.message if isinstance(error, click.ClickException | MeshError) else str(error)


def variable_of(name: str) -> str:
    """The variable of the environment that comes before the file."""
    return f"MESH_{name.upper()}"


def environment() -> dict[str, Any]:
    """What the environment says; several addresses stand with commas. Raises UsageError."""
    found = {}
    for name, setting in SETTINGS.items():
        if text := os.environ.get(variable_of(name), ""):
            try:
                found[name] = from_words(name, text.split(",") if setting.is_list else [text])
            except UsageError as error:
                error.message = f"{variable_of(name)}: {error.message}"
                raise
    return found


def shown(value: Any) -> Any:
    """A value as it stands in the file: addresses as text."""
    if not isinstance(value, tuple | list):
        return value
    if len(value) == 2 and isinstance(value[1], int):
        return _address(*value)
    pairs = (one if isinstance(one, str) else _address(*one) for one in value)
    return list(pairs)


def _address(host: str, port: int) -> str:
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def beside(home: Path) -> dict[str, Any]:
    """What stands there beside the options of `up`; nothing if the file cannot be read."""
    with suppress(UsageError):
        return {name: one for name, one in load(home).items() if not SETTINGS[name].is_of_up}
    return {}


def has(home: Path, said: Mapping[str, Any]) -> bool:
    """Whether exactly *said* stands in the file."""
    with suppress(UsageError, OSError):
        return load(home) == said and ((home / FILE).exists() or not said)
    return False


def save(home: Path, said: Mapping[str, Any]) -> None:
    """Keep *said* for later starts. A disk that refuses is no reason not to run."""
    with suppress(OSError):
        write(home, said)


def write(home: Path, said: Mapping[str, Any]) -> None:
    """
    Have exactly *said* in the file; people's comments and their order stay.

    Raises:
        OSError: The disk refused; the file is as it was.
    """
    path, new = home / FILE, home / f"{FILE}.new"
    # What came to the node as JSON has lists.
    said = {name: SETTINGS[name].read(value) for name, value in said.items()}
    if has(home, said):
        return
    import tomlkit  # noqa: PLC0415 - to write is rare
    from tomlkit.exceptions import TOMLKitError  # noqa: PLC0415 - as above

    try:
        document = tomlkit.parse(_text(path))
    except (FileNotFoundError, UsageError, TOMLKitError):
        document = tomlkit.document()
        document.add(tomlkit.comment(_HEAD))
    for name in [name for name in document if name not in said]:
        del document[name]
    for name, value in said.items():
        if document.get(name) != shown(value):
            document[name] = shown(value)
    new.write_text(tomlkit.dumps(document), encoding="utf-8")
    new.replace(path)
    (home / FORMER).unlink(missing_ok=True)
