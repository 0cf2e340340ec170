"""
Whole scripts give the same results as on the last release.

Each file in `scripts/` runs in a set-up clone, once for each version. Compared are the stored
items, the runs of agents, the target's commits and files, and the exit code of every command.
"""

import json
import os
import re
import subprocess
import tomllib
from collections import Counter

import pytest

from mesh.core.version import VERSION
from tests.cli.machine import ROOT
from tests.mesh.worker.defaults.shop import PUSH, WAIT_S_MAX, Shop, proposing
from tests.mesh.worker.git.projects import sh
from tests.mesh.worker.sandbox.site import opened_site
from tests.released.compare import differences
from tests.released.home import HERE
from tests.released.release import LATEST, ReleasedMachine, release_environment

pytestmark = [pytest.mark.full, pytest.mark.netns, pytest.mark.timeout(900)]

SCRIPTS = HERE / "scripts"
PRELUDE = """
mesh() { command mesh "$@"; local code=$?; echo "$1 $code" >> "$BOX/exits"; return $code; }
field() { python -c "import json, sys; print(json.load(sys.stdin)['data']['$1'])"; }
await() { until eval "$1"; do [ $SECONDS -lt 200 ] || exit 1; sleep 0.2; done; }
"""
AGENT = f"""
plan() {{ {proposing("part")}; }}
work() {{
  case $TITLE in
    slow) touch $BOX/began; until [ -e $BOX/go ]; do sleep 0.1; done;;
    curious) once asked && {{ echo 'QUESTION: Which colour?'; return; }};;
  esac
  echo "$TITLE" >> "$TITLE"; echo 'DONE: written'
}}
"""
#: Ids, commits, times and process ids, which differ from run to run.
_VARYING = re.compile(
    r"\b[0-9a-f]{12,}(-[0-9a-f]{8})?\b|\b[a-z2-7]{26,}\b"
    r"|\d{4}-\d\d-\d\dT[\d:.]+Z|(-\d)? \d+(?= at )"
)


def stored_items(shop):
    """Return the place, stage, result and each field of every task, project and trigger."""
    found = {}
    for kind in ("project", "task", "trigger"):
        items = shop.ok("list", "--kind", kind)
        for title, count in Counter(item["title"] for item in items).items():
            found[f"{title}: count"] = count
        for item in items:
            shown = shop.ok("show", item["id"])
            values = {name: shown.get(name) for name in ("path", "status", "stage")}
            values |= shown["fields"] | {"result": (shown.get("result") or {}).get("text")}
            text = _VARYING.sub("…", re.sub(rf"{item['short']}\w*", "…", json.dumps(values)))
            found |= {f"{item['title']}: {name}": it for name, it in json.loads(text).items()}
    return found


def outcome(folder, script, version):
    """Run *script* in a new set-up clone, and return what it has left, by name."""
    folder.mkdir()
    variables = {"PYTHONPATH": str(ROOT)} if version == VERSION else release_environment(version)
    with opened_site(folder) as site:
        if version != VERSION:
            site.machine = ReleasedMachine(site.machine.home, version)
        shop = Shop.at(site)
        site.sh("git config mesh.allowEnv PYTHONPATH")
        shop.set_up(agent=AGENT, file="")
        site.sh(PUSH)
        variables |= {"MESH_HOME": str(shop.machine.home), "BOX": str(shop.box)}
        is_right_version = f"command mesh --version | grep -F {version} || exit\n"
        subprocess.run(
            ["bash", "-c", f"{PRELUDE}{is_right_version}{script.read_text()}\nexit 0"],
            cwd=shop.clone,
            env=os.environ | variables,
            stdin=subprocess.DEVNULL,
            timeout=WAIT_S_MAX,
            check=True,
        )
        return stored_items(shop) | {
            "exit codes": (shop.box / "exits").read_text().splitlines(),
            "runs": sorted(shop.runs()),
            "commits": sorted(shop.landed()),
            "files": sh(site.origin, "git grep '' main").splitlines(),
        }


@pytest.mark.parametrize("name", sorted(path.stem for path in SCRIPTS.glob("*.sh")))
def test_script_differs_from_the_release_only_as_intended(tmp_path, monkeypatch, name):
    monkeypatch.setattr("tests.cli.machine.RUN_S_MAX", WAIT_S_MAX)
    script = SCRIPTS / f"{name}.sh"
    intended = tomllib.loads((SCRIPTS / "intended.toml").read_text()).get(name, [])
    now, before = (outcome(tmp_path / version, script, version) for version in (VERSION, LATEST))
    # An item may gain fields, but no item may be added.
    keys = {*before, *(key for key in now if key.endswith(": count"))}
    changed = {key for key in keys if differences(before.get(key), now.get(key))}
    listed = {key for difference in intended for key in difference["differs"]}
    problems = [
        f"{key}: {before.get(key)!r} is now {now.get(key)!r}" for key in sorted(changed ^ listed)
    ]
    assert not problems, "\n".join(problems)
