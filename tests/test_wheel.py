"""The installed wheel runs the README, also beside folders and packages of its own names."""

from __future__ import annotations

import configparser
import importlib.util
import json
import os
import re
import shutil
import subprocess
import sys
import zipfile
from collections import Counter
from pathlib import Path

import pytest
from attrs import frozen

from tests.apps.typed_program import PROGRAM
from tests.cli.machine import LOOPBACK_ONLY
from tests.mesh.api.sdk.pages import block

pytestmark = pytest.mark.full

ROOT = Path(__file__).resolve().parent.parent
OURS = ("mesh", "crdt", "capability", "cli", "simulations")
ON_LOOPBACK = """
import functools, mesh
mesh.init = functools.partial(mesh.init, listen=[("127.0.0.1", 0)], mdns=False)
"""


@frozen
class Environment:
    """A virtual environment with the wheel in it, as pip unpacks it."""

    folder: Path

    @property
    def site(self) -> Path:
        return next(self.folder.glob("lib/python*/site-packages"))

    def start(self, *arguments: str, at: Path | None = None) -> subprocess.Popen[str]:
        """Start Python; in *at*, with the packages there first on its path."""
        environment = {k: v for k, v in os.environ.items() if not k.startswith(("MESH_", "PYTHON"))}
        environment["MESH_HOME"] = str(self.folder / "home")
        if at:
            environment["PYTHONPATH"] = "."
        return subprocess.Popen(
            [str(self.folder / "bin/python"), *arguments],
            cwd=at or self.folder,
            env=environment,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )

    def run(self, *arguments: str, at: Path | None = None) -> str:
        """Run Python as `start` does, and return its output."""
        with self.start(*arguments, at=at) as process:
            try:
                output, errors = process.communicate()
            finally:
                process.kill()
        assert process.returncode == 0, output + errors
        return output

    def mesh(self, *arguments: str, at: Path | None = None) -> str:
        return self.run(str(self.folder / "bin/mesh"), *arguments, at=at)


def packages(folder: Path, *names: str) -> Path:
    for name in names:
        (folder / name).mkdir(parents=True)
        (folder / name / "__init__.py").write_text("WHOSE = 'theirs'\n")
    return folder


@pytest.fixture(scope="module")
def wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("wheel")
    build = [sys.executable, "-m", "hatchling", "build", "--target", "wheel", "--directory"]
    subprocess.run([*build, str(folder)], cwd=ROOT, check=True, capture_output=True)
    return next(folder.glob("*.whl"))


@pytest.fixture
def installed(wheel: Path, tmp_path: Path) -> Environment:
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", str(tmp_path)], check=True)
    found = Environment(tmp_path)
    with zipfile.ZipFile(wheel) as archive:
        archive.extractall(found.site)
    # Reuse the installed dependencies, without processing the .pth files of their folder.
    (found.site / "dependencies.pth").write_text(str(Path(pytest.__file__).parent.parent))
    (tmp_path / "bin/mesh").write_text("from worknode_mesh import main\n\nmain()\n")
    return found


def test_wheel_has_four_packages_and_no_start_up_hook(wheel: Path) -> None:
    with zipfile.ZipFile(wheel) as archive:
        names = {Path(name).parts[0] for name in archive.namelist() if ".dist-info/" not in name}
    assert names == {*OURS, "_worknode_mesh", "worknode_mesh.py"} - {"cli"}


def test_wheel_does_not_clash_with_another_projects_cli(installed: Environment) -> None:
    packages(installed.site, "cli")
    assert installed.run("-c", "import mesh, cli; print(cli.WHOSE)") == "theirs\n"
    assert "acme" in installed.mesh("init", "--name", "acme")


def test_an_installed_backport_does_not_hide_the_standard_library(installed: Environment) -> None:
    (installed.site / "uuid.py").write_text("raise SystemExit('a backport')")
    (installed.site / "dataclasses.py").write_text("raise SystemExit('a backport')")
    assert "acme" in installed.mesh("init", "--name", "acme")


