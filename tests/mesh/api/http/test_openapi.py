"""The OpenAPI document, as third-party tools read it."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest
import trio

from mesh.operations.specs import OPERATIONS
from tests.mesh.api.http.sites import open_site

#: Uses a client made by a third-party generator. It runs in a subprocess, for its own packages.
PROGRAM = """
import sys
from worknode_mesh_client import AuthenticatedClient
from worknode_mesh_client.api.work import ready
from worknode_mesh_client.api.worknodes import create, show
from worknode_mesh_client.models import CreateBody, ReadyBody, ShowBody

with AuthenticatedClient(base_url=sys.argv[1], token=sys.argv[2]) as client:
    made = create.sync(client=client, body=CreateBody(title="Made by a client", priority="1"))
    assert made.data["priority"] == 1
    found = ready.sync(client=client, body=ReadyBody(limit=5))
    assert [one["id"] for one in found.data] == [made.data["id"]]
    missing = show.sync(client=client, body=ShowBody(node="nothing"))
    assert missing.error.code == "not_found" and missing.error.hint
"""


@pytest.mark.full
async def test_generated_client_works(tmp_path: Path) -> None:
    validator = pytest.importorskip("openapi_spec_validator")
    async with open_site(tmp_path) as site:
        document = await site.ask("GET", "/v1/openapi.json", Authorization="")
        assert not list(validator.OpenAPIV31SpecValidator(json.loads(document.body)).iter_errors())
        paths = json.loads(document.body)["paths"]
        streams = {"/v1/events", "/v1/stream/{task}", "/v1/files", "/v1/files/{file}"}
        assert {f"/v1/op/{name}" for name in OPERATIONS} | streams == set(paths)

        file, settings = tmp_path / "openapi.json", tmp_path / "settings.json"
        file.write_bytes(document.body)
        settings.write_text('{"post_hooks": []}')

        async def run(*args: str) -> None:
            environment = {**os.environ, "PYTHONPATH": str(tmp_path / "made")}
            process = await trio.run_process(
                [sys.executable, *args],
                env=environment,
                check=False,
                capture_stdout=True,
                stderr=subprocess.STDOUT,
            )
            assert process.returncode == 0, process.stdout.decode()

        output_options = ("--output-path", str(tmp_path / "made"), "--config", str(settings))
        await run("-m", "openapi_python_client", "generate", "--path", str(file), *output_options)
        await run("-c", PROGRAM, f"http://127.0.0.1:{site.port}", site.token)
