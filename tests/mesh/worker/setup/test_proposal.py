"""The commands and hosts that follow from a repository's files."""

from __future__ import annotations

import shlex
from random import Random

import pytest

from mesh.worker.git.clones.committed_files import Files
from mesh.worker.git.clones.process import Git
from mesh.worker.project.file import parse, render
from mesh.worker.setup.proposal import propose
from tests.mesh.worker.git.projects import sh
from tests.mesh.worker.setup.repositories import PYTEST, package


def proposed(texts):
    """A name that ends with `*` is an executable file."""
    modes = {name.rstrip("*"): "100755" if name[-1] == "*" else "100644" for name in texts}
    return propose(Files(modes, {name.rstrip("*"): text for name, text in texts.items()}.get))


PROJECT = '[project]\nname = "a"\n'
VENV = "python3 -m venv .venv && .venv/bin/pip install"
IN_VENV = ". .venv/bin/activate && python"
POETRY = "POETRY_VIRTUALENVS_IN_PROJECT=true poetry install"
UV = "uv run --no-sync python -m pytest"
NO_LOCK = "npm install --no-package-lock"
WRAPPER = {
    "build.gradle": "",
    "gradle/wrapper/gradle-wrapper.properties": "",
    "gradle/wrapper/gradle-wrapper.jar": "",
}
#: A name in brackets is a public report of that mistake in another tool.
CASES = {
    "uv with the tests in a group of their own": (
        {
            **PYTEST,
            "uv.lock": "",
            "pyproject.toml": '[dependency-groups]\ndev = []\nci = ["pytest"]',
        },
        "uv sync --frozen --group ci",
        UV,
    ),
    "a workspace of uv with an extra": (
        {
            **PYTEST,
            "pyproject.toml": '[project.optional-dependencies]\ntest = ["pytest"]\n'
            "[tool.uv.workspace]",
        },
        "uv sync --all-packages --extra test",
        UV,
    ),
    "uv without pytest": (
        {**PYTEST, "uv.lock": "", "pyproject.toml": "[tool.pytest.ini_options]"},
        "uv sync --frozen",
        "uv run --no-sync --with pytest python -m pytest",
    ),
    "Poetry without requirements.txt (nixpacks 384)": (
        {
            **PYTEST,
            "poetry.lock": 'name = "pytest"',
            "pyproject.toml": '[tool.poetry.group.t]\noptional = true\ndependencies.pytest = "*"',
        },
        f"{POETRY} --with t",
        "poetry run python -m pytest",
    ),
    "pyproject.toml is not Poetry (Oryx 1412)": (
        {**PYTEST, "pyproject.toml": PROJECT},
        f"{VENV} -e . pytest",
        f"{IN_VENV} -m pytest",
    ),
    "pyproject.toml with only settings (Black Duck detect 329)": (
        {**PYTEST, "pyproject.toml": "[tool.black]", "requirements/test.txt": "pytest==8"},
        f"{VENV} -r requirements/test.txt",
        f"{IN_VENV} -m pytest",
    ),
    "extras in setup.py": (
        {**PYTEST, "setup.py": "setup(extras_require={'tests': ['pytest']})"},
        f"{VENV} -e '.[tests]' pytest",
        f"{IN_VENV} -m pytest",
    ),
    "a dependency group with pip": (
        {**PYTEST, "pyproject.toml": f'{PROJECT}[dependency-groups]\ndev = ["pytest"]'},
        f"{VENV} 'pip>=25.1' && .venv/bin/pip install -e . --group dev pytest",
        f"{IN_VENV} -m pytest",
    ),
    "unittest": (
        {"tests/__init__.py": "", "tests/test_a.py": "unittest.TestCase"},
        "python3 -m venv .venv",
        f"{IN_VENV} -m unittest discover -s tests -t .",
    ),
    "unittest would miss a folder": (
        {"tests/test_a.py": "TestCase", "tests/more/test_b.py": "TestCase"},
        f"{VENV} pytest",
        f"{IN_VENV} -m pytest",
    ),
    "Django": (
        {"manage.py": "", "requirements.txt": "django", "shop/tests.py": ""},
        f"{VENV} -r requirements.txt",
        f"{IN_VENV} manage.py test",
    ),
    "package.json only for tools (litellm 10839)": (
        {**PYTEST, **package(None), "package-lock.json": "", "requirements.txt": "pytest"},
        f"{VENV} -r requirements.txt",
        f"{IN_VENV} -m pytest",
    ),
    "no lock file (nixpacks 72)": (package(), NO_LOCK, "npm test"),
    "a shrinkwrap (nixpacks 72)": ({**package(), "npm-shrinkwrap.json": ""}, "npm ci", "npm test"),
    "packageManager beats a stray lock file (nixpacks 1285)": (
        {**package(packageManager="pnpm@9.0.0"), "package-lock.json": ""},
        "pnpm install --no-lockfile",
        "pnpm test",
    ),
    "modern Yarn (nixpacks 36)": (
        {**package(), "yarn.lock": "__metadata:\n"},
        "yarn install --immutable",
        "yarn test",
    ),
    "classic Yarn": ({**package(), "yarn.lock": ""}, "yarn install --frozen-lockfile", "yarn test"),
    "a byte order mark (pnpm 13311)": (
        {"package.json": "\ufeff" + package()["package.json"]},
        NO_LOCK,
        "npm test",
    ),
    "a test script that watches (vscode-runme 546)": (
        package("jest --watch", {"test:ci": "jest --watchAll=false"}),
        NO_LOCK,
        "npm run test:ci",
    ),
    "the script of npm init": (package('echo "Error: no test specified" && exit 1'), NO_LOCK, ""),
    "tests of built files": (
        {**package(scripts={"build": "tsc"}), "test/a.js": "require('../dist/a')"},
        NO_LOCK,
        "npm run build && npm test",
    ),
    "a monorepo": (
        {
            **package(None, {"build": "tsc -b"}),
            "pnpm-workspace.yaml": "packages: [a]",
            "pnpm-lock.yaml": "",
            "a/package.json": package()["package.json"],
        },
        "pnpm install --frozen-lockfile",
        "pnpm run build && pnpm --recursive --if-present run test",
    ),
    "Bun is not npm (pkgx 789)": ({**package(), "bun.lockb": ""}, "", ""),
    "a workspace of Cargo": (
        {"Cargo.toml": "[workspace]", "Cargo.lock": ""},
        "",
        "cargo test --workspace --locked",
    ),
    "a workspace of Go (golangci-lint 2654)": (
        {"go.work": "", "a/go.mod": ""},
        "",
        "go test $(go list -m -f '{{.Path}}/...')",
    ),
    "modules of Maven": ({"pom.xml": "<module>a</module>"}, "", "mvn --batch-mode package"),
    "a wrapper": ({**WRAPPER, "gradlew*": ""}, "", "./gradlew --no-daemon test"),
    "a wrapper that is not executable (nixpacks 673, Renovate 18349)": (
        {**WRAPPER, "gradlew": ""},
        "",
        "sh gradlew --no-daemon test",
    ),
    "a wrapper with CRLF (Google's buildpacks 380)": (
        {**WRAPPER, "gradlew*": "#!/bin/sh\r\n"},
        "",
        "gradle --no-daemon test",
    ),
    "a wrapper without its files": ({"pom.xml": "", "mvnw*": ""}, "", "mvn --batch-mode test"),
    "make": ({"Makefile": "test := 1\nall check: a\n\ttrue"}, "", "make check"),
    "the fallback for make": ({"Makefile": "test:", "go.mod": ""}, "", "go test ./..."),
    "two languages": ({**package(), "go.mod": ""}, NO_LOCK, "npm test && go test ./..."),
    "projects in folders": (
        {"my api/go.mod": "", "web/package.json": package()["package.json"], "docs/go.mod": ""},
        f"(cd web && {NO_LOCK})",
        "(cd 'my api' && go test ./...) && (cd web && npm test)",
    ),
}


