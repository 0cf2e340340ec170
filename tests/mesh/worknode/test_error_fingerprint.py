"""Error fingerprints match the same error across machines and distinguish different errors."""

from __future__ import annotations

import time

import pytest

from mesh.worknode.syntax.error_fingerprint import (
    SAME,
    SIMILAR,
    TEXT_CHARACTERS_MAX,
    fingerprint_of,
    fingerprint_similarity,
    headline,
)

RUST = """   Compiling shop v0.1.0 (/home/ada/shop)
error[E0308]: mismatched types
  --> src/main.rs:42:18
   |
42 |     let n: u32 = "7";
error: aborting due to 1 previous error
"""
PYTHON = """Traceback (most recent call last):
  File "/srv/app/run.py", line 12, in <module>
    load()
  File "/srv/app/load.py", line 7, in load
    raise ConnectionError("x")
ConnectionError: cannot reach db-1 at 10.0.0.7:5432 (attempt 3, id 4f9a0c21be)
"""

LINKER = """make: Entering directory '/home/ada/shop'
gcc a.c -o a
/usr/bin/ld: /tmp/cciIBj4d.o: in function `main':
a.c:(.text+0xa): undefined reference to `{}'
collect2: error: ld returned 1 exit status
make: *** [Makefile:2: a] Error 1
"""
RUST_LINKER = """error: linking with `cc` failed: exit status: 1
  = note:  "cc" "-m64" "/a/target/debug/deps/libthiserror-5d.rlib" "<6 object files omitted>"
  = note: rust-lld: error: undefined symbol: {}
          >>> referenced by main.rs:1 (src/main.rs:1)
          collect2: error: ld returned 1 exit status
error: could not compile `shop` (bin "shop") due to 1 previous error
"""
JAVA = """src/{}.java:12: error: cannot find symbol
        {}();
        ^
  symbol:   method {}()
  location: class Shop
1 error
"""
HEADER = """{}: fatal error: {}: No such file or directory
    1 | #include <x.h>
compilation terminated.
"""
PYTEST = """Exit code 1
    def test_{}():
>       assert {}
E       assert {}

tests/test_shop.py:3: AssertionError
FAILED tests/test_shop.py::test_{} - assert {}
1 failed in 0.14s
"""


@pytest.mark.parametrize(
    ("first", "second"),
    [
        (RUST, "error[E0308]: mismatched types\n --> C:\\work\\x.rs:1:1"),
        (RUST, "\x1b[1m\x1b[31merror[E0308]\x1b[0m: mismatched types\n  --> lib/y.rs:9:1"),
        (PYTHON, "ConnectionError: cannot reach db-1 at 192.168.1.9:5433 (attempt 1, id 77aa0b1)"),
        (
            "main.c:12:5: error: 'size' undeclared (first use in this function)",
            "/src/old/util.c:340:17: error: 'size' undeclared (first use in this function)",
        ),
        (
            "Segmentation fault: invalid read at 0x7ffd1234 in /usr/lib/libfoo.so.1",
            "Segmentation fault: invalid read at 0x5581aaaa in /opt/lib/libfoo.so.2",
        ),
        (LINKER.format("cos"), "/srv/b/b.o: b.c:(.text+0x7f): undefined reference to `cos'"),
        (JAVA.format("A", "pay", "pay"), JAVA.format("b/C", "pay", "pay").replace("12", "340")),
        (HEADER.format("a.c:1:10", "curl/curl.h"), HEADER.format("/b/c.c:99:2", "curl/curl.h")),
        (
            "Error: ENOENT: no such file or directory, open '/home/ada/shop/config.json'",
            "Error: ENOENT: no such file or directory, open 'C:\\Users\\bob\\config.json'",
        ),
    ],
)
def test_paths_numbers_and_addresses_do_not_matter(first: str, second: str) -> None:
    assert fingerprint_similarity(fingerprint_of(first), fingerprint_of(second)) >= SAME


@pytest.mark.parametrize(
    ("first", "second"),
    [
        (RUST, "error[E0502]: cannot borrow `x` as mutable"),
        (PYTHON, "ValueError: invalid literal for int() with base 10: 'x'"),
        ("npm ERR! missing script: build", "error: failed to push some refs"),
        ("", "error: x"),
    ],
)
def test_different_errors_do_not_match(first: str, second: str) -> None:
    assert fingerprint_similarity(fingerprint_of(first), fingerprint_of(second)) < SIMILAR


@pytest.mark.parametrize(
    ("text", "one", "other"),
    [
        ("ModuleNotFoundError: No module named '{}'", "numpy", "requests"),
        ("FileNotFoundError: [Errno 2] No such file or directory: '/srv/{}'", "a.csv", "key.pem"),
        (LINKER, "cos", "pthread_create"),
        (RUST_LINKER, "cos", "sqlite3_open"),
        (JAVA.replace("{}.java", "A.java"), "pay", "refund"),
        (HEADER.replace("{}:", "a.c:1:10:", 1), "openssl/ssl.h", "curl/curl.h"),
        (PYTEST, "total() == 7", "len(names) == 3"),
    ],
)
def test_same_error_with_a_different_subject_is_distinct(text: str, one: str, other: str) -> None:
    first, second = (fingerprint_of(text.replace("{}", name)) for name in (one, other))
    assert fingerprint_similarity(first, second) < SAME


def test_significant_line_is_extracted() -> None:
    assert headline(RUST) == "error[E0308]: mismatched types"
    assert headline(PYTHON).startswith("ConnectionError: cannot reach")
    assert headline("\n  only this\n") == "only this"
    assert headline("Exit code 1\nonly this\n") == "only this"
    assert headline("Found 1 error.") == "Found 1 error."
    assert headline("CMake Error at a/CMakeLists.txt:3 (foo):\n\n  Unknown command.").endswith(
        "(foo): Unknown command."
    )
    assert headline("") == ""


def test_cost_is_linear_in_message_length() -> None:
    for text in ("a" * 10**7, "a." * 10**6, "/" * 10**6, "'" * 10**6, "error: " + "f0" * 10**6):
        began = time.process_time()
        assert len(fingerprint_of(text)) <= 64
        assert time.process_time() - began < 2, f"{len(text)} of {TEXT_CHARACTERS_MAX}"
