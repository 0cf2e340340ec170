"""A node that is killed while a redaction replaces its search index completes that at its start."""

from __future__ import annotations

import os
import signal
import sys

import pytest
import trio

from mesh.features.index.service import keep_indexed
from mesh.node import crashpoints
from tests.mesh.features.index.inspecting import SECRET, check_index, contents, titles
from tests.mesh.features.members import mesh_of
from tests.waiting import until

pytestmark = pytest.mark.full
VICTIM = """
import sys, pathlib
from mesh.api.offline import perform
perform(pathlib.Path(sys.argv[1]), "redact", {"node": sys.argv[2], "secret": sys.argv[3]})
"""


@pytest.mark.parametrize("point", crashpoints.REDACTION_NAMES)
async def test_a_kill_leaves_no_secret_and_loses_no_row(tmp_path, point):
    home = tmp_path / "anna"
    async with mesh_of(tmp_path) as mesh:
        await mesh.anna.new("kept")
        leak = await mesh.anna.new("leak", description=SECRET)
        await mesh.anna.do("remember", text=f"the key is {SECRET}")
        assert len(await titles(mesh.anna, SECRET)) == 2
        await mesh.close("anna")
        command = sys.executable, "-c", VICTIM, home, leak, SECRET
        environment = {**os.environ, crashpoints.VARIABLE: point}
        ended = await trio.run_process(command, env=environment, check=False)
        assert ended.returncode == -signal.SIGKILL
        assert (SECRET.encode() in contents(home)) == (point != "redaction_renamed")
        anna = await mesh.open("anna")
        mesh.nursery.start_soon(keep_indexed, anna.node)
        await until(lambda: SECRET.encode() not in contents(home))
        assert await titles(anna, SECRET) == set()
        await check_index(anna.node)
        assert not list(home.glob("*.redacting*"))
