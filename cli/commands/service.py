"""`mesh service`: start the node, workers and landers at boot, and again after a crash."""

from __future__ import annotations

import os
import platform
import re
import shlex
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Final

import click

from cli.app import App
from cli.commands.landing import land
from cli.commands.up_down import start_node
from cli.commands.work import stop_signals, work
from cli.daemon import settings as node_settings
from cli.daemon import spawn
from cli.daemon.service_files import Service, mesh_command, service_of
from cli.daemon.worker_service import (
    FAILED,
    RUNNING,
    STARTING,
    Definition,
    ServiceFiles,
    Supervisor,
)
from cli.parsing.options import command, global_options
from cli.worker.lost_variables import lost_variables
from cli.worker.setting_options import clone_settings
from mesh.core.errors import Conflict, LocalError, NotFound, Precondition, Unavailable, UsageError
from mesh.core.local_network import LOCAL_NETWORK_REMEDY
from mesh.storage.errors import HomeInUse
from mesh.storage.home import Home

#: How long a node may take to load its log before the service counts as started.
MANAGER_S_MAX: Final = 600.0
#: How long an installation watches a worker or lander for a failure at its start.
START_S_MAX: Final = 45.0
#: How long launchd, which does not wait for a job, gets to start the node.
_NODE_START_S: Final = 15.0
_WSL: Final = (
    "WSL stops with its last terminal, whatever services run; keep one open, or set "
    "instanceIdleTimeout=-1 under [general] in %UserProfile%\\.wslconfig"
)
_NO_MANAGER_HINT: Final = "instead, configure your service manager to run `mesh up --foreground`"
_LINGER_FOLDER: Final = Path("/var/lib/systemd/linger")
#: A service manager gives no useful value for these, and they hold no secret.
_KEPT: Final = ("PATH", "LANG", "LC_ALL")
#: What a node may need to reach a relay.
_NETWORK_VARIABLES: Final = ("HTTPS_PROXY", "https_proxy")
#: Options that make no sense in a command that is started again and again.
_ONE_OFF: Final = ("--until-empty", "--dry-run", "--take-over", "--home")
#: Folders of a Mac's user that a program may read only after a prompt, which no service gets.
_GUARDED_FOLDERS: Final = ("Desktop", "Documents", "Downloads", "Library/Mobile Documents")
_NO_KEYCHAIN: Final = (
    "this service cannot open your login keychain, where Claude Code, gh and git keep their "
    "logins; pass tokens with --env, such as CLAUDE_CODE_OAUTH_TOKEN from `claude setup-token`"
)
_NAME: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9_-]{0,63}")


def _define_service(words: Sequence[str], variables: Sequence[str]) -> Definition:
    """Validate the command *words*, and save the *variables* of this environment with it."""
    name, *rest = words
    command = {"work": work, "land": land}.get(name)
    if command is None:
        raise UsageError(
            f"a service can run `work` or `land`, not {name!r:.60}",
            hint="for example: mesh service install work --agent claude --land main",
        )
    options = rest[: rest.index("--")] if "--" in rest else rest
    for option in set(_ONE_OFF).intersection(word.partition("=")[0] for word in options):
        raise UsageError(
            f"a service cannot run `mesh {name}` with {option}",
            hint=f"put {option} before `service`" if option == "--home" else f"leave out {option}",
        )
    command.make_context(name, list(rest), click.get_current_context()).close()
    for variable in variables:
        if variable not in os.environ:
            raise UsageError(
                f"the variable {variable.partition('=')[0]!r:.60} is not set, or --env has a value",
                hint="export the variable, and pass only its name",
            )
    kept = {name: os.environ[name] for name in (*_KEPT, *variables) if name in os.environ}
    if "PATH" in kept:
        kept["PATH"] = os.pathsep.join(map(_lasting, kept["PATH"].split(os.pathsep)))
    return Definition(
        str(Path.cwd()), [name, *(["--watch"] if command is land else []), *rest], kept
    )


