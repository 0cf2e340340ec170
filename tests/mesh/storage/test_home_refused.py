"""Inaccessible or obstructed homes: errors give the cause and the remedy."""

from __future__ import annotations

import os
import resource
import shutil
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from mesh.core.errors import StorageError
from mesh.storage.errors import HomeInUse, HomeRefused
from mesh.storage.home import Home, default_home
from mesh.storage.keyfile import read_key
from tests.mesh.storage.users import (
    NOBODY,
    chown_unprivileged,
    inaccessible,
    open_folder,
    unprivileged,
)


@pytest.fixture
def folder() -> Iterator[Path]:
    with open_folder() as path:
        yield path


@pytest.fixture
def user_home(folder: Path) -> Home:
    """Return a home owned by a user to whom file permissions apply."""
    home = Home.create(folder / "home")
    chown_unprivileged(home.path)
    return home


# ---- invalid paths


def test_home_is_shown_by_its_actual_path(tmp_path: Path) -> None:
    (tmp_path / "link").symlink_to(tmp_path / "real")
    assert repr(Home(tmp_path / "link")) == f"Home('{tmp_path.resolve()}/real')"


@pytest.mark.parametrize("below", [".", "home"])
def test_symlink_loop_is_refused_by_name(tmp_path: Path, below: str) -> None:
    (tmp_path / "a").symlink_to(tmp_path / "b")
    (tmp_path / "b").symlink_to(tmp_path / "a")
    with pytest.raises(HomeRefused, match=r"to a folder: Symlink loop|Too many levels") as caught:
        Home.open(tmp_path / "a" / below)
    assert str(tmp_path / "a") in caught.value.message
    assert "choose another --home" in caught.value.hint


def test_home_folder_of_an_unknown_user_is_refused() -> None:
    with pytest.raises(HomeRefused) as caught:
        Home(Path("~no-such-user-here/mesh"))
    assert caught.value.message.startswith("~no-such-user-here/mesh does not resolve to a folder: ")
    assert caught.value.exit_code == 5


@pytest.mark.parametrize("platform", ["linux", "darwin"])
def test_a_user_without_a_folder_is_told_to_name_one(
    monkeypatch: pytest.MonkeyPatch, platform: str
) -> None:
    def no_folder() -> Path:
        raise RuntimeError("Could not determine home directory.")

    # As for a container user with no passwd entry, when HOME is not set.
    monkeypatch.setattr(Path, "home", no_folder)
    monkeypatch.setattr(sys, "platform", platform)
    for name in ("MESH_HOME", "XDG_DATA_HOME"):
        monkeypatch.delenv(name, raising=False)
    with pytest.raises(HomeRefused, match=f"user {os.geteuid()} has no home directory") as caught:
        default_home()
    assert caught.value.hint == "set --home or MESH_HOME"
    monkeypatch.setenv("MESH_HOME", "/somewhere")
    assert default_home() == Path("/somewhere")


def test_overlong_name_is_not_a_permission_error(tmp_path: Path) -> None:
    home = Home(tmp_path / ("x" * 300))
    with pytest.raises(HomeRefused, match="cannot be accessed: File name too long") as caught:
        Home.open(home.path)
    assert str(home.path) in caught.value.message
    assert "check the path" in caught.value.hint
    assert "run as" not in caught.value.hint


# ---- inaccessible folders


def test_inaccessible_home_is_not_reported_as_empty(user_home: Home) -> None:
    with inaccessible(user_home.path):
        owner = user_home.path.stat().st_uid
        with unprivileged(), pytest.raises(HomeRefused) as caught:
            Home.open(user_home.path)
    assert caught.value.message.endswith(f"may not access {user_home.path}: Permission denied")
    assert caught.value.hint == f"run as its owner, user {owner}, or choose another --home"
    with unprivileged():
        assert Home.open(user_home.path).seed()


def test_first_inaccessible_ancestor_is_named(folder: Path) -> None:
    between = folder / "closed"
    between.mkdir()
    home = Home.create(between / "home")
    with inaccessible(between):
        owner = between.stat().st_uid
        with unprivileged(), pytest.raises(HomeRefused) as caught:
            Home.open(home.path)
    assert f"may not access {home.path}, nor {between}: " in caught.value.message
    assert f"run as its owner, user {owner}, " in caught.value.hint


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can be two users at once")
def test_a_program_of_another_user_that_root_runs_does_not_name_a_wrong_owner(
    folder: Path,
) -> None:
    """The real user id has access but the effective one does not, so the owner is unknown."""
    (folder / "closed").mkdir()
    path = folder / "closed" / "home"
    with inaccessible(folder / "closed"):
        os.seteuid(NOBODY)
        try:
            with pytest.raises(HomeRefused) as caught:
                Home.open(path)
        finally:
            os.seteuid(0)
    assert caught.value.message == f"user {NOBODY} may not access {path}: Permission denied"
    assert caught.value.hint == "run as its owner, or choose another --home"


