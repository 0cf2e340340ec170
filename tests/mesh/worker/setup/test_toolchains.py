"""On a small project of each toolchain, the proposal passes good code and fails bad code."""

from __future__ import annotations

import json
import shutil
import subprocess
from contextlib import closing

import pytest

from mesh.worker.git.clones.committed_files import Files
from mesh.worker.git.clones.repository import Repository
from mesh.worker.landing.settings import GitSettings
from mesh.worker.setup.proposal import propose
from tests.mesh.worker.sandbox.site import MARKS, opened_site
from tests.mesh.worker.setup.toolchains import ROOTS, USER

pytestmark = [pytest.mark.slow, *MARKS[1:]]


PYTHON = {
    "shop.py": "PRICE = 42\n",
    "tests/test_shop.py": "import unittest, shop\nclass Shop(unittest.TestCase):\n"
    "    def test_price(self): self.assertEqual(shop.PRICE, 6 * 7)\n",
}
PYPROJECT = '[project]\nname = "shop"\nversion = "1"\nrequires-python = ">=3.9"\n'
NODE = {
    "shop.js": "exports.price = 42\n",
    "test.js": "require('assert').equal(require('./shop').price, 6 * 7)\n",
    "package.json": json.dumps(
        {"name": "shop", "version": "1.0.0", "scripts": {"test": "node test"}}
    ),
}
# Without a registry there is no JUnit, so the compiler is the judge: 41 is a duplicate label.
JAVA = {
    "src/main/java/Shop.java": "class Shop { void f(int n) {"
    "switch (n) { case 42: case 40 + 1: } } }"
}
PLUGINS = "".join(
    f"<plugin><artifactId>maven-{name}-plugin</artifactId><version>{version}</version></plugin>"
    for name, version in {"resources": "3.3.1", "compiler": "3.13.0", "surefire": "3.2.5"}.items()
)
#: By toolchain: its program, the files, and the command that writes its lock file.
PROJECTS = {
    "uv": ("uv", {**PYTHON, "pyproject.toml": PYPROJECT}, "uv lock"),
    "pip": ("python3", {**PYTHON, "requirements.txt": ""}, ""),
    "Poetry": (
        "poetry",
        {**PYTHON, "pyproject.toml": f"{PYPROJECT}[tool.poetry]\npackage-mode = false\n"},
        "",
    ),
    "npm": ("npm", NODE, "npm install --offline"),
    "pnpm": (
        "pnpm",
        {
            **{f"packages/shop/{name}": text for name, text in NODE.items()},
            "package.json": "{}",
            "pnpm-workspace.yaml": "packages: [packages/*]\n",
        },
        "pnpm install --offline",
    ),
    "Yarn": ("yarn", NODE, "yarn install"),
    "Cargo": (
        "cargo",
        {
            "Cargo.toml": '[package]\nname = "shop"\nversion = "1.0.0"\nedition = "2021"\n',
            "src/lib.rs": "pub const N: u8 = 42;\n#[test] fn price() { assert!(N == 6 * 7) }",
        },
        "cargo generate-lockfile",
    ),
    "Go": (
        "go",
        {
            "go.work": "go 1.20\nuse ./shop\n",
            "shop/go.mod": "module shop.example\ngo 1.20\n",
            "shop/shop_test.go": 'package shop\nimport "testing"\nvar price = 42\n'
            "func TestPrice(t *testing.T) { if price != 6*7 { t.Fail() } }\n",
        },
        "",
    ),
    "Maven": (
        "mvn",
        {
            **JAVA,
            "pom.xml": "<project><modelVersion>4.0.0</modelVersion><groupId>example</groupId>"
            "<artifactId>shop</artifactId><version>1</version><properties><maven.compiler.source>8"
            "</maven.compiler.source><maven.compiler.target>8</maven.compiler.target></properties>"
            f"<build><plugins>{PLUGINS}</plugins></build></project>",
        },
        "",
    ),
    "Gradle": ("gradle", {**JAVA, "build.gradle": "plugins { id 'java' }\n"}, ""),
    "make": (
        "cc",
        {
            "shop.c": "int main(void) { return 42 != 6 * 7; }\n",
            "Makefile": "test: shop\n\t./shop\n",
        },
        "",
    ),
}


def mirror_local_repository(site):
    """Maven needs its plugins. This user's own copies stand in for the registry."""
    local = USER / ".m2/repository"
    offline = ("mvn", "--offline", "--quiet", f"-Dmaven.repo.local={local}", "test")
    if subprocess.run(offline, cwd=site.clone, capture_output=True, check=False).returncode:
        pytest.skip("needs the plugins of its POM in ~/.m2")
    url = f"http://{site.serve(local, '127.0.0.1').host}"
    (site.home / ".m2").mkdir()
    (site.home / ".m2/settings.xml").write_text(
        f"<settings><mirrors><mirror><id>own</id><mirrorOf>*</mirrorOf><url>{url}</url></mirror>"
        "</mirrors></settings>"
    )


@pytest.mark.parametrize("tool", PROJECTS)
def test_the_proposal_tells_good_code_from_bad_in_the_sandbox(tool, tmp_path):
    program, files, lock = PROJECTS[tool]
    if shutil.which(program) is None:
        pytest.skip(f"needs {program}")
    with opened_site(tmp_path) as site, pytest.MonkeyPatch.context() as patch:
        for name, folder in ROOTS.items():
            patch.setenv(name, folder)
        for name, text in files.items():
            (site.clone / name).parent.mkdir(parents=True, exist_ok=True)
            (site.clone / name).write_text(text)
        site.sh(f"{lock}\necho node_modules > .gitignore; git add .; git commit -qm good")
        sources = " ".join(name for name, text in files.items() if "42" in text)
        site.sh(f"sed -i s/42/41/ {sources}; git commit -qam bad; git checkout -q HEAD^")
        if tool == "Maven":
            mirror_local_repository(site)
        repository = Repository.open(site.clone)
        found = propose(Files.of(repository.git, "HEAD"))
        assert found.tools == (tool,)
        site.sh(f"git config mesh.allowHost '{' '.join(found.hosts)}'")
        commands = {"setup": " && ".join(found.setup) or None, "check": " && ".join(found.check)}
        lander = GitSettings(branch="main", **commands).lander(repository, site.confine())
        with closing(lander.open_merger(0)) as merger:
            good, bad = (merger.run_check(site.sh(f"git rev-parse {c}")) for c in ("HEAD", "main"))
        assert not good.has_failed, good.output
        assert (bad.has_failed, bad.command) == (True, commands["check"]), bad.output