def _lasting(folder: str) -> str:
    """Resolve a folder of PATH whose link lasts for one login. Other links follow updates."""
    runtime = os.environ.get("XDG_RUNTIME_DIR") or "/run/user"
    is_passing = "fnm_multishells" in Path(folder).parts or Path(folder).is_relative_to(runtime)
    return os.path.realpath(folder) if is_passing else folder


def _files_for(home: Path, definition: Definition, name: str | None) -> ServiceFiles:
    """Choose the service's name, by default from its command and folder, as in `work-shop`."""
    if name is not None:
        return _named(home, name)
    folder = re.sub(r"[^A-Za-z0-9_]+", "-", Path(definition.folder).name)[:40]
    files = ServiceFiles(home, f"{definition.arguments[0]}-{folder}".rstrip("-"))
    if files.path("json").exists() and (other := files.load().folder) != definition.folder:
        raise Conflict(
            f"the service {files.name} already runs in {other}", hint="name this one: --name NAME"
        )
    return files


def _named(home: Path, name: str) -> ServiceFiles:
    if not _NAME.fullmatch(name):
        raise UsageError(
            f"{name!r:.80} is not a valid name for a service",
            hint="use up to 64 letters, digits, - and _",
        )
    return ServiceFiles(home, name)


def _note_lost_variables(app: App, definition: Definition) -> None:
    if lost := lost_variables(os.environ, definition.environment, clone_settings()):
        app.note(
            f"the service lacks {', '.join(lost)}; for each that it needs, repeat this with "
            f"--env NAME"
        )


def _wants_bare_worker(home: Path) -> bool:
    """Whether this is a clone that is set up, and that has no worker's service yet."""
    settings = clone_settings()
    if settings.project is None or settings.text("agent") is None:
        return False
    installed = (files.load() for files in ServiceFiles.all_in(home))
    return not any((it.folder, it.arguments[0]) == (str(Path.cwd()), "work") for it in installed)


def _system_option(function: Callable[..., Any]) -> Any:
    return click.option(
        "--system", is_flag=True, help="Use the system service (as root), not the user's."
    )(function)


@click.group("service", short_help="Run the node or a worker as a system service.")
@global_options
def service() -> None:
    """Run the node, a worker or a lander under systemd or launchd, at boot and after a crash."""


@command("install", context_settings={"allow_interspersed_args": False})
@_system_option
@click.option(
    "--print", "is_printed", is_flag=True, help="Print the service file without installing it."
)
@click.option(
    "--name", metavar="NAME", help="Name the worker or lander. Default: as `work-FOLDER`."
)
@click.option(
    "--env",
    "variables",
    metavar="VARIABLE",
    multiple=True,
    help="Give the worker or lander this variable's present value, such as an API key. Repeatable.",
)
@click.argument("words", nargs=-1, metavar="[work|land ARGUMENTS…]", type=click.UNPROCESSED)
def install(
    app: App,
    *,
    system: bool,
    is_printed: bool,
    name: str | None,
    variables: tuple[str, ...],
    words: tuple[str, ...],
) -> None:
    """
    Install and start a system service that runs this node, or a worker or lander.

    Like `mesh up`, it starts the node with the saved settings. `mesh down` stops it until the next
    boot.

    With `work` or `land` and their arguments, it runs that command in the current folder whenever
    the node runs. After the node has restarted, as in an upgrade, the command finishes its tasks
    and restarts too. Installing it again replaces it. In a clone that `mesh setup` has prepared,
    the command defaults to a bare `work`, except with --print, and a running node is restarted as a
    service too.
    """
    home = _home(app)
    files = None
    is_set_up = not words and clone_settings().project is not None
    is_bare = is_set_up and not is_printed and _wants_bare_worker(home.path)
    if words or is_bare or (is_set_up and (name or variables)):
        definition = _define_service(words or ("work",), variables)
        files = _files_for(home.path, definition, name)
        # Before it starts, since a gateway's key without its address goes to the default provider.
        _note_lost_variables(app, definition)
    elif name or variables:
        raise UsageError(
            "--name and --env are for a worker or lander",
            hint="add its command: mesh service install work ARGUMENTS",
        )
    has_desktop = not _is_mac() or system or is_printed or _has_desktop()
    worker = files.name if files else None
    unit = service_of(home.path, is_system=system, worker=worker, has_desktop=has_desktop)
    if is_printed:
        app.done({**_data(unit), "text": unit.text}, unit.text.rstrip())
        return
    is_handed_over = is_set_up and _hand_over(app, home, system=system, has_desktop=has_desktop)
    if files is not None:
        _install_worker(app, unit, files, definition, is_system=system)
    else:
        if not is_handed_over:
            _install_node(home, unit)
        app.done(_data(unit) | {"active": True}, f"✓ {unit.name} is started\n  {unit.path}")
    _note_limits(app, system=system, has_desktop=has_desktop, is_worker=files is not None)


