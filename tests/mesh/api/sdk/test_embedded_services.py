"""An embedded node runs the background services of `mesh up`, some only on request."""

import json
import os
import sys

import pytest
import trio

import mesh
from mesh.api.embedded import SavedSettings
from mesh.core.errors import Conflict, Precondition
from mesh.features.automation import runner
from mesh.features.files import replication
from mesh.features.runs import claim_reaper
from tests.cli.machine import Machine
from tests.mesh.node.nodes import founded
from tests.waiting import until


@pytest.fixture
def home(tmp_path, monkeypatch):
    monkeypatch.setattr(runner, "POLL_S", 0.02)
    founded(tmp_path / "home")
    return tmp_path / "home"


def embedded(home, **options):
    return mesh.open_node(home, listen=(), mdns=False, **options)


@pytest.mark.full
async def test_trigger_fires(home):
    async with embedded(home) as node:
        await node.ask("trigger_add", type="event", when="priority = 0", create="fired")
        await node.create("urgent", priority=0)

        async def has_fired():
            return "fired" in [task.title for task in await node.list(kind="task")]

        await until(has_fired)


@pytest.mark.full
@pytest.mark.parametrize("programs", [False, True])
async def test_trigger_starts_a_program_only_on_request(home, caplog, programs):
    (home / "config.toml").write_text(f"programs = [{json.dumps(sys.executable)}]")
    command = f"{sys.executable} -c pass"
    async with embedded(home, programs=programs) as node:
        await node.ask("trigger_add", type="event", when="priority = 0", spawn=command)
        assert ("programs=True" in caplog.text) != programs
        await node.create("urgent", priority=0)
        event = "trigger.fired" if programs else "trigger.not_done"

        async def is_logged():
            return event in await trio.Path(node.home.log_path).read_text()

        await until(is_logged)
        assert len(await node.ask("ps", all=True)) == programs


@pytest.mark.parametrize("housekeeping", [False, True])
async def test_housekeeping_runs_only_on_request(home, monkeypatch, housekeeping):
    started = []

    async def service(*_):
        started.append(1)
        await trio.sleep_forever()

    monkeypatch.setattr(replication, "replicate", service)
    monkeypatch.setattr(claim_reaper, "prune_local_files", service)
    async with embedded(home, housekeeping=housekeeping):
        assert len(started) == 2 * housekeeping


async def test_served_node_takes_calls_but_refuses_to_stop(home):
    with pytest.raises(Conflict, match="of the program"):
        async with embedded(home, serve=True) as node:
            async with mesh.connect(home=home, session="beside") as session:
                task = await session.create("From outside")
                with pytest.raises(Precondition, match="inside a Python program"):
                    await session.ask("down")
            assert (await node.show(task.id)).title == "From outside"
            raise Conflict("of the program")
    assert node.home.find_socket() is None


@pytest.mark.full
async def test_commands_and_a_worker_run_beside_a_served_node(home):
    def commands():
        machine = Machine(home)
        task = machine.ok("create", "Greet")["id"]
        assert machine.run("work", "--until-empty", "--", "echo", "hello").returncode == 0
        assert "hello" in machine.run("logs", task).stdout
        assert machine.ok("ps") == []
        assert "Python program" in machine.run("down").stderr
        assert machine.pid == os.getpid()
        return task

    async with embedded(home, serve=True) as node:
        assert (await node.show(await trio.to_thread.run_sync(commands))).status == "completed"


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_settings_are_read_as_editors_save_them(tmp_path, encoding):
    (tmp_path / "config.toml").write_bytes('mdns = false\r\nspawn_user = "é"\r\n'.encode(encoding))
    assert SavedSettings(tmp_path)() == {"spawn_user": "é"}


@pytest.mark.parametrize("text", ["programs = [", 'programs = "/bin/true"'])
def test_invalid_settings_allow_nothing_and_warn_once(tmp_path, caplog, text):
    (tmp_path / "config.toml").write_text(text)
    settings = SavedSettings(tmp_path)
    assert settings() == settings() == {}
    assert caplog.text.count("config.toml is ignored") == 1


def test_a_program_reads_a_setting_as_the_commands_do_and_skips_only_an_invalid_one(
    tmp_path, caplog
):
    (tmp_path / "config.toml").write_text('access_log = "yes"\nalerts = ["pager"]\nlater = 1')
    assert SavedSettings(tmp_path)() == {"access_log": True}
    assert "'pager' is not an alert channel" in caplog.text
