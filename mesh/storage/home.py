"""
One node's folder: where everything stands, who may touch it, and that only one process runs on it.

    identity.key   the key, 0600       mesh.db    the log and its companions
    node.lock      held while running  node.log   for the operator
    run/node.sock  where commands reach the running node

Every command imports this module at its start: what few of them need is loaded where it is used.
"""

from __future__ import annotations

import fcntl
import os
import stat
import sys
from contextlib import suppress
from pathlib import Path
from types import TracebackType
from typing import Final, Self
from weakref import WeakSet

from mesh.core.errors import StorageError
from mesh.storage.errors import HomeExists, HomeInUse, HomeMissing, HomeRefused

NAME: Final = "worknode-mesh"
#: Longest path of a Unix socket in bytes: 104 on macOS, 108 on Linux, both with a zero at the end.
#: The smaller one, so that a home has its socket at the same place on both.
SOCKET_PATH_BYTES_MAX: Final = 103

_OTHERS: Final = stat.S_IRWXG | stat.S_IRWXO
_LOCK_BYTES_MAX: Final = 32


def default_home() -> Path:
    """`MESH_HOME` if it is set, else the user's data folder of the platform."""
    named = os.environ.get("MESH_HOME")
    if named:
        return Path(named)
    if sys.platform == "darwin":
        return _user_folder() / "Library" / "Application Support" / NAME
    data = Path(os.environ.get("XDG_DATA_HOME", ""))
    # The specification says that a relative path is to be ignored.
    return (data if data.is_absolute() else _user_folder() / ".local" / "share") / NAME


def _user_folder() -> Path:
    try:
        return Path.home()
    except RuntimeError as error:
        # A container may run as a user that no table lists, and set no HOME.
        raise HomeRefused(
            f"user {os.geteuid()} has no home directory", hint="set --home or MESH_HOME"
        ) from error


class HomeLock:
    """The right to run on a home. The kernel takes it back when the process ends, however."""

    __slots__ = ("__weakref__", "_handle")

    def __init__(self, handle: int) -> None:
        self._handle = handle
        _LOCKS.add(self)

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self.release()

    def fileno(self) -> int:
        """What a child process can be given, to have the lock as well."""
        return self._handle

    def release(self) -> None:
        """Let others in; a second time does nothing."""
        # The file stays: to remove it would let a third process lock a file of the same name.
        if self._handle >= 0:
            os.close(self._handle)
            self._handle = -1


_LOCKS: Final[WeakSet[HomeLock]] = WeakSet()
#: Of the homes that are this process's for as long as it lives.
_KEPT: Final[dict[Path, HomeLock]] = {}


def _let_go() -> None:
    # A forked child has the parent's open files, and would keep the lock of a parent that ended.
    for lock in list(_LOCKS):
        lock.release()
    _KEPT.clear()


os.register_at_fork(after_in_child=_let_go)