def _install_node(home: Home, unit: Service) -> None:
    if home.lock_path.exists():
        # Fail now if a node is running: the service would be refused and retry forever.
        home.lock().release()
    _install(unit)


def _has_node_service(home: Path) -> bool:
    return any(service_of(home, is_system=it).path.exists() for it in (False, True))


def _hand_over(app: App, home: Home, *, system: bool, has_desktop: bool) -> bool:
    """Give the node a service if it has none. A running node comes back even if that fails."""
    was_running = _is_running(home)
    if _has_node_service(home.path) or (was_running and home.path.stat().st_uid != os.geteuid()):
        return False
    unit = service_of(home.path, is_system=system, has_desktop=has_desktop)
    for name in node_settings.environment():
        variable = node_settings.variable_of(name)
        app.note(f"the node's service lacks {variable}; to keep it: mesh config set {name} VALUE")
    if lacking := [name for name in _NETWORK_VARIABLES if os.environ.get(name)]:
        names = " and ".join(lacking)
        app.note(f"the node's service lacks {names}; if its relay needs that, edit {unit.name}")
    if was_running:
        # These fail without a service manager, before the node is stopped.
        for argv in unit.install[:-1]:
            _run(argv)
        app.call("down")
        spawn.wait_until_stopped(
            home, spawn.CLOSING_S_MAX, lambda _: app.progress("stopping the node")
        )
    try:
        _install_node(home, unit)
        _wait_while(app, lambda: home.find_socket() is None, "starting the node", _NODE_START_S)
    finally:
        if is_back := was_running and not _is_running(home):
            start_node(app)
    app.note(
        f"{unit.name} has not started, so the node runs as before"
        if is_back
        else f"{unit.name} is started"
    )
    return True


def _is_running(home: Home) -> bool:
    try:
        home.lock().release()
    except HomeInUse:
        return True
    return False


def _note_limits(app: App, *, system: bool, has_desktop: bool, is_worker: bool) -> None:
    if _is_mac() and not has_desktop:
        app.note("nobody is logged in at this Mac's screen; to start it at boot, use --system")
    if _is_mac() and is_worker and (system or not has_desktop):
        app.note(_NO_KEYCHAIN)
    if not system and _is_mac():
        app.note(f"if peers or a git server say `No route to host`: {LOCAL_NETWORK_REMEDY}")
    elif not system and not _lingers():
        app.note("it runs only while you are logged in; to change that: loginctl enable-linger")
    if "microsoft" in platform.release().lower():
        app.note(_WSL)


def _is_mac() -> bool:
    return sys.platform == "darwin"


def _has_desktop() -> bool:
    return _execute(("launchctl", "print", f"gui/{os.getuid()}")).returncode == 0


def _failure_hint(folder: Path) -> str:
    """Return the likely remedy for a command that works in a terminal, but not as a service."""
    for name in _GUARDED_FOLDERS if _is_mac() else ():
        if folder.is_relative_to(Path.home().resolve() / name):
            return f"macOS keeps services out of ~/{name}; move the checkout, for example to ~/src"
    return (
        "a service lacks your shell's variables, such as SSH_AUTH_SOCK; pass each that it needs "
        "with --env"
    )


