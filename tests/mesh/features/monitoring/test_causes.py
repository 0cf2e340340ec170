"""Each default alert is raised once by its cause and includes a remedy."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
import trio

from mesh.core.errors import MeshError
from mesh.core.records import PutMeta
from mesh.features.monitoring import checks
from mesh.features.monitoring.alerts import Alerts
from mesh.features.monitoring.checks import CHECKS
from mesh.features.monitoring.monitor import run_check
from mesh.node.node import Node
from mesh.replica.repair.recovery import META_BLOCKED
from mesh.storage import Home, SqliteStore
from tests.crash.homes import disk_full, found_mesh
from tests.worst.homes import up, write


@asynccontextmanager
async def disk_is_full(node: Node) -> AsyncIterator[None]:
    with disk_full(node):
        for _ in range(3):
            with pytest.raises(MeshError):
                await write(node, "x" * 60_000)
        yield


async def raised(node: Node, name: str, folder: str = "") -> tuple[str, str]:
    """Run a check repeatedly, and return the message and remedy of its single alert."""
    (check,) = (check for check in CHECKS if check.name == name)
    alerts, raised_alerts = Alerts(), []
    for number in range(3):
        problems = await run_check(node, check, folder)
        raised_alerts += alerts.update(check, problems, number * max(check.after_s, check.every_s))
    ((severity, problem),) = [(alert.severity, alert.problem) for alert in raised_alerts]
    assert severity == check.severity and problem.remedy
    return problem.found, problem.remedy


async def test_unwritable_disk_raises_an_alert(tmp_path: Path) -> None:
    async with up(found_mesh(tmp_path / "a")) as node, disk_is_full(node):
        message, remedy = await raised(node, "storage")
        assert "cannot write to the disk" in message and "free up space" in remedy


async def test_unresponsive_node_raises_an_alert(tmp_path: Path) -> None:
    async with up(found_mesh(tmp_path / "a")) as node:
        driver, resume = node._parts.driver, trio.Event()
        in_thread = driver._in_thread

        async def hang(*call: Any) -> Any:
            await resume.wait()
            return await in_thread(*call)

        driver._in_thread = hang
        async with trio.open_nursery() as nursery:
            nursery.start_soon(write, node, "late")
            await trio.sleep(0.1)
            message, _ = await raised(node, "node")
            resume.set()
        assert "no response within 1 s" in message


@pytest.mark.parametrize(
    ("name", "limit", "expected"),
    [
        ("space", ("SPACE_BYTES_MIN", 1 << 62), "free up space"),
        ("memory", ("MEMORY_BYTES_MAX", 1), "mesh down, mesh up"),
    ],
)
async def test_low_machine_resources_raise_an_alert(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str, limit: Any, expected: str
) -> None:
    monkeypatch.setattr(checks, *limit)
    async with up(found_mesh(tmp_path / "a")) as node:
        assert expected in (await raised(node, name))[1]


async def test_node_that_may_not_write_raises_an_alert(tmp_path: Path) -> None:
    home = found_mesh(tmp_path / "a")
    with SqliteStore(Home(home).database_path) as store:
        store.commit([PutMeta(META_BLOCKED, b"it was copied")])
    async with up(home) as node:
        assert await raised(node, "log") == (
            "this node cannot write: it was copied",
            "run mesh doctor",
        )


async def test_missing_backup_folder_raises_an_alert(tmp_path: Path) -> None:
    async with up(found_mesh(tmp_path / "a")) as node:
        message, remedy = await raised(node, "backups", str(tmp_path / "gone"))
        assert "cannot make a backup" in message and "mount" in remedy
