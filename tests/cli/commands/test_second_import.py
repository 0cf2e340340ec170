"""An export of another mesh can be imported again, whatever its ids look like."""

import json

import pytest

from cli.app import App
from cli.group import run
from mesh.core.errors import MeshError
from tests.mesh.node.nodes import founded


# Only an id with a digit can name the item that was imported from it.
@pytest.mark.parametrize("source_id", ["a" * 26, "2" + "a" * 25])
def test_only_an_export_of_the_same_mesh_is_refused(source_id, tmp_path, capsys):
    home = founded(tmp_path / "a")
    file = tmp_path / "plan.jsonl"

    def command(*words):
        assert run(App(), ["--home", str(home), *words]) == 0
        return capsys.readouterr().out

    def titles():
        listed = json.loads(command("--json", "list", "--kind", "task"))["data"]
        return sorted(item["title"] for item in listed)

    task = json.loads(command("--json", "create", "Own"))["data"]["id"]
    exported = command("export", task)
    file.write_text(exported)
    with pytest.raises(MeshError, match="already in this mesh"):
        command("import", "list", str(file))
    for title in ("Foreign", "Foreign", "Edited"):
        file.write_text(exported.replace(task, source_id).replace("Own", title))
        command("import", "list", str(file))
        assert titles() == [title, "Own"]
    # After the first copy, the source's id is ambiguous.
    for place in ("First copy", "Second copy"):
        command("create", place, "--kind", "project")
        command("import", "list", str(file), "--under", f"/{place}")
    assert titles() == ["Edited", "Edited", "Edited", "Own"]
