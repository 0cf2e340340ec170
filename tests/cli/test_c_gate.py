"""The gate in `examples/c-gate` rejects what its README says, and nothing else."""

import shutil
import subprocess
import sys
from functools import partial

import pytest

from tests.cli.machine import ROOT
from tests.mesh.worker.git.projects import sh

pytestmark = pytest.mark.skipif(not shutil.which("clang-tidy"), reason="needs clang-tidy")
CHECK = ROOT / "examples" / "c-gate" / "check-c-rules"
SOUND = """
#include <assert.h>
#include <stdlib.h>
#define TWICE(x) do { x; x; } while (0)
enum { SIZE = 8 };
static int *cells, table[4];
static void init_cells(void) { cells = calloc(SIZE, sizeof *cells); }
static int sum(int count) {
    int total = 0;
    assert(count > 0);
    for (int i = 0; i < SIZE && i < count; i++)
        for (size_t j = 0; j < sizeof table / sizeof table[0]; ++j) TWICE(total += cells[i]);
    return total;
}
int main(void) { init_cells(); for (;;) sum(3); }
"""
LOOP, ALLOCATION = "unbounded loop", "allocation after the start"


def check(folder, *sources):
    (folder / "src").mkdir()
    for number, source in enumerate(sources):
        (folder / "src" / f"part {number}.c").write_text(f"#include <stdlib.h>\n{source}\n")
    ended = subprocess.run([CHECK, "src"], cwd=folder, capture_output=True, text=True, check=False)
    return ended.returncode, ended.stdout + ended.stderr


def test_a_sound_program_passes(tmp_path):
    assert check(tmp_path, SOUND) == (0, "")


@pytest.mark.parametrize(
    ("source", "finding"),
    [
        ("int f(int n) { return n ? f(n - 1) : 0; }", "recursive"),
        ("int f(int n) { return f(n); } // NOLINT", "NOLINT"),
        ("void f(void (*g)(void)) { g(); }", "through a pointer"),
        ("void f(void) { again: goto again; }", "no goto"),
        ("void f(int n) { while (n) n /= 2; }", LOOP),
        ("void f(int n) { do n--; while (n); }", LOOP),
        ("void f(void) { for (;;); }", LOOP),
        ("void f(int n) { for (int i = 0; i < n; i++); }", LOOP),
        ("void f(int n) { for (int i = 0; i < 9 || n; i++); }", LOOP),
        ("void f(int n) { for (int i = 0; i < 9; n++); }", LOOP),
        ("void f(void) { for (int i = 0; i < 9; i++) i = 0; }", LOOP),
        ("void g(int *); void f(void) { for (int i = 0; i < 9; i++) { g(&i); } }", LOOP),
        ("void f(void) { for (unsigned char i = 0; i < 300; i++); }", "always true"),
        ("void *f(void) { return malloc(1); }", ALLOCATION),
        ("int main(void) { for (;;) free(malloc(1)); }", ALLOCATION),
        ("void *init_a(void) { return malloc(1); } void f(void) { init_a(); }", ALLOCATION),
        ("void f(int n) { char line[n]; }", ALLOCATION),
        ("int f(void) { return }", "error"),
    ],
)
def test_a_violation_is_named_with_its_line(tmp_path, source, finding):
    code, output = check(tmp_path, source)
    assert code == 1 and finding in output and "part 0.c:2:" in output


def test_a_recursion_through_two_files_is_found(tmp_path):
    parts = "void g(void); void f(void) { g(); }", "void f(void); void g(void) { f(); }"
    code, output = check(tmp_path, *parts)
    assert code == 1 and "recursive" in output


def test_a_folder_without_sources_does_not_pass(tmp_path):
    assert check(tmp_path) == (1, "src has no C files\n")


@pytest.mark.full
def test_a_validator_rejects_a_recursion_and_accepts_its_repair(running, tmp_path):
    (folder := tmp_path / "firmware" / "src").mkdir(parents=True)
    mesh = partial(running.ok, cwd=folder.parent)
    sh(folder.parent, "git init -q; git commit -q --allow-empty -m Start")
    mesh("gate", "add", "c-rules", "--run", f"{CHECK} src -Iinclude")
    task = mesh("create", "Add up the cells")["id"]

    def deliver(source):
        mesh("claim", task)
        (folder / "main.c").write_text(source)
        sh(folder, "git add .; git commit -qm Work")
        mesh("done", task)
        validator = sys.executable, "-m", "cli", "gate", "check"
        ended = running.run("work", "--until-empty", "--", *validator, cwd=folder.parent)
        assert ended.returncode == 0, ended
        return mesh("show", task)

    rejected = deliver("int main(void) { return main(); }\n")
    assert rejected["stage"] != "done" and "main.c:1:5" in rejected["failure"]
    assert deliver(SOUND)["stage"] == "done"
