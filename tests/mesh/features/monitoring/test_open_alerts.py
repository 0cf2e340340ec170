"""An alert that was open when its node stopped still gets its end, and not before its time."""

from __future__ import annotations

import json

import pytest

from mesh.core.errors import MeshError, StorageError
from mesh.features.monitoring.alerts import Alerts, Problem
from mesh.features.monitoring.checks import CHECKS
from mesh.features.monitoring.monitor import OPEN_ALERTS_FILE, read_open_alerts, write_open_alerts
from mesh.storage.sqlite import SqliteStore
from mesh.testing import Cluster

STORAGE, SPACE = CHECKS[1:3]
PROBLEM = Problem("", "the disk takes nothing", "free space", has_notice=True, topic="disk")


def restarted(home):
    alerts = Alerts()
    alerts.update(STORAGE, [PROBLEM], 0)
    write_open_alerts(home, alerts.open)
    return Alerts(read_open_alerts(home))


def test_an_alert_from_before_a_restart_ends_once_when_its_check_can_tell(tmp_path):
    alerts = restarted(tmp_path)
    assert alerts.end_inherited(SPACE, lambda _: True) == []
    assert alerts.end_inherited(STORAGE, lambda _: False) == []
    [alert] = alerts.end_inherited(STORAGE, lambda _: True)
    assert (alert.check, alert.problem, alert.is_over) == ("storage", PROBLEM, True)
    assert alerts.end_inherited(STORAGE, lambda _: True) == []
    write_open_alerts(tmp_path, alerts.open)
    assert list(tmp_path.iterdir()) == []


def test_a_problem_that_outlasts_a_restart_is_raised_again_and_ends_once(tmp_path):
    alerts = restarted(tmp_path)
    assert [it.is_over for it in alerts.update(STORAGE, [PROBLEM], 0)] == [False]
    assert alerts.end_inherited(STORAGE, lambda _: True) == []
    assert [it.is_over for it in alerts.update(STORAGE, [], 10)] == [True]
    assert alerts.end_inherited(STORAGE, lambda _: True) == []


@pytest.mark.parametrize("content", [b"", b'[["storage", ', b"7", b"[7, [1]]", b"\xff"])
def test_a_damaged_file_holds_no_alert(tmp_path, content):
    (tmp_path / OPEN_ALERTS_FILE).write_bytes(content)
    assert read_open_alerts(tmp_path) == {}


@pytest.mark.full
@pytest.mark.parametrize("first_back", ["reporter", "lost"])
def test_a_reporter_that_is_killed_ends_its_alert_when_the_member_is_back(tmp_path, first_back):
    channel = tmp_path / "alerts"

    def states():
        alerts = map(json.loads, channel.read_text().splitlines())
        return [it["state"] for it in alerts if it["check"] == "peers"]

    with Cluster(["reporter", "lost"], virtual=True) as cluster:
        (cluster.home("reporter") / "config.toml").write_text(f'alerts = ["file:{channel}"]\n')
        cluster.sleep(20)
        cluster.kill("lost")
        cluster.sleep(80)
        cluster.kill("reporter")
        cluster.restart(first_back)
        cluster.sleep(150)
        assert states() == ["raised"]
        cluster.restart("lost" if first_back == "reporter" else "reporter")
        cluster.sleep(30)
        assert states() == ["raised", "over"]


@pytest.mark.full
def test_no_alert_ends_while_its_member_is_down_after_a_split_or_a_full_disk(tmp_path, monkeypatch):
    channel = tmp_path / "alerts"

    def states():
        alerts = map(json.loads, channel.read_text().splitlines())
        return [it["state"] for it in alerts if it["found"].startswith("the node lost ")]

    def refuse(*_):
        raise StorageError("the disk is full")

    with Cluster(["paris", "ohio", "lost"], virtual=True) as cluster:
        for name in ("paris", "ohio"):
            (cluster.home(name) / "config.toml").write_text(f'alerts = ["file:{channel}"]\n')
        cluster.sleep(20)
        cluster.kill("lost")
        cluster.partition("paris", "ohio")
        cluster.sleep(90)
        cluster.heal()
        cluster.sleep(20)
        assert states() == ["raised"] * 2
        with monkeypatch.context() as patches, cluster.connect("paris") as m:
            patches.setattr(SqliteStore, "commit", refuse)
            with pytest.raises(MeshError):
                m.create("A task")
        cluster.sleep(30)
        assert states() == ["raised"] * 2
        cluster.restart("lost")
        cluster.sleep(30)
        assert states() == ["raised"] * 2 + ["over"] * 2


def test_news_is_not_sent_again_after_a_restart() -> None:
    (check,) = (check for check in CHECKS if check.is_news)
    told, new = (Problem(name, "Which port?", "mesh answer") for name in ("told", "new"))
    alerts = Alerts({(check.name, told.subject): told})
    assert [it.problem for it in alerts.update(check, [told, new], 0)] == [new]
