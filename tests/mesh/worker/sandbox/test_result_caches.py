"""
With each real tool, a check that has passed fails once a file that its cache overlooks is broken.

The broken commit changes only `price`. A tool that is not on PATH is skipped.
"""

from __future__ import annotations

import json
import os
import shutil
from contextlib import closing
from pathlib import Path

import pytest

from mesh.worker.git.clones.repository import Repository
from mesh.worker.landing.settings import GitSettings
from mesh.worker.project.acceptance import accept
from mesh.worker.services import Services
from mesh.worker.shell import Shell
from tests.mesh.worker.sandbox.programs import put
from tests.mesh.worker.sandbox.site import MARKS
from tests.mesh.worker.setup.toolchains import ROOTS

pytestmark = [pytest.mark.slow, *MARKS[1:]]

OFFLINE = (
    *("GOTOOLCHAIN=local", "TURBO_TELEMETRY_DISABLED=1", "TURBO_NO_UPDATE_NOTIFIER=1"),
    *("NX_NO_CLOUD=true", "NX_DAEMON=false", "npm_config_update_notifier=false"),
)
GO = {
    "go.mod": "module shop\ngo 1.19\n",
    "shop_test.go": 'package shop\nimport ("os/exec"; "testing")\nfunc TestPrice(t *testing.T) {'
    'if exec.Command("grep", "42", "price").Run() != nil { t.Fail() } }\n',
    "Makefile": "test:\n\tgo build $(GOFLAGS) ./... && go test ./...\n",
    "shop.go": "package shop\n",
}
PACKAGES = {
    "package.json": json.dumps(
        {"name": "shop", "packageManager": "npm@10.0.0", "workspaces": ["packages/*"]}
    ),
    "packages/cart/package.json": json.dumps(
        {"name": "cart", "scripts": {"test": "grep 42 ../../price"}}
    ),
}
TURBO = {**PACKAGES, "turbo.json": '{"tasks": {"test": {}}}'}
NX = {**PACKAGES, "nx.json": '{"analytics": false, "targetDefaults": {"test": {"cache": true}}}'}
GRADLE = {
    "gradle.properties": "org.gradle.caching=true\n",
    "settings.gradle": "rootProject.name = 'shop'\n",
    "build.gradle": "tasks.register('test') { def price = file('price'), out = file('build/out')\n"
    "outputs.file(out); outputs.cacheIf { true }\n"
    "doLast { assert price.text.contains('42'); out.text = 'passed' } }\n",
}
#: For Bazel 7, without anything that it would download.
BAZEL = {
    ".bazelrc": "startup --host_jvm_args=-XX:TieredStopAtLevel=1\n"
    "common --noenable_bzlmod --host_platform=//:here --platforms=//:here\n",
    "WORKSPACE": "# __SKIP_WORKSPACE_SUFFIX__\n"
    'local_repository(name = "platforms", path = "platforms")\n',
    "BUILD": 'load(":rule.bzl", "script_test")\nplatform(name = "here")\n'
    'script_test(name = "price_test", src = "test.sh", local = True)\n',
    "platforms/WORKSPACE": "",
    "platforms/os/BUILD": 'constraint_setting(name = "os")\n'
    'constraint_value(name = "windows", constraint_setting = "os",'
    'visibility = ["//visibility:public"])',
    "rule.bzl": "def _link(ctx):\n"
    "    ctx.actions.symlink(output = ctx.outputs.executable, target_file = ctx.file.src)\n"
    'script_test = rule(_link, test = True, attrs = {"src": attr.label(allow_single_file = True)})',
    "test.sh": '#!/bin/sh\ngrep 42 "$(dirname "$(readlink -f "$0")")/price"\n',
}
JEST = {
    "package.json": json.dumps({"jest": {"transform": {"test.js$": "./inline.js"}}}),
    "inline.js": "exports.process = code => "
    "({code: code.replace('PRICE', require('fs').readFileSync('price'))})",
    "shop.test.js": "test('price', () => expect(PRICE).toBe(42))",
}
CARGO = {
    "Cargo.toml": '[package]\nname = "shop"\nversion = "1.0.0"\nedition = "2021"\n',
    "build.rs": 'fn main() { println!("cargo:rerun-if-changed=build.rs");'
    'println!("cargo:rustc-env=PRICE={}", std::fs::read_to_string("price").unwrap()) }',
    "src/lib.rs": '#[test] fn price() { assert_eq!(env!("PRICE"), "42") }',
}
PYTEST = {"test_shop.py": "def test_price():\n    with open('price') as f: assert '42' in f.read()"}
OWN_GO_CACHE = "test -e ~/.cache/own || cp -al $(go env GOCACHE) ~/.cache/own; GOCACHE=~/.cache/own"
#: By program: the files, and checks.
CASES = {
    "go": (
        GO,
        *("go test ./...", "make test", "GODEBUG= GOFLAGS=-v go test ./..."),
        f"{OWN_GO_CACHE} go test ./...",
    ),
    "turbo": (
        TURBO,
        *("turbo run test", "turbo run test --cache=local:rw"),
        "TURBO_CACHE=local:rw turbo run test --cache-dir ~/.cache/own",
    ),
    "nx": (
        NX,
        "nx run-many -t test",
        "NX_CACHE_DIRECTORY=~/.cache/nx NX_WORKSPACE_DATA_DIRECTORY=~/.cache/db nx run cart:test",
    ),
    "gradle": (GRADLE, "gradle --offline --no-daemon test"),
    "bazel": (BAZEL, "chmod +x test.sh; bazel test //:price_test"),
    "jest": (JEST, "jest"),
    # A worktree's files can be older than another one's build.
    "cargo": (CARGO, "touch -t 200001010000 *.rs src/*; cargo test --lib --offline"),
    "pytest": (PYTEST, "pytest --last-failed"),
}