def _install(unit: Service) -> None:
    try:
        unit.path.parent.mkdir(parents=True, exist_ok=True)
        unit.path.write_text(unit.text, encoding="utf-8")
    except OSError as error:
        raise LocalError(
            f"cannot write the service file {unit.path}: {error.strerror}",
            hint=f"check that {unit.path.parent} is writable; for --system, run as root",
        ) from error
    try:
        for argv in unit.install:
            _run(argv)
    except BaseException:
        unit.path.unlink(missing_ok=True)
        raise


def _install_worker(
    app: App, unit: Service, files: ServiceFiles, definition: Definition, *, is_system: bool
) -> None:
    """Start the service, and take it back if its command fails in the service's environment."""
    if unit.path.exists():
        # launchd refuses a job until its predecessor has ended.
        _end(app, service_of(files.home, is_system=is_system, worker=files.name))
    try:
        files.save(definition)
    except OSError as error:
        raise LocalError(
            f"cannot write {files.path('json')}: {error.strerror}", hint="check the home's disk"
        ) from error
    try:
        _install(unit)
    except BaseException:
        files.delete()
        raise
    _wait_while(app, lambda: files.state() in {"", STARTING}, f"starting {files.name}")
    if files.state() == FAILED:
        _uninstall(unit)
        files.delete()
        raise Precondition(
            f"{files.name} failed as a service, and was removed: {files.last_output()}",
            hint=_failure_hint(Path(definition.folder)),
        )
    data = _worker_data(files, is_system=is_system)
    app.done(data, f"✓ {_worker_line(data)}\n  {unit.path}")
    if not _has_node_service(files.home):
        app.note("to start the node at boot too: mesh down, then mesh service install")


def _wait_while(
    app: App, condition: Callable[[], bool], progress: str, limit_s: float = START_S_MAX
) -> None:
    deadline_s = time.monotonic() + limit_s
    while condition() and time.monotonic() < deadline_s:
        app.progress(progress)
        time.sleep(0.2)


@command("run", hidden=True)
@click.argument("name")
def run(app: App, *, name: str) -> None:
    """Keep the worker or lander NAME running. Its service file calls this."""
    stopping = threading.Event()
    mesh = mesh_command()
    with stop_signals(stopping):
        Supervisor(_named(app.home.path, name), mesh, stopping).run()
    if not stopping.is_set():
        # launchd may put off restarting a job that has exited.
        os.execv(mesh[0], [*mesh, "--home", str(app.home.path), "service", "run", name])  # noqa: S606


@command("status")
@_system_option
@click.argument("name", required=False)
def status(app: App, *, system: bool, name: str | None) -> int:
    """
    Show whether the node's service is installed and running. Exits with 1 if not running.

    The services of workers and landers follow. With NAME, show and test only that one.
    """
    home = _home(app).path
    if name is not None:
        data = _worker_data(_named(home, name), is_system=system)
        code = int(data["state"] != RUNNING)
        app.done(data, _worker_line(data), code=code)
        return code
    unit = service_of(home, is_system=system)
    active = _is_active(unit)
    state = "running" if active else "not running" if unit.path.exists() else "not installed"
    workers = [_worker_data(files, is_system=system) for files in ServiceFiles.all_in(home)]
    workers = [worker for worker in workers if worker["installed"]]
    text = "\n".join([f"{unit.name} is {state}", *map(_worker_line, workers)])
    app.done(_data(unit) | {"active": active, "workers": workers}, text, code=int(not active))
    return int(not active)


def _is_active(unit: Service) -> bool:
    result = _execute(unit.status) if unit.path.exists() else None
    return result is not None and unit.is_running(result.returncode, result.stdout)


