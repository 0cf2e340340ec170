"""Reading and writing the project file."""

import tomllib
from random import Random

import pytest

from mesh.worker.project.file import (
    FILE_BYTES_MAX,
    InvalidFile,
    migrated,
    parse,
    parse_leniently,
    render,
)
from mesh.worker.project.setting import Change, Kind
from mesh.worker.project.table import SETTINGS

TEXT = """\
target = "main"
setup = "npm ci"
check = "npm test"
stack = true
protect = ["ci/**"]
pull-request = true

[sandbox]
hosts = ["@npm"]

[models.claude]
plan = "opus"
implement = ["sonnet", "opus"]
"""
VALUES = {
    "target": "main",
    "setup": "npm ci",
    "check": "npm test",
    "stack": True,
    "protect": ("ci/**",),
    "pull-request": True,
    "sandbox": True,
    "sandbox.hosts": ("@npm",),
    "models.claude.plan": ("opus",),
    "models.claude.implement": ("sonnet", "opus"),
}


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize("newline", ["\n", "\r\n", "\r"])
def test_a_file_reads_alike_however_an_editor_has_saved_it(encoding, newline):
    assert parse(TEXT.replace("\n", newline).encode(encoding)) == VALUES


@pytest.mark.parametrize(
    ("text", "line", "nearest"),
    [
        ('# chek\n\nchek = "x"', 3, "check"),
        ('setup = """\npull_request = 1\n"""\npull_request = true', 4, "pull-request"),
        ("checkTimeout = 5", 1, "check-timeout"),
        ('land = "main"', 1, "target"),
        ('[sandbox]\nallowHost = [\n  "a",\n]', 2, "hosts"),
        ('[sandbox]\nhosts = []\ncheck = "x"', 3, "above the first section"),
        ('hosts = ["a"]', 1, "[sandbox]"),
        ('\n[models.claud]\nplan = "a"', 2, "claude"),
        ('models = "opus"', 1, "[models]"),
        ('stack = "yes"', 1, "stack = true"),
        ('check-timeout = "60"', 1, "check-timeout = 60"),
        ("check-timeout = 0", 1, "at least 1"),
        ("check-timeout = true", 1, "whole number"),
        ('check = ["a", "b"]', 1, "&&"),
        ('[sandbox]\nhosts = ["@nmp"]', 2, "@npm"),
        ('[sandbox]\nhosts = ["https://a.example"]', 2, "without a scheme"),
        ('[sandbox]\nenv = ["GH_TOKEN"]', 2, "another name"),
        ('target = "--upload-pack=x"', 1, "main"),
        ('copy = ["../.ssh/id"]', 1, "relative"),
        ('protect = ["/ci"]', 1, "relative"),
        ('tests = ["../tests"]', 1, "relative"),
        ('env = ["A=1"]', 1, "under [env]"),
        ('[env]\nA = "1"\ncheck = "true"', 3, "above the first section"),
        ('[env]\n"A B" = "1"', 2, "NAME"),
        ('[env]\nA = ["1"]', 2, "NAME"),
        ('[env]\nA = 1\nANTHROPIC_BASE_URL = "x"', 3, "one command"),
        ('[env]\nhttps_proxy = "x"', 2, "one command"),
        ('[env]\nMESH_HOME = "x"', 2, "one command"),
        ('stall = "soon"', 1, "30m"),
        ('check = "a\\u001b[2Kb"', 1, "U+001B"),
        ('setup = "npm\xa0ci"', 1, "U+00A0"),
        ("stack\xa0= true", 1, "U+00A0"),
        ("sandbox = false", 1, "git config mesh.sandbox false"),
        ('check = "a"\ncheck = "b"', 2, "once"),
        ("stack = true\ncheck = make test", 2, '"make test"'),
        (b'stack = true\ncheck = "caf\xe9"', 2, "UTF-8"),
    ],
)
def test_a_mistake_gets_its_line_and_the_nearest_valid_form(text, line, nearest):
    with pytest.raises(InvalidFile, match=f", line {line}:") as caught:
        parse(text)
    assert nearest in f"{caught.value.message} {caught.value.hint}"