def show_packages(site, program):
    """Give the project the `node_modules` that has *program*, if one has it."""
    for folder in Path(program).resolve().parents:
        if folder.name == "node_modules":
            site.sh(f"git config mesh.allowRead {folder}; ln -s {folder} node_modules")


@pytest.mark.parametrize("is_confined", [False, True], ids=["unconfined", "confined"])
@pytest.mark.parametrize("name", CASES)
def test_no_earlier_pass_is_replayed(site, name, is_confined):
    files, *checks = CASES[name]
    if (program := shutil.which(name)) is None:
        pytest.skip(f"needs {name}")
    if name == "bazel" and not site.sh("bazel --version").startswith("bazel 7."):
        pytest.skip("needs Bazel 7, since later ones download their rules")
    for path, text in {**files, "price": "42\n", ".gitignore": ".nx\n.turbo\n"}.items():
        put(site.clone / path, text)
    show_packages(site, program)
    if "packages/cart/package.json" in files:
        site.sh("npm install --offline --package-lock-only --no-audit --no-update-notifier")
    site.sh("git add .; git commit -qm good; echo 41 > price; git commit -qam bad")
    with pytest.MonkeyPatch.context() as patch:
        for variable, value in {**ROOTS, "CARGO_TARGET_DIR": site.home / ".cache/target"}.items():
            patch.setenv(variable, os.fspath(value))
        site.sh("git config mesh.allowEnv CARGO_TARGET_DIR")
        accept(repository := Repository.open(site.clone), {"target": "main"})
        shell = site.confine() if is_confined else site.resources.enter_context(closing(Shell(120)))
        shell.services = Services(variables=OFFLINE)
        good, bad = site.sh("git rev-parse @^ @").split()
        replayed = []
        for check in checks:
            lander = GitSettings(branch="main", check=check).lander(repository, shell)
            with closing(lander.open_merger(0)) as merger:
                run = merger.run_check(good)
                assert not run.has_failed, run.output
                replayed += [] if merger.run_check(bad).has_failed else [check]
    assert not replayed, replayed