def test_a_folder_with_packages_of_these_names_does_not_break_the_command(
    installed: Environment,
) -> None:
    here = packages(installed.folder / "project", *OURS)
    installed.mesh("init", at=here)
    assert "is up" in installed.mesh("up", *LOOPBACK_ONLY, at=here)
    assert "stopped" in installed.mesh("down", at=here)


def test_the_libraries_and_the_simulator_are_installed(installed: Environment) -> None:
    code = "import crdt, capability, mesh; print(crdt.encode(1), mesh.open_node.__name__)"
    assert "open_node" in installed.run("-c", code)
    assert "virtual time" in installed.run("-m", "simulations", "--help")


def test_the_simulator_runs_without_its_tools(installed: Environment) -> None:
    contracts = configparser.ConfigParser()
    contracts.read(ROOT / ".importlinter")
    tools = contracts["importlinter:contract:tools"]["forbidden_modules"].split()
    shipped = {path.name for path in (installed.site / "simulations").glob("*.py")}
    left_out = {path.name for path in (ROOT / "simulations").glob("*.py")} - shipped
    assert {f"simulations.{Path(name).stem}" for name in left_out} == set(tools)

    assert "seed 1" in installed.mesh("sim", "--nodes", "3", "--minutes", "0.1", "--seed", "1")
    with pytest.raises(AssertionError, match="run it in a clone"):
        installed.run("-m", "simulations", "drill")


def test_the_manual_is_installed(installed: Environment) -> None:
    assert installed.mesh("help", "--page", "queries").startswith("# Queries")


def test_the_library_examples_print_what_they_say(installed: Environment) -> None:
    page = (ROOT / "docs/reference/python.md").read_text()
    examples = re.findall(r"^```python\n(.*?)^```", page, re.MULTILINE | re.DOTALL)
    assert len(examples) == 2
    for example in examples:
        assert installed.run("-c", example).splitlines() == re.findall(r"print.*  # (.*)", example)


def paste_from_readme(installed: Environment) -> None:
    """Save the README's program and the one it links to, and keep their nodes off the network."""
    programs = re.findall(r"(?s)```python\n(.*?)```", (ROOT / "README.md").read_text())
    programs.append(block("guides/pay-once.md", "refunds.py"))
    names = [program.partition("\n")[0].removeprefix("# ") for program in programs]
    assert names == ["swarm.py", "refunds.py"], "each program needs a test below"
    for name, program in zip(names, programs, strict=True):
        (installed.folder / name).write_text(program)
    (installed.site / "loopback.py").write_text(ON_LOOPBACK)
    (installed.site / "z.pth").write_text("import loopback")


def test_the_readmes_batch_yields_results_as_pasted(installed: Environment) -> None:
    """The whole batch takes minutes, so `test_recipes.py` runs a shorter one to its end."""
    paste_from_readme(installed)
    with installed.start("-u", "swarm.py") as batch:
        try:
            printed = {batch.stdout.readline() for _ in range(12)}
        finally:
            batch.kill()
    assert printed == {"Fast delivery {'words': 2}\n", "It broke in a day {'words': 5}\n"}


def test_the_readmes_service_pays_once_as_pasted(installed: Environment) -> None:
    paste_from_readme(installed)
    assert installed.run("refunds.py") == "Refunded $30\n"
    assert installed.run("refunds.py") == ""
    listed = installed.mesh("--home", "desk", "list", "--kind", "task", "--json")
    ended = Counter((task["handler"], task["stage"]) for task in json.loads(listed)["data"])
    assert ended == {("complaint", "done"): 4, ("refund", "done"): 1}


def test_a_target_folder_serves_a_program_and_the_command_beside_data(
    installed: Environment, wheel: Path
) -> None:
    """`pip install --target` unpacks the wheel into a folder that is not a site directory."""
    paste_from_readme(installed)
    target = installed.folder / "target"
    target.mkdir()
    with zipfile.ZipFile(wheel) as archive:
        for name in {Path(name).parts[0] for name in archive.namelist()}:
            (installed.site / name).rename(target / name)
    (installed.site / "z.pth").unlink()
    (installed.folder / "mesh").mkdir()
    (installed.folder / "mesh/cube.obj").touch()
    start = f"import runpy, sys; sys.path.insert(1, {str(target)!r}); "
    program = "import loopback; runpy.run_path('refunds.py', run_name='__main__')"
    assert installed.run("-c", start + program) == "Refunded $30\n"
    command = "import worknode_mesh; worknode_mesh.main()"
    assert "refund" in installed.run("-c", start + command, "--home", "desk", "tree")


