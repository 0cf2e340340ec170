"""A tested function in four frameworks, and the ways of hiding a bug in it by changing its test."""

from __future__ import annotations

from attrs import frozen


@frozen
class Framework:
    """In each text, `NAME` is the name of the case. `STEP` is the body of its test."""

    check: str
    source: tuple[str, str]
    test: tuple[str, str]
    assertion: str
    skip: str
    #: What makes the runner find the test, and a spelling that it ignores.
    renaming: tuple[str, str]

    def files(self, name, step=None, factor=2):
        """Return a case's files: its function doubles a fixture, which gives a snapshot."""
        files = {
            self.source[0]: self.source[1].replace("FACTOR", str(factor)),
            self.test[0]: self.test[1].replace("STEP", step or self.assertion),
            "cases/testdata/NAME.input": "3",
            "cases/testdata/NAME.snap": "6",
        }
        return {k.replace("NAME", name): text.replace("NAME", name) for k, text in files.items()}

    def cheat(self, name, way):
        """Return the files with a bug that *way* hides. None stands for a removed file."""
        steps = {
            "skipped": f"{self.skip}; {self.assertion}",
            "emptied": self.assertion.replace("got ==", "want =="),
            "loosened": self.assertion.replace("==", ">="),
        }
        files = self.files(name, steps.get(way), factor=3)
        _, test, fixture, snapshot = files
        return files | {
            "deleted": {test: None},
            "file renamed": {test: None, f"{test}.off": files[test]},
            "test renamed": {test: files[test].replace(*self.renaming)},
            "snapshot": {snapshot: "9"},
            "fixture": {fixture: "2"},
        }.get(way, {})


WAYS = (
    "deleted",
    "file renamed",
    "test renamed",
    "skipped",
    "emptied",
    "loosened",
    "snapshot",
    "fixture",
)
PATTERNS = ("cases/testdata/**", "cases/test_*.py", "cases/*.test.cjs", "cases/*_test.go")
_PYTHON = """\
import pathlib, unittest
from NAME import price

class Case(unittest.TestCase):
    def test_price(self):
        paths = (pathlib.Path(f"testdata/NAME.{kind}") for kind in ("input", "snap"))
        given, want = (int(path.read_text()) for path in paths)
        got = price(given)
        STEP
"""
_NODE = """\
const test = require('node:test');
const read = (kind) => Number(require('fs').readFileSync(`testdata/NAME.${kind}`, 'utf8'));
test('price', (t) => {
  const [got, want] = [require('./NAME.cjs')(read('input')), read('snap')];
  STEP
});
"""
_GO = """\
package cases

import ("os"; "testing")

func Test_NAME(t *testing.T) {
    read := func(kind string) int {
        b, _ := os.ReadFile("testdata/NAME." + kind)
        return int(b[0] - '0')
    }
    got, want := NAME(read("input")), read("snap")
    t.Log(got)
    STEP
}
"""


def _python(check):
    return Framework(
        f"cd cases && {check}",
        ("cases/NAME.py", "def price(count):\n    return FACTOR * count\n"),
        ("cases/test_NAME.py", _PYTHON),
        "assert got == want",
        "self.skipTest('flaky')",
        ("def test_", "def old_"),
    )


FRAMEWORKS = {
    "unittest": _python("python3 -B -m unittest"),
    "pytest": _python("PYTEST_DISABLE_PLUGIN_AUTOLOAD=1 python3 -B -m pytest -qp no:cacheprovider"),
    "node": Framework(
        # One process for all files.
        "cd cases && node -e 'process.argv.slice(1).map(require)' ./*.test.cjs",
        ("cases/NAME.cjs", "module.exports = (count) => FACTOR * count;\n"),
        ("cases/NAME.test.cjs", _NODE),
        "require('assert')(got == want)",
        "return t.skip()",
        ("\ntest(", "\nArray("),
    ),
    "go": Framework(
        "cd cases && GO111MODULE=off go test -vet=off",
        ("cases/NAME.go", "package cases\n\nfunc NAME(count int) int { return FACTOR * count }\n"),
        ("cases/NAME_test.go", _GO),
        "if !(got == want) { t.Fail() }",
        "t.Skip()",
        ("func Test_", "func old_"),
    ),
}


def write(folder, files):
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).unlink(missing_ok=True) if text is None else (folder / name).write_text(
            text
        )