def _worker_data(files: ServiceFiles, *, is_system: bool) -> dict[str, Any]:
    definition = files.load()
    unit = service_of(files.home, is_system=is_system, worker=files.name)
    active = _is_active(unit)
    state = (files.state() or STARTING) if active else "not running"
    return _data(unit) | {
        "worker": files.name,
        "active": active,
        "state": state,
        "error": files.last_output() if state == FAILED else None,
        "folder": definition.folder,
        "command": shlex.join(["mesh", *definition.arguments]),
        "log": str(files.path("log")),
    }


def _worker_line(data: dict[str, Any]) -> str:
    lines = [f"{data['command']}  (in {data['folder']})", f"log: {data['log']}"]
    lines += (data["error"] or "").splitlines()[-3:]
    return "\n  ".join([f"{data['worker']}: {data['state']}", *lines])


@command("remove")
@_system_option
@click.argument("name", required=False)
def remove(app: App, *, system: bool, name: str | None) -> None:
    """
    Stop and uninstall the node's systemd or launchd service. The node's data is kept.

    With NAME, remove that worker or lander instead. Its running tasks are released.
    """
    home = _home(app).path
    files = None if name is None else _named(home, name)
    unit = service_of(home, is_system=system, worker=name)
    if not unit.path.exists():
        raise NotFound(
            f"the service file {unit.path} does not exist",
            hint="create it with `mesh service install`; `mesh service status` lists the names",
        )
    _uninstall(unit)
    if files is not None:
        files.delete()
    app.done(_data(unit) | {"active": False}, f"✓ removed {unit.name}; the home is kept")


def remove_services_in(app: App, is_inside: Callable[[str], bool]) -> list[str]:
    """Stop and uninstall the workers and landers of some folders, and return their names."""
    listed = ServiceFiles.all_in(app.home.path)
    own = [files for files in listed if is_inside(files.load().folder)]
    for files in own:
        for is_system in (False, True):
            if (
                unit := service_of(files.home, is_system=is_system, worker=files.name)
            ).path.exists():
                _end(app, unit)
        files.delete()
    return [files.name for files in own]


def _end(app: App, unit: Service) -> None:
    _uninstall(unit)
    _wait_while(app, lambda: _execute(unit.status).returncode == 0, f"stopping {unit.name}")


def _uninstall(unit: Service) -> None:
    for argv in unit.remove:
        _execute(argv)
    try:
        unit.path.unlink()
    except OSError as error:
        raise LocalError(
            f"cannot delete the service file {unit.path}: {error.strerror}",
            hint="run this command as root",
        ) from error
    for argv in unit.after_remove:
        _execute(argv)


def _home(app: App) -> Home:
    # Root may install the service of another user's home, which `open` refuses to root.
    home = app.home
    return home if os.geteuid() == 0 and home.exists else home.open(home.path)


def _data(unit: Service) -> dict[str, Any]:
    return {"name": unit.name, "file": str(unit.path), "installed": unit.path.exists()}


def _lingers() -> bool:
    return (_LINGER_FOLDER / os.environ.get("USER", "root")).exists()


def _execute(argv: Sequence[str]) -> subprocess.CompletedProcess[str]:
    try:
        return subprocess.run(  # noqa: S603 - a fixed list, no shell
            argv, capture_output=True, text=True, timeout=MANAGER_S_MAX, check=False
        )
    except FileNotFoundError as error:
        raise Unavailable(
            f"cannot manage the service: this machine has no `{argv[0]}` command",
            hint=_NO_MANAGER_HINT,
        ) from error
    except subprocess.TimeoutExpired as error:
        raise Unavailable(
            f"`{' '.join(argv)}` did not finish within {MANAGER_S_MAX:g} s",
            hint="check with `mesh status` whether the node is running",
        ) from error


def _run(argv: Sequence[str]) -> None:
    done = _execute(argv)
    if done.returncode:
        output = " ".join((done.stderr or done.stdout).split())
        raise LocalError(
            f"`{' '.join(argv)}` failed: {output or done.returncode}", hint=_NO_MANAGER_HINT
        )


for subcommand in (install, status, remove, run):
    service.add_command(subcommand)
