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
from contextlib import suppress
from functools import partial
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
#: The domain `user/UID` takes only jobs that have this key (launchd.plist(5)).
_SESSION_TYPE: Final = "LimitLoadToSessionType"
_NODE_SETTINGS: Final = f"""\
Type=notify
Restart=on-failure
WatchdogSec={WATCHDOG_S}
# A large database can take long to load.
TimeoutStartSec=infinity
NoNewPrivileges=yes
"""
_WORKER_SETTINGS: Final = """\
Restart=always
# The worker ends its commands itself, and releases their tasks.
KillMode=mixed
# A command that runs out of memory fails only its own task.
OOMPolicy=continue
"""


@frozen
class Service:
    """A systemd or launchd service: its file, and the commands that manage it."""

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


def service_of(
    home: Path,
    *,
    is_system: bool,
    platform: str = sys.platform,
    worker: str | None = None,
    has_desktop: bool | None = None,
) -> Service:
    """
    Return the service of the node in *home*, or of its worker or lander named *worker*.

    *has_desktop* says whether the user is logged in at a Mac's screen; None means as when the
    service was installed.
    """
    # A machine may run many nodes, so derive the name from the home's path.
    name = f"worknode-mesh-{blake2b(os.fsencode(home), digest_size=4).hexdigest()}"
    words = ("up", "--foreground") if worker is None else ("service", "run", worker)
    make = partial(_launchd, has_desktop=has_desktop) if platform == "darwin" else _systemd
    return make(
        name if worker is None else f"{name}-{worker}",
        home,
        (*mesh_command(), "--home", str(home), *words),
        is_system=is_system,
        node=None if worker is None else name,
    )


def mesh_command() -> tuple[str, ...]:
    """Return how to start this program. Links stay unresolved, because an upgrade moves them."""
    script = Path(sys.argv[0]).absolute()
    if script.name == "mesh" and os.access(script, os.X_OK):
        return (str(script),)
    return (sys.executable, "-P", "-c", _PROGRAM)


def _owner(home: Path) -> str:
    return pwd.getpwuid(home.stat().st_uid).pw_name


def _systemd(
    name: str, home: Path, command: Sequence[str], *, is_system: bool, node: str | None
) -> Service:
    """*node* is the name of the node's service, if this one is a worker's or lander's."""
    unit = f"{name}.service"
    config = Path(os.environ.get("XDG_CONFIG_HOME") or Path.home() / ".config")
    folder = Path("/etc/systemd/system") if is_system else config / "systemd" / "user"
    control = ("systemctl",) if is_system else ("systemctl", "--user")
    network = "After=network-online.target\nWants=network-online.target\n" if is_system else ""
    user = f"User={_owner(home)}\n" if is_system else ""
    order = "" if node is None else f"After={node}.service\n"
    text = f"""\
# Written by `mesh service install`; `mesh service remove` deletes it.
[Unit]
Description=worknode-mesh in {str(home).replace("%", "%%")}
{network}{order}# Retry forever: a full or unmounted disk may become usable again.
StartLimitIntervalSec=0

[Service]
{user}ExecStart={" ".join(map(_quoted, command))}
RestartSec={RESTART_S}
{_NODE_SETTINGS if node is None else _WORKER_SETTINGS}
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


def _launchd(
    name: str,
    home: Path,
    command: Sequence[str],
    *,
    is_system: bool,
    node: str | None,
    has_desktop: bool | None,
) -> Service:
    library = Path("/Library") if is_system else Path.home() / "Library"
    path = library / ("LaunchDaemons" if is_system else "LaunchAgents") / f"{name}.plist"
    is_background = has_desktop is False
    if has_desktop is None:
        with suppress(OSError):
            is_background = _SESSION_TYPE.encode() in path.read_bytes()
    domain = "system" if is_system else f"{'user' if is_background else 'gui'}/{os.getuid()}"
    settings = {
        "Label": name,
        "ProgramArguments": list(command),
        "RunAtLoad": True,
        # Restart a node only after a failure, not after `mesh down`.
        "KeepAlive": {"SuccessfulExit": False} if node is None else True,
        "ThrottleInterval": RESTART_S,
        "StandardErrorPath": str(home / "service.log"),
    }
    if node is not None:
        # By default launchd throttles a job's CPU and disk, which would slow down every check.
        settings["ProcessType"] = "Interactive"
    if is_system:
        settings["UserName"] = _owner(home)
    elif is_background:
        settings[_SESSION_TYPE] = "Background"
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
