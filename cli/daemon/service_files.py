"""
Service files for systemd and launchd, and the commands that register them.

Nothing is run or written here; `cli.commands.service` does that.
"""

from __future__ import annotations

import os
import plistlib
import pwd
import re
import sys
from collections.abc import Sequence
from hashlib import blake2b
from pathlib import Path
from typing import Final

from attrs import frozen

#: The watchdog restarts a node whose event loop stalls this long. A slow disk does not stall it.
WATCHDOG_S: Final = 120
#: The delay before a restart after a failure.
RESTART_S: Final = 10
#: Runs `mesh` when no executable of that name exists.
_PROGRAM: Final = "import worknode_mesh; worknode_mesh.main()"


@frozen
class Service:
    """A systemd or launchd service for one node: its file, and the commands that manage it."""

    name: str
    path: Path
    text: str
    #: Commands, run in order. Failures of `remove` are ignored: it may already be stopped.
    install: tuple[tuple[str, ...], ...]
    remove: tuple[tuple[str, ...], ...]
    #: Its exit code and output go to `is_running`.
    status: tuple[str, ...]
    #: Run after the file is deleted.
    after_remove: tuple[tuple[str, ...], ...] = ()
    #: A regular expression that the output of `status` matches while the service runs.
    running_pattern: str = ""

    def is_running(self, exit_code: int, output: str) -> bool:
        """Whether the exit code and output of the status command show that the service runs."""
        return exit_code == 0 and re.search(self.running_pattern, output) is not None


def service_of(home: Path, *, is_system: bool, platform: str = sys.platform) -> Service:
    """Return the systemd or launchd service definition for the node whose data is in *home*."""
    # A machine may run many nodes, so derive the name from the home's path.
    name = f"worknode-mesh-{blake2b(os.fsencode(home), digest_size=4).hexdigest()}"
    command = (*_mesh(), "--home", str(home), "up", "--foreground")
    make = _launchd if platform == "darwin" else _systemd
    return make(name, home, command, is_system=is_system)


def _mesh() -> tuple[str, ...]:
    script = Path(sys.argv[0]).absolute()
    if script.name == "mesh" and os.access(script, os.X_OK):
        return (str(script),)
    return (sys.executable, "-P", "-c", _PROGRAM)


def _owner(home: Path) -> str:
    return pwd.getpwuid(home.stat().st_uid).pw_name


def _systemd(name: str, home: Path, command: Sequence[str], *, is_system: bool) -> Service:
    unit = f"{name}.service"
    config = Path(os.environ.get("XDG_CONFIG_HOME") or Path.home() / ".config")
    folder = Path("/etc/systemd/system") if is_system else config / "systemd" / "user"
    control = ("systemctl",) if is_system else ("systemctl", "--user")
    network = "After=network-online.target\nWants=network-online.target\n" if is_system else ""
    user = f"User={_owner(home)}\n" if is_system else ""
    text = f"""\
# Written by `mesh service install`; `mesh service remove` deletes it.
[Unit]
Description=worknode-mesh in {str(home).replace("%", "%%")}
{network}# Retry forever: a full or unmounted disk may become usable again.
StartLimitIntervalSec=0

[Service]
Type=notify
{user}ExecStart={" ".join(map(_quoted, command))}
Restart=on-failure
RestartSec={RESTART_S}
WatchdogSec={WATCHDOG_S}
# A large database can take long to load.
TimeoutStartSec=infinity
NoNewPrivileges=yes

[Install]
WantedBy={"multi-user" if is_system else "default"}.target
"""
    return Service(
        name,
        folder / unit,
        text,
        install=((*control, "daemon-reload"), (*control, "enable", "--now", unit)),
        remove=((*control, "disable", "--now", unit),),
        status=(*control, "is-active", unit),
        after_remove=((*control, "daemon-reload"),),
    )


def _quoted(word: str) -> str:
    """Quote one argument of a systemd `ExecStart` line, as systemd.syntax(7) requires."""
    for plain, escaped in (("\\", "\\\\"), ('"', '\\"'), ("%", "%%"), ("$", "$$"), ("\n", "\\n")):
        word = word.replace(plain, escaped)
    return f'"{word}"'


def _launchd(name: str, home: Path, command: Sequence[str], *, is_system: bool) -> Service:
    library = Path("/Library") if is_system else Path.home() / "Library"
    path = library / ("LaunchDaemons" if is_system else "LaunchAgents") / f"{name}.plist"
    domain = "system" if is_system else f"gui/{os.getuid()}"
    settings = {
        "Label": name,
        "ProgramArguments": list(command),
        "RunAtLoad": True,
        # Restart only after a failure, not after `mesh down`.
        "KeepAlive": {"SuccessfulExit": False},
        "ThrottleInterval": RESTART_S,
        "StandardErrorPath": str(home / "service.log"),
    }
    if is_system:
        settings["UserName"] = _owner(home)
    return Service(
        name,
        path,
        plistlib.dumps(settings).decode(),
        install=(("launchctl", "bootstrap", domain, str(path)),),
        remove=(("launchctl", "bootout", f"{domain}/{name}"),),
        status=("launchctl", "print", f"{domain}/{name}"),
        # The command also succeeds for a job that is loaded but stopped.
        running_pattern=r"(?m)^\s*state = running$",
    )
