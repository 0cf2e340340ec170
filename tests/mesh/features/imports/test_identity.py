"""Rows without an id keep their identity when a list is edited and imported again."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.cli.machine import Machine
from tests.mesh.features.imports.importing import exported, import_text, offline_member
from tests.released.release import FIRST, ReleasedMachine

LOGIN = "# Login\n- [ ] Write tests\n"
PAYMENT = "# Payment\n- [ ] Write tests\n"
NESTED = "## Tests\n- [ ] Run\n"


@pytest.mark.parametrize(
    ("name", "before", "after", "expected"),
    [
        ("a.md", LOGIN, PAYMENT + LOGIN, "Login/Write tests"),
        ("a.md", PAYMENT + LOGIN, LOGIN, "Login/Write tests"),
        ("a.md", PAYMENT + LOGIN, LOGIN + PAYMENT, "Login/Write tests"),
        ("a.md", LOGIN, "- [ ] Write tests\n" + LOGIN, "Login/Write tests"),
        ("a.md", LOGIN, "# Sign in\n- [ ] Write tests\n", "Sign in/Write tests"),
        ("a.md", f"# A\n{NESTED}", f"# B\n{NESTED}# A\n{NESTED}", "A/Tests/Run"),
        ("a.md", "- [ ] Sell it\n", "- [ ] ~~Sell it~~\n", "Sell it"),
        ("a.md", "- [ ] sell it\n", "- [ ] Sell it\n", "Sell it"),
        ("a.md", "- [ ] T001 Model\n", "- [ ] T001 Data model\n", "T001 Data model"),
        ("a.md", "- [ ] T001 Model\n", "- [ ] T001 Lint\n- [ ] T002 Model\n", "T002 Model"),
        ("a.csv", "title,notes\nCall,x\n", "title,notes\nCall,y\nCall,x\n", "Call x"),
        ("a.csv", "task,notes,done\nCall,x,\n", "task,notes,done\nCall,y,\nCall,x,x\n", "Call x"),
        ("a.csv", "title\nA\nA\n", "title\nA (2)\nA\nA\n", "A"),
    ],
)
async def test_the_last_task_stays_the_same_worknode(
    tmp_path: Path, name: str, before: str, after: str, expected: str
) -> None:
    async with offline_member(tmp_path / "a") as member:
        root = (await import_text(member, before, name))["root"]
        task = (await exported(member, root))[-1]["id"]
        report = await import_text(member, after, name)
        again = await import_text(member, after, name)
        view = await member.do("show", node=task)
    path = view["path"].partition(" import/")[2]
    assert f"{path} {view['fields'].get('description', '')}".strip() == expected
    assert view["fields"]["source_id"] not in report["absent"] and not report["superseded"]
    assert (again["created"], again["updated"]) == (0, 0)


async def test_a_loose_match_with_finished_work_is_reported(tmp_path: Path) -> None:
    async with offline_member(tmp_path / "a") as member:
        root = (await import_text(member, LOGIN, "a.md"))["root"]
        await member.do("done", node=(await exported(member, root))[-1]["id"])
        report = await import_text(member, PAYMENT, "a.md")
    assert report["absent"] == ["login"]
    assert ["which is completed" in warning["reason"] for warning in report["warnings"]] == [True]


async def test_a_removed_row_is_reported_whatever_its_title(tmp_path: Path) -> None:
    async with offline_member(tmp_path / "a") as member:
        await import_text(member, "- a\n- re-run it\n", "a.md")
        assert (await import_text(member, "- a\n", "a.md"))["absent"] == ["re-run it"]


@pytest.mark.full
async def test_the_tree_and_the_backlog_have_the_order_of_the_file(tmp_path: Path) -> None:
    titles = [f"Step {number}" for number in range(300)]
    async with offline_member(tmp_path / "a") as member:
        text = "# Plan\n" + "".join(f"- [ ] {title}\n" for title in titles)
        root = (await import_text(member, text, "a.md"))["root"]
        assert [view["title"] for view in await exported(member, root)] == ["Plan", *titles]
        assert [view["title"] for view in await member.do("ready", limit=300)] == titles


@pytest.mark.full
@pytest.mark.integration
def test_a_list_that_the_last_release_imported_is_recognized(tmp_path: Path) -> None:
    old, new, file = (
        ReleasedMachine(tmp_path / "a", FIRST),
        Machine(tmp_path / "a"),
        tmp_path / "a.md",
    )
    file.write_text(f"{LOGIN}- [ ] ~~Drop it~~\n{PAYMENT}- [ ] T001 [P] Model\n")
    old.ok("init", "--name", "acme")
    assert old.ok("import", str(file))["created"] == 6
    report = new.ok("import", str(file))
    assert (report["created"], report["absent"]) == (0, [])
