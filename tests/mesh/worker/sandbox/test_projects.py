"""A Python and a Node.js project install from a local registry, pass their checks and land."""

from __future__ import annotations

import base64
import hashlib
import json
import re
import shutil
import zipfile

import pytest

from tests.cli.machine import ROOT
from tests.mesh.worker.sandbox.site import MARKS

pytestmark = [pytest.mark.slow, *MARKS[1:]]


def steps(tool):
    """Return the options --setup and --check of the guide's example for *tool*."""
    guide = (ROOT / "docs/reference/agents/sandbox.md").read_text()
    setup, check = re.search(rf"--setup '([^']*{tool}[^']*)' --check '([^']*)'", guide).groups()
    return "--setup", setup, "--check", check


def land(site, registry, tool, command, **variables):
    site.sh(
        f"""
        printf '.venv\\nnode_modules\\n__pycache__\\n' > .gitignore
        git add .; git commit -qm project; git push -q
        git config --add mesh.allowHost {registry.host}
        git config --add mesh.allowEnv 'PIP_*'
        git config --add mesh.allowEnv npm_config_registry
        """
    )
    site.start_node()
    task = site.task("Greet")
    options = ("--sandbox", "--land", "main", *steps(tool))
    run = site.work(*options, "--", "sh", "-c", command, **variables)
    assert site.machine.ok("show", task)["stage"] == "done", (run.stdout, run.stderr)


def test_a_python_project_lands(site):
    index = site.folder / "registry/simple/greeting"
    index.mkdir(parents=True)
    with zipfile.ZipFile(index / "greeting-1.0-py3-none-any.whl", "w") as wheel:
        wheel.writestr("greeting.py", "WORD = 'hello'\n")
        for name, text in {
            "METADATA": "Metadata-Version: 2.1\nName: greeting\nVersion: 1.0\n",
            "WHEEL": "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n",
            "RECORD": "",
        }.items():
            wheel.writestr(f"greeting-1.0.dist-info/{name}", text)
    registry = site.serve(site.folder / "registry")
    (site.clone / "requirements.txt").write_text("greeting==1.0\n")
    (site.clone / "test_shop.py").write_text(
        "import unittest, shop\n"
        "class Shop(unittest.TestCase):\n"
        "    def test_word(self): self.assertEqual(shop.WORD, 'hello')\n"
    )
    variables = {
        "PIP_INDEX_URL": f"http://{registry.host}/simple",
        "PIP_TRUSTED_HOST": registry.host,
    }
    # The machine's own pip settings must not apply.
    variables |= {"PIP_CONFIG_FILE": "/dev/null", "PIP_DISABLE_PIP_VERSION_CHECK": "1"}
    land(site, registry, "pip", "echo 'from greeting import WORD' > shop.py", **variables)
    assert sum(path.endswith(".whl") for path in registry.requests) >= 2


def test_a_node_project_lands(site):
    if shutil.which("npm") is None:
        pytest.skip("needs npm")
    package = site.folder / "registry/package"
    package.mkdir(parents=True)
    (package / "package.json").write_text('{"name": "greeting", "version": "1.0.0"}')
    (package / "index.js").write_text("exports.word = 'hello';")
    site.sh("tar czf greeting.tgz package", package.parent)
    registry = site.serve(package.parent)
    digest = hashlib.sha512((package.parent / "greeting.tgz").read_bytes()).digest()
    locked = {
        "version": "1.0.0",
        "resolved": f"http://{registry.host}/greeting.tgz",
        "integrity": f"sha512-{base64.b64encode(digest).decode()}",
    }
    project = {"name": "shop", "dependencies": {"greeting": "1.0.0"}}
    packages = {"": project, "node_modules/greeting": locked}
    test = "node -e \"require('assert').equal(require('./shop').word, 'hello')\""
    (site.clone / "package.json").write_text(json.dumps({**project, "scripts": {"test": test}}))
    lock = {"name": "shop", "lockfileVersion": 3, "packages": packages}
    (site.clone / "package-lock.json").write_text(json.dumps(lock))
    command = "echo \"module.exports = require('greeting')\" > shop.js && npm test"
    land(site, registry, "npm", command, npm_config_registry=f"http://{registry.host}")
    # Once for the task's cache, and once for that of the checks.
    assert registry.requests.count("/greeting.tgz") == 2