@pytest.mark.parametrize("name", [n for n, s in SETTINGS.items() if s.change is Change.NEVER])
def test_what_a_machine_decides_never_comes_from_the_file(name):
    with pytest.raises(InvalidFile) as caught:
        parse_leniently(f'{name} = "claude"')
    assert SETTINGS[name].git_key in caught.value.hint


def test_a_key_of_a_later_version_can_be_passed_over():
    found = parse_leniently(f"novelty = 1\n{TEXT}[later]\nx = 2\n")
    assert (found.values, len(found.unknown)) == (VALUES, 2)


@pytest.mark.parametrize("text", ["#" * (FILE_BYTES_MAX + 1), "a=" + "[" * 9000, "a=" + "9" * 9000])
def test_excess_is_refused(text):
    with pytest.raises(InvalidFile):
        parse(text)


def drawn(random):
    def text(setting):
        if setting.validate is None:
            return "x" + "".join(random.choices("ab \"'\\\n\t#=[]é😀$", k=random.randrange(9)))
        return "5m" if setting.name == "stall" else random.choice(["a", "main", "b_2"])

    values = {}
    for name, setting in SETTINGS.items():
        if setting.change is Change.NEVER or random.random() < 0.7:
            continue
        if name == "env":
            count = random.randint(1, 3)
            values[name] = tuple(f"A{n}={text(SETTINGS['start'])}" for n in range(count))
        elif setting.is_list:
            values[name] = tuple(text(setting) for _ in range(random.randrange(3)))
        elif setting.kind is Kind.FLAG:
            values[name] = name == "sandbox" or random.random() < 0.5
        else:
            values[name] = text(setting) if setting.kind is Kind.TEXT else random.randint(1, 999)
    return values | ({"sandbox": True} if any(n.startswith("sandbox") for n in values) else {})


@pytest.mark.parametrize("seed", range(3))
def test_rendered_values_read_back_and_damage_raises_only_invalid_file(seed):
    random = Random(seed)
    for _ in range(60):
        values = drawn(random)
        data = bytearray(render(values).encode())
        assert parse(bytes(data)) == values
        for _ in range(random.randint(1, 3)):
            at = random.randrange(len(data) + 1)
            data[at : at + random.randrange(4)] = random.choice(
                [b"", b"\n", b"[", b'"', b".", b"=", b"{}", b"\xff", b"nan", b"2026-01-01"]
            )
        try:
            damaged = parse(bytes(data))
        except InvalidFile as error:
            damaged = error
        if isinstance(damaged, InvalidFile):
            assert ", line " in damaged.message and damaged.hint
        else:
            assert parse(render(damaged)) == damaged


def test_a_proposal_has_its_variables_in_a_section():
    values = {"check": "make test", "env": ("CI=true",), "sandbox": True}
    assert render(values) == 'check = "make test"\n\n[sandbox]\n\n[env]\nCI = "true"\n'


@pytest.mark.parametrize(
    ("added", "variables"),
    [
        ("", ("CI=true",)),
        ("env.A = 1", ("A=1", "CI=true")),
        ("[env]\nA = 1", ("A=1", "CI=true")),
        ('[env]\nCI = ""', ("CI=",)),
    ],
)
def test_the_old_line_for_ci_is_migrated(added, variables):
    old = f'# Ours\nenv.CI = "true"\ncheck = "make"\n{added}\n[sandbox]\n'
    assert parse(old) == {"check": "make", "sandbox": True, "env": variables}
    assert migrated(old).startswith("# Ours") and "CI" in tomllib.loads(migrated(old))["env"]
    with pytest.raises(InvalidFile, match="line 3"):
        parse(old.replace('"make"', "1"))