class Home:
    """The folder of one node. Making the object touches nothing; `open` and `create` check it."""

    __slots__ = ("path",)

    def __init__(self, path: Path) -> None:
        """Raises HomeRefused for a path that names no folder, as links do that end in a circle."""
        try:
            # One home has one name, since the socket's place is derived from it.
            self.path = path.expanduser().resolve()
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
        Make the folder (0700) and a new identity in it.

        Raises:
            HomeExists: A node lives there already; nothing is changed.
            HomeRefused: The folder is there, and somebody else's or open to others.
            StorageError: The disk refused.
        """
        from mesh.storage import keyfile  # noqa: PLC0415 - see above

        home = cls.prepare(path)
        if home.exists:
            raise HomeExists(f"{home.path} has a node", hint="use it, or choose another --home")
        with home.lock():
            keyfile.create_key(home.key_path)
        return home

    @classmethod
    def prepare(cls, path: Path) -> Home:
        """
        Make the folder (0700), if it is not there, for what is to stand in it.

        Raises:
            HomeRefused: The folder is there, and somebody else's or open to others.
            StorageError: The disk refused.
        """
        from mesh.storage import keyfile  # noqa: PLC0415 - see above

        home = cls(path)
        try:
            home.path.parent.mkdir(parents=True, exist_ok=True)
            try:
                home.path.mkdir(mode=0o700)
            except FileExistsError:
                _make_private_if_empty(home.path)
            else:
                keyfile.sync_folder(home.path.parent)
        except OSError as error:
            raise _folder_error(home.path, "create the folder", error) from error
        _refuse_exposed_folder(home.path)
        return home

    @classmethod
    def open(cls, path: Path) -> Home:
        """
        The home in an existing folder.

        Raises:
            HomeMissing: No node lives there.
            HomeRefused: The folder is somebody else's, open to others, or closed to this user.
        """
        home = cls(path)
        if not home.exists:
            raise HomeMissing(
                f"{home.path} has no node",
                hint="run `mesh init` for a new mesh or `mesh join`, or choose another --home",
            )
        _refuse_exposed_folder(home.path)
        return home

    @property
    def exists(self) -> bool:
        """
        Whether a node lives here: there is something where its key stands.

        Raises:
            HomeRefused: It cannot be looked at, so nobody can say.
        """
        try:
            self.key_path.lstat()
        except (FileNotFoundError, NotADirectoryError):
            from mesh.storage.fscrypt import refuse_locked  # noqa: PLC0415 - see above

            refuse_locked(self.path)
            return False
        except PermissionError as error:
            raise _closed(self.path, error) from error
        except OSError as error:
            # A name that is too long, or a disk that does not answer.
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
    def lock_path(self) -> Path:
        return self.path / "node.lock"

    @property
    def log_path(self) -> Path:
        return self.path / "node.log"

    @property
    def socket_path(self) -> Path:
        """
        Where the running node listens: `run/node.sock`, by a name that the system takes.

        Of a home with a long path that name leads through a link in a short folder; see
        `_link_to_run`. It follows from the home's path alone, whoever asks and from where.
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
        """Whoever needs the short name makes it: a service may have a /tmp of its own."""
        if self._is_short:
            return
        self._short_folder.mkdir(mode=0o700, exist_ok=True)
        _refuse_exposed_folder(self._short_folder)
        with suppress(FileExistsError):
            (self._short_folder / self._hashed).symlink_to(self._run_path)

    def _former_sockets(self) -> list[Path]:
        """Where version 0.1 has the socket of a home with a long path."""
        runtime = (os.environ.get("XDG_RUNTIME_DIR", ""), f"/run/user/{os.geteuid()}")
        folders = [Path(each) / NAME for each in runtime if Path(each).is_absolute()]
        return [folder / f"{self._hashed}.sock" for folder in (*folders, self._short_folder)]

    def seed(self) -> bytes:
        """The identity's 32-byte seed. Raises KeyFileRefused unless the file is private."""
        from mesh.storage.keyfile import read_key  # noqa: PLC0415 - see above

        return read_key(self.key_path)

    def prepare_socket_folder(self) -> Path:
        """
        Make the folder of the socket (0700), see that it is ours alone, remove a dead socket.

        Only the holder of the lock may call this.

        Returns:
            `socket_path`, free to be bound.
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
        The socket of the node that runs here, or ran here until it was killed; else None.

        Raises:
            HomeRefused: Somebody else may have put it there.
            StorageError: The folder may not be looked into.
        """
        try:
            if (self._run_path / "node.sock").is_socket():
                _refuse_exposed_folder(self._run_path)
                self._link_to_run()
                return self.socket_path
        except OSError as error:
            raise _folder_error(self._run_path, "look for the socket", error) from error
        for path in () if self._is_short else self._former_sockets():
            # What is another user's, as XDG_RUNTIME_DIR after `su`, has none of this user's nodes.
            with suppress(OSError):
                if path.is_socket():
                    _refuse_exposed_folder(path.parent)
                    return path
        return None

    def lock(self) -> HomeLock:
        """
        Be the only process on this home, until released or dead. Not kept by children.

        Raises:
            HomeInUse: Another process runs on it.
            StorageError: The lock file cannot be opened.
        """
        if self.path in _KEPT:
            return HomeLock(os.dup(_KEPT[self.path].fileno()))
        flags = os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW | os.O_CLOEXEC
        try:
            handle = os.open(self.lock_path, flags, 0o600)
        except OSError as error:
            raise _folder_error(self.lock_path, "open the lock", error) from error
        try:
            fcntl.flock(handle, fcntl.LOCK_EX | fcntl.LOCK_NB)
            _sign(handle)
        except BlockingIOError as error:
            holder = os.pread(handle, _LOCK_BYTES_MAX, 0).decode(errors="replace").strip()
            os.close(handle)
            raise HomeInUse(
                f"{self.path} is in use by process {holder or '(unknown)'}",
                hint="stop it with `mesh down`, or use another --home",
            ) from error
        except OSError as error:
            os.close(handle)
            raise _folder_error(self.lock_path, "lock the home", error) from error
        return HomeLock(handle)

    def keep(self, lock: HomeLock) -> None:
        """Have a *lock*, maybe a parent's, until the process ends; all in it are given it."""
        _sign(lock.fileno())
        _KEPT[self.path] = lock


def _sign(handle: int) -> None:
    """Write into the lock who has it."""
    os.ftruncate(handle, 0)
    os.pwrite(handle, f"{os.getpid()}\n".encode(), 0)


def _make_private_if_empty(path: Path) -> None:
    """Adopt an empty folder of this user, as `mkdir` makes it, unless anyone can write to it."""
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
            f"{path} belongs to user {status.st_uid}, this is user {os.geteuid()}",
            hint="run as its owner, or choose another --home",
        )
    if status.st_mode & _OTHERS:
        raise HomeRefused(
            f"{path} has mode {stat.S_IMODE(status.st_mode):o}: other users can access it",
            hint=f"chmod 700 {path}",
        )


def _closed(home: Path, error: OSError) -> HomeRefused:
    """The first folder on the way to *home* that this user may not access, and whose it is."""
    way = (*reversed(home.parents), home)
    folder = next((each for each in way if not os.access(each, os.X_OK)), home)
    try:
        owner = f"its owner, user {folder.stat().st_uid}"
    except OSError:
        owner = "its owner"
    where = "" if folder == home else f", nor {folder}"
    return HomeRefused(
        f"user {os.geteuid()} may not access {home}{where}: {error.strerror}",
        hint=f"run as {owner}, or choose another --home",
    )


def _folder_error(path: Path, doing: str, error: OSError) -> StorageError:
    hint = f"check that you can write to {path.parent} and that its disk has space"
    if isinstance(error, FileExistsError | IsADirectoryError):
        hint = f"{error.filename} is in the way: move it away, or choose another --home"
    elif isinstance(error, PermissionError) and os.path.lexists(path):
        hint = f"check the owner with `ls -ld {path}`; `chown` files that another user created"
    return StorageError(f"{path}: cannot {doing}: {error.strerror}", hint=hint)