def test_a_lock_that_another_user_made_is_named_and_left(user_home: Home) -> None:
    """As after `sudo mesh up` on the user's own home."""
    if os.geteuid() == 0:
        os.chown(user_home.lock_path, 0, 0)
    with inaccessible(user_home.lock_path), unprivileged(), pytest.raises(StorageError) as caught:
        user_home.lock()
    path = user_home.lock_path
    assert caught.value.message == f"{path}: cannot open the lock: Permission denied"
    assert f"`ls -ld {path}`" in caught.value.hint
    assert "chown" in caught.value.hint
    chown_unprivileged(user_home.path)
    with unprivileged():
        user_home.lock().release()


def test_inaccessible_runtime_folder_is_tolerated(
    folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As after `su`, which leaves XDG_RUNTIME_DIR unchanged."""
    runtime = folder / "r"
    runtime.mkdir()
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(runtime))
    with inaccessible(runtime), unprivileged():
        assert Home(folder / ("a-long-name" * 10)).find_socket_of_first_release() is None


# ---- obstructing files


def test_a_file_in_place_of_the_sockets_folder_is_named_and_left(tmp_path: Path) -> None:
    home = Home.create(tmp_path / "home")
    (home.path / "run").write_bytes(b"mine")
    with pytest.raises(StorageError, match="cannot prepare the socket's folder") as caught:
        home.prepare_socket_folder()
    assert caught.value.hint.startswith(f"{home.path / 'run'} is in the way: move it away")
    assert (home.path / "run").read_bytes() == b"mine"


def test_a_folder_in_place_of_the_socket_is_named_and_left(tmp_path: Path) -> None:
    home = Home.create(tmp_path / "home")
    home.socket_path.mkdir(parents=True)
    home.socket_path.parent.chmod(0o700)
    (home.socket_path / "mine").touch()
    with pytest.raises(StorageError) as caught:
        home.prepare_socket_folder()
    assert str(home.socket_path.parent) in caught.value.message
    assert (home.socket_path / "mine").exists()


def test_a_folder_in_place_of_the_lock_is_named(tmp_path: Path) -> None:
    home = Home.create(tmp_path / "home")
    home.lock_path.unlink()
    home.lock_path.mkdir()
    with pytest.raises(StorageError, match="cannot open the lock: Is a directory") as caught:
        home.lock()
    assert caught.value.hint.startswith(f"{home.lock_path} is in the way: move it away")


def test_file_among_the_homes_ancestors_is_named(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    with pytest.raises(StorageError, match="cannot create the folder") as caught:
        Home.create(tmp_path / "file" / "home")
    assert caught.value.hint.startswith(f"{tmp_path / 'file'} is in the way: move it away")


def test_folder_removed_during_inspection_is_named(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    home = Home.create(tmp_path / "home")

    def check_then_remove(self: Home) -> bool:
        shutil.rmtree(self.path)
        return True

    monkeypatch.setattr(Home, "exists", property(check_then_remove))
    with pytest.raises(StorageError, match="cannot inspect the folder: No such file") as caught:
        Home.open(home.path)
    assert str(home.path) in caught.value.message


# ---- disk errors while locking


def test_lock_is_released_after_a_disk_error(tmp_path: Path) -> None:
    home = Home.create(tmp_path / "home")
    soft, hard = resource.getrlimit(resource.RLIMIT_FSIZE)
    # Python ignores SIGXFSZ, so writing the process id fails as on a full disk.
    resource.setrlimit(resource.RLIMIT_FSIZE, (0, hard))
    try:
        with pytest.raises(StorageError) as caught:
            home.lock()
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, (soft, hard))
    assert not isinstance(caught.value, HomeInUse)
    assert caught.value.message.startswith(f"{home.lock_path}: cannot lock the home: ")
    assert "its disk has space" in caught.value.hint
    with home.lock():
        assert home.lock_path.read_text() == f"{os.getpid()}\n"
    assert read_key(home.key_path) == home.seed()
