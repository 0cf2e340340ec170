"""What differs on a Mac: its time zone's folder, its local network and its certificates."""

from __future__ import annotations

import ssl
import sys
import time

import pytest

from cli.client.invoke import arguments_of
from cli.commands.join import _timeout_error
from mesh.core.errors import UsageError
from mesh.observe.processes import own_memory
from mesh.operations import local_time
from mesh.operations.specs import OPERATIONS
from mesh.transport.certificates import missing_certificates
from simulations.memory import own_peak_memory
from tests.mesh.features.members import mesh_of

NIGHTLY = {"type": "cron", "when": "0 2 * * *", "create": "Review"}


@pytest.fixture
def zone_files(tmp_path, monkeypatch):
    def set_up(target, variable, offset_s=0):
        (tmp_path / "localtime").symlink_to(tmp_path / target)
        monkeypatch.setattr(local_time, "_ZONE", tmp_path / "localtime")
        monkeypatch.setenv("TZ", variable)
        for name in ("timezone", "altzone"):
            monkeypatch.setattr(time, name, offset_s)

    return set_up


@pytest.mark.parametrize(
    ("target", "variable", "name"),
    [
        ("share/zoneinfo/Europe/Paris", "", "Europe/Paris"),
        ("share/zoneinfo.default/America/Los_Angeles", "", "America/Los_Angeles"),
        ("share/zoneinfo/Europe/Paris", "Asia/Tokyo", "Asia/Tokyo"),
        ("share/zoneinfo/Europe/Paris", ":/usr/share/zoneinfo/Asia/Tokyo", "Asia/Tokyo"),
        ("share/zoneinfo/Europe/Paris", "UTC0", "UTC"),
        ("a-copy-of-utc", "", "UTC"),
    ],
)
def test_a_schedule_gets_the_local_zone(zone_files, target, variable, name):
    zone_files(target, variable)
    assert arguments_of(OPERATIONS["trigger_add"], NIGHTLY)["zone"] == name


@pytest.mark.parametrize(
    ("target", "variable", "cause"),
    [("share/zoneinfo/Etc/UTC", "CET-1CEST", "TZ is 'CET-1CEST'"), ("a-copy", "", "is no link")],
)
async def test_a_schedule_is_refused_where_the_zone_has_an_offset_but_no_name(
    tmp_path, zone_files, target, variable, cause
):
    zone_files(target, variable, offset_s=-3600)
    with pytest.raises(UsageError, match=cause):
        arguments_of(OPERATIONS["trigger_add"], NIGHTLY)
    assert arguments_of(OPERATIONS["trigger_add"], {**NIGHTLY, "type": "idle"})["zone"] == "UTC"
    async with mesh_of(tmp_path) as mesh:
        for name, arguments in {
            "trigger_add": NIGHTLY,
            "schedule": {"cron": "@daily", "title": "Review", "key": "review"},
        }.items():
            with pytest.raises(UsageError, match=cause):
                await mesh.anna.do(name, **arguments)
        assert (await mesh.anna.do("trigger_add", **NIGHTLY, zone="Europe/Berlin"))["next"]


async def test_a_corrected_zone_doubles_no_job_and_a_named_zone_adds_one(tmp_path, monkeypatch):
    monkeypatch.setenv("TZ", "America/Los_Angeles")
    async with mesh_of(tmp_path) as mesh:
        stored = await mesh.anna.do("trigger_add", **NIGHTLY, zone="UTC")
        for arguments in (NIGHTLY, arguments_of(OPERATIONS["trigger_add"], NIGHTLY)):
            again = await mesh.anna.do("trigger_add", **arguments)
            assert (again["id"], again["existed"]) == (stored["id"], True)
        named = await mesh.anna.do("trigger_add", **NIGHTLY, zone="America/Los_Angeles")
        assert not named["existed"]
        assert (await mesh.anna.do("trigger_add", **NIGHTLY))["id"] == named["id"]


@pytest.mark.parametrize(("platform", "remedy"), [("darwin", "Local Network"), ("linux", "relay")])
def test_a_join_without_a_route_names_the_permission(monkeypatch, platform, remedy):
    dials = [{"address": "192.168.1.7:7700", "last_error": "No route to host"}]
    status = {"peers": [], "dials": dials, "blocked": None, "forks": []}
    monkeypatch.setattr(sys, "platform", platform)
    assert remedy in _timeout_error(status, 60, has_answer=False).hint


def test_a_python_without_root_certificates_is_told_of_its_script(tmp_path, monkeypatch):
    paths = ssl.get_default_verify_paths()._replace(cafile=None, capath=str(tmp_path))
    monkeypatch.setattr(ssl, "get_default_verify_paths", lambda: paths)
    assert "Install Certificates.command" in missing_certificates()
    (tmp_path / "0a775a30.0").touch()
    assert missing_certificates() is None


def test_the_peak_memory_is_in_bytes():
    assert own_memory() / 2 < own_peak_memory() < 100 * own_memory()
