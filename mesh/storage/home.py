"""
A node's home folder: its layout, its permissions, and the lock that admits one process.

    identity.key   the key, 0600       mesh.db    the log and related tables
    node.lock      held while running  node.log   for the operator
    run/node.sock  where commands reach the running node

Every command imports this module at start-up, so rarely needed imports are deferred.
"""

from __future__ import annotations

import fcntl
import os
import stat
import sys
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final, Self
from weakref import WeakSet

from mesh.core.errors import StorageError
from mesh.storage.errors import HomeExists, HomeInUse, HomeMissing, HomeRefused
from mesh.storage.fsync import sync_folder

if TYPE_CHECKING:
    from mesh.storage.shared_disks import Mark

NAME: Final = "worknode-mesh"
#: The options that starts have saved while `config.toml` was a link. They override that file.
OPTIONS_FILE: Final = "options.toml"
#: Longest Unix socket path in bytes. The limit is 104 on macOS and 108 on Linux, including the
#: final NUL; using the smaller puts the socket at the same place on both.
SOCKET_PATH_BYTES_MAX: Final = 103

_OTHERS: Final = stat.S_IRWXG | stat.S_IRWXO
_LOCK_BYTES_MAX: Final = 32
#: Names a home that a sandbox hides, and for which `MESH_HOME` stands in. Hooks still name it.
HIDDEN_HOME: Final = "MESH_HIDDEN_HOME"


def default_home() -> Path:
    """Return the default home: `MESH_HOME`, else one in the user's data folder."""
    configured = os.environ.get("MESH_HOME")
    if configured:
        return Path(configured)
    if sys.platform == "darwin":
        return _user_folder() / "Library" / "Application Support" / NAME
    data = Path(os.environ.get("XDG_DATA_HOME", ""))
    # The XDG specification says to ignore a relative path.
    return (data if data.is_absolute() else _user_folder() / ".local" / "share") / NAME


def _user_folder() -> Path:
    try:
        return Path.home()
    except RuntimeError as error:
        # A container may run as a user with no passwd entry and no HOME.
        raise HomeRefused(
            f"user {os.geteuid()} has no home directory", hint="set --home or MESH_HOME"
        ) from error


class HomeLock:
    """An exclusive file lock on a node's home, released whenever the process ends."""

    __slots__ = ("__weakref__", "_handle", "mark")

    def __init__(self, handle: int) -> None:
        self._handle = handle
        #: On a shared file system, it keeps other hosts out.
        self.mark: Mark | None = None
        _LOCKS.add(self)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.release()

    def fileno(self) -> int:
        """Return the descriptor, which a child process can inherit to share the lock."""
        return self._handle

    def release(self) -> None:
        """Release the lock. Further calls have no effect."""
        if self.mark is not None:
            self.mark.remove()
        # Keep the file: after an unlink, two processes could lock different files of this name.
        if self._handle >= 0:
            os.close(self._handle)
            self._handle = -1


_LOCKS: Final[WeakSet[HomeLock]] = WeakSet()
#: Locks that this process holds until it exits.
_PROCESS_LOCKS: Final[dict[Path, HomeLock]] = {}


def _release_locks() -> None:
    # A forked child inherits open files, and would keep the lock after its parent exits.
    for lock in list(_LOCKS):
        lock.release()
    _PROCESS_LOCKS.clear()


os.register_at_fork(after_in_child=_release_locks)


