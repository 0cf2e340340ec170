"""Encryption at rest, on a dedicated ext4 image whose raw bytes can be inspected."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from mesh.storage import Home, encryption
from tests.cli.machine import LOOPBACK_ONLY, ROOT, Machine
from tests.worst.damage import mount

PIPED = ("--passphrase-file", "-")
PASSPHRASE = "grüne Wiese"


@pytest.fixture
def machine(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Machine]:
    if sys.platform != "linux" or os.geteuid() != 0 or not shutil.which("mkfs.ext4"):
        pytest.skip("a file system of its own needs Linux, root and mkfs.ext4")
    if not Path("/sys/fs/ext4/features/encryption").exists():
        pytest.skip("this kernel does not encrypt folders")
    image, mount_point = tmp_path / "image", tmp_path / "disk"
    mount_point.mkdir()
    feature = getattr(request, "param", "encrypt")
    subprocess.run(["mkfs.ext4", "-q", "-b", "4096", "-O", feature, image, "16M"], check=True)
    mount("-o", "loop", str(image), str(mount_point))
    created = Machine(mount_point / "home")
    yield created
    created.end()
    subprocess.run(["umount", "--lazy", mount_point], check=True)


def titles(machine: Machine) -> list[str]:
    return [row["title"] for row in machine.ok("list")]


@pytest.mark.full
def test_disk_has_no_plaintext_and_the_passphrase_unlocks_it(
    machine: Machine, tmp_path: Path
) -> None:
    assert machine.ok("encryption", "on", *PIPED, stdin=PASSPHRASE)["state"] == "unlocked"
    # A failed join removes its own files, but not the encrypted folder.
    machine.fails(2, "join", "no-ticket")
    machine.ok("init", "--name", "acme")
    machine.ok("up", *LOOPBACK_ONLY)
    machine.ok("create", "Buy the competitor")
    assert machine.fails(4, "encryption", "lock")["code"] == "home_in_use"
    machine.ok("down")
    seed = Home(machine.home).seed()
    machine.home.with_name("beside").write_text("anybody may read this")
    os.sync()
    image = (tmp_path / "image").read_bytes()
    assert b"anybody may read this" in image
    assert not any(plain in image for plain in (seed, b"competitor", b"node.started", b"mesh.db"))
    # Simulate a stolen disk.
    (tmp_path / "taken").write_bytes(image)
    subprocess.run(["umount", "--lazy", machine.home.parent], check=True)
    mount("-o", "loop", str(tmp_path / "taken"), str(machine.home.parent))
    for arguments in (["list"], ["up"], ["init", "--name", "other"]):
        assert "mesh encryption unlock" in machine.fails(5, *arguments)["hint"]
    machine.fails(6, "encryption", "unlock", *PIPED, stdin="a guess")
    machine.fails(2, "encryption", "unlock")
    saved = tmp_path / "passphrase.txt"
    saved.write_text("gru\u0308ne Wiese \r\n", encoding="utf-16")
    machine.ok("encryption", "unlock", "--passphrase-file", str(saved))
    assert titles(machine) == ["Buy the competitor"]


def test_mistyped_home_is_reported_before_the_passphrase_prompt(tmp_path: Path) -> None:
    for verb in ("status", "lock", "unlock", "passphrase"):
        assert Machine(tmp_path / "typo").fails(3, "encryption", verb)["code"] == "no_home"


@pytest.mark.full
def test_existing_home_is_encrypted_locked_and_given_a_new_passphrase(
    machine: Machine, tmp_path: Path
) -> None:
    machine.ok("init", "--name", "acme")
    machine.ok("up", *LOOPBACK_ONLY)
    machine.ok("create", "Kept")
    assert machine.fails(4, "encryption", "on", *PIPED, stdin=PASSPHRASE)["code"] == "home_in_use"
    machine.end()
    machine.fails(5, "encryption", "lock")
    assert machine.ok("encryption", "on", *PIPED, stdin=PASSPHRASE)["leftover"] is None
    machine.fails(4, "encryption", "on", *PIPED, stdin="another")
    (new := tmp_path / "new").write_text("another\n")
    machine.ok(
        "encryption", "passphrase", *PIPED, "--new-passphrase-file", str(new), stdin=PASSPHRASE
    )
    with (machine.home / "node.log").open():
        assert "has it open" in machine.fails(4, "encryption", "lock")["message"]
    assert machine.ok("encryption", "lock")["state"] == "locked"
    machine.fails(6, "encryption", "unlock", *PIPED, stdin=PASSPHRASE)
    machine.ok("encryption", "unlock", *PIPED, stdin="another")
    machine.ok("backup", str(tmp_path / "backup"))
    other = Machine(machine.home.with_name("restored"))
    other.ok("encryption", "on", *PIPED, stdin=PASSPHRASE)
    other.ok("restore", str(tmp_path / "backup"))
    assert titles(other) == ["Kept"] and other.ok("encryption", "lock")["state"] == "locked"


@pytest.mark.full
@pytest.mark.parametrize("step", ["_copy", "shutil.rmtree"])
def test_home_survives_a_kill_during_encryption(machine: Machine, step: str) -> None:
    machine.ok("init", "--name", "acme")
    machine.ok("create", "Kept")
    program = (
        f"from mesh.storage import encryption as e; e.{step} = lambda *_: e.os._exit(9); "
        f"e.encrypt(e.Home(e.Path({str(machine.home)!r})), b'words')"
    )
    assert subprocess.run([sys.executable, "-c", program], cwd=ROOT, check=False).returncode == 9
    assert machine.ok("encryption", "status")["leftover"]
    done = machine.ok("encryption", "on", *PIPED, stdin="words")
    assert (done["state"], done["leftover"], titles(machine)) == ("unlocked", None, ["Kept"])


@pytest.mark.parametrize("machine", ["^encrypt"], indirect=True)
def test_unsupported_file_system_is_reported_with_a_hint(machine: Machine) -> None:
    machine.ok("init", "--name", "acme")
    assert "tune2fs" in machine.fails(5, "encryption", "on", *PIPED, stdin=PASSPHRASE)["hint"]
    assert titles(machine) == [] and not encryption.staging_folder(Home(machine.home)).exists()