@pytest.mark.parametrize("name", CASES)
def test_the_commands(name):
    texts, setup, check = CASES[name]
    found = proposed(texts)
    assert (" && ".join(found.setup), " && ".join(found.check)) == (setup, check)


@pytest.mark.parametrize(
    ("texts", "hosts"),
    [
        (
            {
                **package(),
                "package-lock.json": '"resolved": "https://me:secret@a.example/x.tgz", '
                '"funding": {"url": "https://b.example"}, "resolved": "http://localhost:4873/y"',
                ".npmrc": "@acme:registry=https://c.example:8443/\n# registry=https://d.example",
            },
            ("@npm", "a.example", "c.example:8443"),
        ),
        (
            {
                **PYTEST,
                "requirements.txt": "--extra-index-url https://a.example/simple\n"
                "x @ git+https://b.example/x\n# see https://c.example\n-e git+https://d.example/y",
            },
            ("@pypi", "a.example", "b.example", "d.example"),
        ),
        ({"Cargo.toml": "[dependencies]\n\n[features]\na = []"}, ()),
        ({"Cargo.toml": '[dev-dependencies]\n# for tests\na = "1"'}, ("@cargo",)),
        (
            {
                "pom.xml": "<url>https://a.example</url><repository><id>b</id>"
                "<url>https://b.example/m</url></repository><distributionManagement><repository>"
                "<url>https://c.example</url></repository></distributionManagement>"
            },
            ("@maven", "b.example"),
        ),
        (
            {
                **WRAPPER,
                "gradlew*": "",
                "gradle/wrapper/gradle-wrapper.properties": r"distributionUrl=https\://a.example/g",
            },
            ("a.example",),
        ),
    ],
)
def test_only_the_hosts_of_dependencies_are_proposed(texts, hosts):
    assert proposed(texts).hosts == hosts