class Home:
    """
    A node's home, with its key, database and socket.

    The constructor does not validate the directory; `open` and `create` do.
    """

    __slots__ = ("path",)

    def __init__(self, path: Path) -> None:
        """Resolve the home's path. Raises HomeRefused on failure, as for a link loop."""
        try:
            # The socket's location is derived from the path, so the path must be canonical.
            self.path = path.expanduser().resolve()
            if str(self.path) == os.environ.get(HIDDEN_HOME):
                self.path = default_home().resolve()
        except RuntimeError as error:
            raise HomeRefused(
                f"{path} does not resolve to a folder: {str(error).rstrip('.')}",
                hint="correct the path, or choose another --home",
            ) from error

    def __repr__(self) -> str:
        return f"Home({str(self.path)!r})"

    @classmethod
    def create(cls, path: Path) -> Home:
        """
        Create a home (mode 0700) with a new node key in it.

        Raises:
            HomeExists: The folder already contains a node. Nothing is changed.
            HomeRefused: The folder exists and is not private to this user.
            StorageError: Disk I/O failed.
        """
        from mesh.storage import keyfile  # noqa: PLC0415 - see above

        home = cls.prepare(path)
        if home.exists:
            raise HomeExists(
                f"{home.path} already contains a node", hint="use it, or choose another --home"
            )
        with home.lock():
            keyfile.create_key(home.key_path)
        return home

    @classmethod
    def prepare(cls, path: Path) -> Home:
        """
        Create an empty home (mode 0700) if it does not exist, without a node key.

        Raises:
            HomeRefused: The folder exists and is not private to this user.
            Precondition: A new home would be on a shared file system.
            StorageError: Disk I/O failed.
        """
        from mesh.storage.shared_disks import refuse_new  # noqa: PLC0415 - see above

        home = cls(path)
        if not os.path.lexists(home.key_path):
            refuse_new(home.path, "home", remedy="choose a local disk: --home or MESH_HOME")
        try:
            home.path.parent.mkdir(parents=True, exist_ok=True)
            try:
                home.path.mkdir(mode=0o700)
            except FileExistsError:
                _make_private_if_empty(home.path)
            else:
                sync_folder(home.path.parent)
        except OSError as error:
            raise _folder_error(home.path, "create the folder", error) from error
        _refuse_exposed_folder(home.path)
        return home

    @classmethod
    def open(cls, path: Path) -> Home:
        """
        Open an existing node's home, checking that it is private.

        Raises:
            HomeMissing: The folder contains no node.
            HomeRefused: The folder is inaccessible, or not private to this user.
        """
        home = cls(path)
        if not home.exists:
            raise HomeMissing(
                f"the home {home.path} has no node",
                hint="run `mesh init` for a new mesh or `mesh join`, or choose another --home",
            )
        _refuse_exposed_folder(home.path)
        return home

    @property
    def exists(self) -> bool:
        """
        Whether the home has been initialized, that is, its key file exists.

        Raises:
            HomeRefused: The folder is inaccessible.
        """
        try:
            self.key_path.lstat()
        except FileNotFoundError, NotADirectoryError:
            from mesh.storage.fscrypt import refuse_locked  # noqa: PLC0415 - see above

            refuse_locked(self.path)
            return False
        except PermissionError as error:
            raise _inaccessible_error(self.path, error) from error
        except OSError as error:
            # For example, the name is too long or the disk is unavailable.
            raise HomeRefused(
                f"{self.path} cannot be accessed: {error.strerror}",
                hint="check the path and that its disk is available, or choose another --home",
            ) from error
        return True

    @property
    def key_path(self) -> Path:
        return self.path / "identity.key"

    @property
    def database_path(self) -> Path:
        return self.path / "mesh.db"

    @property
    def recovery_code_path(self) -> Path:
        """Where `mesh.init` saves the recovery code, until a person moves it."""
        return self.path / "recovery" / "code"

    @property
    def lock_path(self) -> Path:
        return self.path / "node.lock"

    @property
    def log_path(self) -> Path:
        return self.path / "node.log"

    @property
    def socket_path(self) -> Path:
        """
        The path of the node's Unix socket, `run/node.sock`, within the OS length limit.

        If the home's path is too long, this goes through a symlink in /tmp. It depends only on that
        path, not on the caller's environment.
        """
        inside = self._run_path / "node.sock"
        return inside if self._is_short else self._short_folder / self._hashed / "node.sock"

    @property
    def _run_path(self) -> Path:
        return self.path / "run"

    @property
    def _is_short(self) -> bool:
        return len(os.fsencode(self._run_path / "node.sock")) <= SOCKET_PATH_BYTES_MAX

    @property
    def _hashed(self) -> str:
        import hashlib  # noqa: PLC0415 - see above

        return hashlib.blake2b(os.fsencode(self.path), digest_size=10).hexdigest()

    @property
    def _short_folder(self) -> Path:
        # Not TMPDIR, which differs between a shell and a service.
        return Path(f"/tmp/{NAME}-{os.geteuid()}")  # noqa: S108 - checked to be ours

    def _link_to_run(self) -> None:
        """
        Create a short symlink in /tmp to the socket's folder, if its real path is too long.

        Every caller does so, because a service may have a private /tmp.
        """
        if self._is_short:
            return
        self._short_folder.mkdir(mode=0o700, exist_ok=True)
        _refuse_exposed_folder(self._short_folder)
        with suppress(FileExistsError):
            (self._short_folder / self._hashed).symlink_to(self._run_path)

    def seed(self) -> bytes:
        """
        Return the node's 32-byte private key seed.

        Raises KeyFileRefused if the key file is missing, damaged or accessible to other users.
        """
        from mesh.storage.keyfile import read_key  # noqa: PLC0415 - see above

        return read_key(self.key_path)

    def prepare_socket_folder(self) -> Path:
        """
        Create the socket's folder (0700), check that it is private, and remove a stale socket.

        The caller must hold the lock.

        Returns:
            `socket_path`, ready to be bound.
        """
        try:
            self._run_path.mkdir(mode=0o700, exist_ok=True)
            _refuse_exposed_folder(self._run_path)
            (self._run_path / "node.sock").unlink(missing_ok=True)
            self._link_to_run()
        except OSError as error:
            raise _folder_error(self._run_path, "prepare the socket's folder", error) from error
        return self.socket_path

    def find_socket(self) -> Path | None:
        """
        Return the path of the node's Unix socket, or None. A killed node may have left it.

        Raises:
            HomeRefused: Another user may have put it there.
            StorageError: The folder is inaccessible.
        """
        try:
            if (self._run_path / "node.sock").is_socket():
                _refuse_exposed_folder(self._run_path)
                self._link_to_run()
                return self.socket_path
        except OSError as error:
            raise _folder_error(self._run_path, "look for the socket", error) from error
        return None

    def find_socket_of_first_release(self) -> Path | None:
        """Return the socket of a node of 0.1.0 in a home with a long path, for `mesh down`."""
        runtime = (os.environ.get("XDG_RUNTIME_DIR", ""), f"/run/user/{os.geteuid()}")
        folders = [Path(candidate) / NAME for candidate in runtime if Path(candidate).is_absolute()]
        for folder in (*folders, self._short_folder):
            # Skip another user's folder, such as XDG_RUNTIME_DIR after `su`.
            with suppress(OSError):
                if (path := folder / f"{self._hashed}.sock").is_socket():
                    _refuse_exposed_folder(folder)
                    return path
        return None

    def lock(self) -> HomeLock:
        """
        Lock the home against other processes, until release or exit.

        Forked children do not keep the lock.

        Raises:
            HomeInUse: Another process holds the lock.
            Precondition: The home is on a shared file system, and another host has it open.
            StorageError: The lock file cannot be opened.
        """
        from mesh.storage.shared_disks import Mark  # noqa: PLC0415 - see above

        lock = self._lock_here()
        try:
            lock.mark = Mark.of(self.database_path)
        except BaseException:
            lock.release()
            raise
        return lock

    def _lock_here(self) -> HomeLock:
        if self.path in _PROCESS_LOCKS:
            return HomeLock(os.dup(_PROCESS_LOCKS[self.path].fileno()))
        flags = os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW | os.O_CLOEXEC
        try:
            handle = os.open(self.lock_path, flags, 0o600)
        except OSError as error:
            raise _folder_error(self.lock_path, "open the lock", error) from error
        try:
            fcntl.flock(handle, fcntl.LOCK_EX | fcntl.LOCK_NB)
            _record_holder(handle)
        except BlockingIOError as error:
            holder = os.pread(handle, _LOCK_BYTES_MAX, 0).decode(errors="replace").strip()
            os.close(handle)
            hint = "stop it with `mesh down`, or use another --home"
            if holder == str(os.getpid()):
                hint = "this program has it open; reuse that session, or call mesh.connect(home=…)"
            raise HomeInUse(
                f"{self.path} is in use by process {holder or '(unknown)'}",
                hint=hint,
            ) from error
        except OSError as error:
            os.close(handle)
            raise _folder_error(self.lock_path, "lock the home", error) from error
        return HomeLock(handle)

    def keep(self, lock: HomeLock) -> None:
        """Keep the home's *lock* until exit; later `lock` calls here share it."""
        _record_holder(lock.fileno())
        _PROCESS_LOCKS[self.path] = lock


