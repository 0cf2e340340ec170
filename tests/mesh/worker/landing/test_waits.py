"""A delivery that a lander cannot advance shows why, and loses no attempt."""

from __future__ import annotations

import errno
import threading
from types import SimpleNamespace

import pytest

from mesh.core.errors import Denied
from mesh.runs.outcomes import Fault
from mesh.worker import machine
from mesh.worker.git.clones import repository
from mesh.worker.git.remotes.remote import Offline
from mesh.worker.landing import merge, waits
from mesh.worker.landing.job import Host
from mesh.worker.protocols import Abort
from mesh.worker.queue import schedule
from tests.mesh.worker.git.deliveries import wait_of
from tests.mesh.worker.git.origins import push_as_person
from tests.mesh.worker.git.projects import landed_titles, sh
from tests.mesh.worker.landing.observing import state_of
from tests.waiting import wait_until

pytestmark = pytest.mark.full


def delivered(worker, **options):
    member = worker(branch="main", **options)
    task = member.client.new("Task", set=[["max_retries", 0]])
    member.do(task, "touch made")
    return member, task


def reason(member, task):
    wait = wait_of(member, task)
    return wait["code"], wait["needs_person"]


def no_space(*_, **__):
    raise OSError(errno.ENOSPC, "No space left on device")


def test_the_reason_is_there_after_every_try(worker):
    member, task = delivered(worker, check="no-such-program")
    for _ in range(2):
        member.land()
        assert reason(member, task) == ("check_cannot_run", True)
    assert sum(line.startswith("waiting") for line in member.client.lines) == 1


def test_a_reason_that_someone_else_ended_comes_back_before_the_next_try(worker, monkeypatch):
    monkeypatch.setattr(schedule, "RETRY_S", 60)
    member, task = delivered(worker, check="no-such-program")
    member.land()
    waits.report(member.client, task, None)
    member.land()
    assert reason(member, task) == ("check_cannot_run", True)


def test_a_repeated_wait_keeps_its_age(worker):
    member, task = delivered(worker)
    waits.report(member.client, task, Offline("gave up after 3 ms"))
    first = wait_of(member, task)
    wait_until(lambda: member.client.call("report", {})["until"] > first["since"], within_s=90)
    waits.report(member.client, task, Offline("gave up after 4 ms"))
    assert wait_of(member, task) == first
    waits.report(member.client, task, Denied("no"))
    assert wait_of(member, task)["since"] > first["since"]


@pytest.mark.parametrize("signer", ["exec sleep 600", "exit 2"])
def test_a_signer_that_hangs_or_fails_needs_a_person(worker, origin, monkeypatch, signer):
    monkeypatch.setattr(repository, "SIGNING_S_MAX", 0.3)
    member, task = delivered(worker)
    program = origin.parent / "gpg"
    program.write_text(f"#!/bin/sh\n{signer}\n")
    program.chmod(0o755)
    sh(member.clone, f"git config gpg.program {program}; git config commit.gpgSign true")
    member.land()
    assert reason(member, task) == ("signing_failed", True)
    with pytest.raises(Abort, match="signing a commit") as paused:
        member.begin(member.client.new("Next"))
    assert paused.value.report.fault is Fault.MACHINE
    sh(member.clone, "git config commit.gpgSign false")
    member.land()
    assert landed_titles(origin) == ["Task"]


@pytest.mark.full
@pytest.mark.parametrize(
    "place", [(repository.Repository, "lock"), (merge.Merger, "merge"), (merge.Merger, "run_check")]
)
def test_an_error_of_the_system_is_a_wait(worker, origin, monkeypatch, place):
    member, task = delivered(worker, check="true")
    with monkeypatch.context() as patch:
        patch.setattr(*place, no_space)
        member.land()
    assert reason(member, task) == ("lander_failed", True)
    assert "No space left" in wait_of(member, task)["message"]
    member.land()
    assert landed_titles(origin) == ["Task"]


@pytest.mark.full
def test_a_check_that_fails_on_a_full_disk_blames_nobody(worker, monkeypatch):
    member, task = delivered(worker, check="test ! -e made")
    monkeypatch.setattr(machine, "_FREE_BYTES_MIN", float("inf"))
    member.land()
    assert reason(member, task) == ("lander_failed", True)
    assert state_of(member)["failing"] is None


@pytest.mark.full
def test_a_check_whose_folder_vanishes_blames_nobody(worker, origin, tmp_path):
    (tmp_path / "cleaner").touch()
    check = f"test ! -e {tmp_path}/cleaner || rm -rf {tmp_path}/cache; test -e shared"
    member, task = delivered(worker, check=check)
    member.land()
    assert reason(member, task) == ("lander_failed", True)
    (tmp_path / "cleaner").unlink()
    member.land()
    assert landed_titles(origin) == ["Task"]


@pytest.mark.full
def test_a_recheck_that_cannot_run_says_nothing_about_the_target(worker, origin, tmp_path):
    tool = tmp_path / "tool"
    sh(tmp_path, "echo 'test ! -e broken' > tool; chmod +x tool")
    push_as_person(origin, "touch broken")
    member, task = delivered(worker, check=str(tool))
    member.land()
    failing = state_of(member)["failing"]
    push_as_person(origin, "rm broken")
    tool.chmod(0o644)
    member.land()
    assert (state_of(member)["failing"], reason(member, task)[0]) == (failing, "check_cannot_run")
    tool.chmod(0o755)
    member.land()
    assert landed_titles(origin) == ["Task"]


def test_the_loop_outlasts_trouble_of_its_machine(worker, origin, monkeypatch):
    member, _ = delivered(worker)
    client, notes = member.client, []
    parts = {name: getattr(client, name) for name in ("call", "call_once", "echo", "clock")}
    connection = SimpleNamespace(**parts, stopping=threading.Event(), stream=client.stream)
    with monkeypatch.context() as patch:
        patch.setattr(repository.Repository, "references", no_space)
        connection.note = lambda line: (notes.append(line), patch.undo())
        host = Host(lambda: bool(member.lander.counts))
        patch.setattr(repository.Repository, "lock", no_space)
        member.landing.run(connection, watch=True, host=host)
    assert "No space left" in notes[0] and landed_titles(origin) == ["Task"]
