"""`mesh setup` fails after the forge has refused its token."""

import pytest

from tests.cli.machine import Machine
from tests.mesh.worker.git.projects import sh

pytestmark = [pytest.mark.full, pytest.mark.integration, pytest.mark.timeout(300)]


def test_setup_ends_with_the_refusal_and_its_remedy(stand_in, tmp_path):
    clone = tmp_path / "clone"
    (clone / ".mesh").mkdir(parents=True)
    (clone / ".mesh/project.toml").write_text('check = "true"\npull-request = true\n')
    sh(tmp_path, "git init -q --bare -b main own.git; git init -q -b main clone")
    sh(clone, "git config user.name Anna; git config user.email anna@example.com")
    sh(clone, f"git config mesh.forgeUrl {stand_in.url}; git config mesh.sandbox off")
    sh(clone, "git add .; git commit -qm First; git remote add origin ../own.git")
    sh(clone, "git push -qu origin main")
    machine = Machine(tmp_path / "home")
    try:
        for token, is_refused in (("expired", True), (stand_in.token(), False)):
            run = machine.run(
                "setup",
                "--yes",
                "--agent",
                "custom",
                "--",
                "true",
                cwd=clone,
                GH_TOKEN=token,
                MESH_PROFILE="development",
            )
            assert run.returncode == is_refused, run
            assert ("has refused the token" in run.stdout) == is_refused, run
            assert ("is set up" in run.stdout) != is_refused
    finally:
        machine.end()