def _record_holder(handle: int) -> None:
    """Write this process's PID into the lock file, so that others can report who has it."""
    os.ftruncate(handle, 0)
    os.pwrite(handle, f"{os.getpid()}\n".encode(), 0)


def _make_private_if_empty(path: Path) -> None:
    """Set mode 0700 on an empty folder that this user owns, unless it is world-writable."""
    info = path.stat()
    is_own = stat.S_ISDIR(info.st_mode) and info.st_uid == os.geteuid()
    if is_own and info.st_mode & 0o077 and not info.st_mode & 0o002 and not any(path.iterdir()):
        path.chmod(0o700)


def _refuse_exposed_folder(path: Path) -> None:
    try:
        status = path.lstat()
    except OSError as error:
        raise _folder_error(path, "inspect the folder", error) from error
    if not stat.S_ISDIR(status.st_mode):
        raise HomeRefused(f"{path} is not a folder", hint="move it away, or choose another --home")
    if status.st_uid != os.geteuid():
        raise HomeRefused(
            f"{path} belongs to user {status.st_uid}, but you are user {os.geteuid()}",
            hint=(
                f"on a volume with Kubernetes' fsGroup, use a folder below it: --home {path}/home"
                if _is_given_to_group(status)
                else "run as its owner, or choose another --home"
            ),
        )
    if status.st_mode & _OTHERS:
        hint = f"chmod 700 {path}"
        if _is_given_to_group(status):
            hint = (
                f"chmod -R go= {path}; Kubernetes' fsGroup undoes that at each mount, so run it "
                "in the container's command, and set fsGroupChangePolicy: OnRootMismatch"
            )
        raise HomeRefused(
            f"{path} has mode {stat.S_IMODE(status.st_mode):o}: other users can access it",
            hint=hint,
        )