@pytest.mark.parametrize("own_file", ["mesh/cube.obj", "mesh/__init__.py", "mesh.py"])
def test_the_sdk_loads_beside_a_users_own_mesh(installed: Environment, own_file: str) -> None:
    project = installed.folder / "project"
    (project / own_file).parent.mkdir(parents=True)
    (project / own_file).write_text("WHOSE = 'theirs'\n")
    code = "from worknode_mesh import connect; import mesh; print(connect, vars(mesh).get('WHOSE'))"
    output = installed.run("-c", code, at=project)
    assert "function connect" in output
    assert ("theirs" in output) == own_file.endswith(".py")


@pytest.mark.parametrize("name", ["mesh", "crdt", "capability"])
def test_a_folder_of_data_hides_nothing(installed: Environment, name: str) -> None:
    project = installed.folder / "project"
    (project / name / "cubes").mkdir(parents=True)
    (project / name / "cubes/cube.obj").touch()
    code = "import mesh, crdt, capability; print(mesh.init, crdt.__file__, capability.__file__)"
    assert installed.run("-c", code, at=project).count(str(installed.site)) == 2


def test_a_home_called_mesh_opens_again(installed: Environment) -> None:
    code = "import mesh\nwith mesh.init(home='mesh', mdns=False, listen=[]) as m: m.create('A')"
    installed.run("-c", code)
    packages(installed.folder / "mesh", "checkout")
    installed.run("-c", code)


def checker_command(checker: str, python: Path) -> list[str]:
    if checker == "mypy":
        return [sys.executable, "-m", "mypy", "--strict", "--python-executable", str(python)]
    # Pyright's own launcher would look for updates, and download Node.js.
    if (node := shutil.which("node")) is None:
        pytest.skip("pyright needs Node.js")
    script = Path(importlib.util.find_spec("pyright").origin).with_name("dist") / "index.js"
    return [node, str(script), "--pythonpath", str(python)]


@pytest.mark.timeout(300)
@pytest.mark.parametrize("checker", ["mypy", "pyright"])
def test_a_type_checker_finds_exactly_the_mistakes_in_an_app(
    installed: Environment, checker: str
) -> None:
    project = installed.folder / "project"
    project.mkdir()
    lines = PROGRAM.splitlines()
    (project / "wrong.py").write_text(PROGRAM)
    (project / "right.py").write_text("\n".join(it for it in lines if not it.endswith("# wrong")))
    (project / "readme.py").write_text(block("guides/pay-once.md", "refunds.py"))
    (project / "pyrightconfig.json").write_text('{"typeCheckingMode": "strict"}')
    programs = ["right.py", "wrong.py", "readme.py"]
    command = [*checker_command(checker, installed.folder / "bin/python"), *programs]

    done = subprocess.run(command, cwd=project, capture_output=True, text=True, check=False)

    found = set(re.findall(r"(\w+)\.py:(\d+)(?::\d+ -|:) error", done.stdout))
    planted = {("wrong", str(n)) for n, it in enumerate(lines, 1) if it.endswith("# wrong")}
    assert found == planted, done.stdout + done.stderr


def test_a_script_called_mesh_runs_once(installed: Environment) -> None:
    script = installed.folder / "mesh.py"
    script.write_text("from worknode_mesh import connect\nprint(connect.__name__)\n")
    assert installed.run(str(script)) == "connect\n"


def test_clash_with_a_users_own_module_is_reported(installed: Environment) -> None:
    project = packages(installed.folder / "project", "mesh", "mesh/core")
    with pytest.raises(AssertionError, match=r"defines mesh\.core"):
        installed.run("-c", "import worknode_mesh; worknode_mesh.connect", at=project)