def test_a_lock_file_that_is_passed_over_is_named():
    """heroku-buildpack-nodejs 411: two lock files, and the wrong one is used silently."""
    found = proposed({**package(), "yarn.lock": "", "package-lock.json": ""})
    assert found.tools == ("Yarn",)
    assert "package-lock.json" in found.notes[0]


def test_files_are_read_from_the_commit_and_through_its_links(tmp_path):
    sh(
        tmp_path,
        "git init -q; echo 'test:' > rules.mk; ln -s rules.mk Makefile; ln -s /etc/passwd pom; "
        "git add .; git commit -qm start; echo 'check:' > rules.mk; touch go.mod",
    )
    files = Files.of(Git(tmp_path), "HEAD")
    assert (propose(files).check, files.text("pom")) == (("make test",), "")


@pytest.mark.parametrize("seed", range(5))
def test_any_files_give_a_valid_project_file(seed):
    random = Random(seed)
    pool = [item for texts, _, _ in CASES.values() for item in texts.items()]
    odd = ["", "[]", "null", '{"scripts": [1], "devEngines": 2}', "tool = 1\nproject = [2]", "\0"]
    odd += [
        '{"scripts": {"test": {}}, "packageManager": 7}',
        '[dependency-groups]\n"; rm" = "pytest"',
    ]
    for _ in range(100):
        texts = {
            random.choice(["", "", "a b/", "it's/", "\x1b/"]) + name: random.choice(
                [text, text, text[: random.randrange(len(text) + 1)], random.choice(odd)]
            )
            for name, text in random.sample(pool, random.randrange(8))
        }
        found = proposed(texts)
        commands = {"setup": " && ".join(found.setup), "check": " && ".join(found.check)}
        values = {k: v for k, v in {**commands, "sandbox.hosts": found.hosts}.items() if v}
        assert parse(render(values)).items() >= values.items()
        assert not any("rm" in shlex.split(command) for command in commands.values())