def _is_given_to_group(status: os.stat_result) -> bool:
    """Whether a folder looks as Kubernetes leaves it when it opens a whole volume to a group."""
    marks = stat.S_ISGID | stat.S_IRWXG
    return status.st_mode & marks == marks


def _inaccessible_error(home: Path, error: OSError) -> HomeRefused:
    """Return the error naming the first inaccessible folder on the path, and its owner."""
    ancestors = (*reversed(home.parents), home)
    folder = next((ancestor for ancestor in ancestors if not os.access(ancestor, os.X_OK)), home)
    try:
        owner = f"its owner, user {folder.stat().st_uid}"
    except OSError:
        owner = "its owner"
    detail = "" if folder == home else f", nor {folder}"
    return HomeRefused(
        f"user {os.geteuid()} may not access {home}{detail}: {error.strerror}",
        hint=f"run as {owner}, or choose another --home",
    )


def _folder_error(path: Path, action: str, error: OSError) -> StorageError:
    hint = f"check that you can write to {path.parent} and that its disk has space"
    if isinstance(error, FileExistsError | IsADirectoryError):
        hint = f"{error.filename} is in the way: move it away, or choose another --home"
    elif isinstance(error, PermissionError) and os.path.lexists(path):
        hint = f"check the owner with `ls -ld {path}`; `chown` files that another user created"
    return StorageError(f"{path}: cannot {action}: {error.strerror}", hint=hint)
