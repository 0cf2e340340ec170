"""
The host sets of `mesh.allowHost`, such as `@npm`.

A set is the registry that the user's own package manager would use. Its settings are hidden in the
sandbox, so the set also passes the registry on, without the login in its URL.
"""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from pathlib import Path
from shutil import which
from typing import Any, Final
from urllib.parse import urlsplit

from attrs import field, frozen

from mesh.core.errors import Precondition
from mesh.worker.sandbox.settings_files import toml
from mesh.worker.sandbox.toolchains import Place

_ASK_S_MAX: Final = 30
_PIP: Final = """
import json
from pip._internal.commands import create_command
from pip._internal.models.index import PyPI
options = create_command("install").parse_args([])[0]
print(json.dumps([PyPI.simple_url, PyPI.file_storage_domain, options.index_url,
    options.extra_index_urls, options.trusted_hosts, options.cert]))
"""
#: A login before the host, and a token in the path as conda has it.
_LOGIN: Final = re.compile(r"(?<=://)[^/\s]*@|(?<=/)t/[^/\s]+/")
_NPM_SETTING: Final = re.compile(r'(?m)^\s*(@[\w.-]+:registry|cafile)\s*=\s*"?([^\s"]+)')
#: What a package manager's missing, broken or unexpected answer raises.
_UNANSWERED: Final = (OSError, subprocess.SubprocessError, ValueError, LookupError, SyntaxError)


@frozen
class Registry:
    """What a host set allows, and the variables and files that make its tools use that."""

    urls: tuple[str, ...]
    variables: Mapping[str, str] = field(factory=dict)
    home_files: Mapping[str, str] = field(factory=dict)
    cache_files: Mapping[str, str] = field(factory=dict)

    @property
    def hosts(self) -> tuple[str, ...]:
        return tuple(dict.fromkeys(filter(None, (urlsplit(url).netloc for url in self.urls))))


def public(url: str) -> str:
    """Return *url* without its login and its query."""
    return _LOGIN.sub("", url.strip()).partition("?")[0]


def _ask(*command: str) -> str:
    # Not in the repository, whose files an agent can write.
    return subprocess.check_output(  # noqa: S603 - fixed commands
        command, cwd="/", text=True, stderr=subprocess.DEVNULL, timeout=_ASK_S_MAX
    ).strip()


def _document(path: Path) -> dict[str, Any]:
    import tomllib  # noqa: PLC0415 - only for some sets

    return tomllib.loads(path.read_text()) if path.is_file() else {}


def _pypi() -> Registry:
    answer = ""
    for python in (sys.executable, "python3"):
        with suppress(*_UNANSWERED):
            answer = answer or _ask(python, "-c", _PIP)
    uv = _document(Place("~/.config/uv/uv.toml", "UV_CONFIG_FILE").path())
    named = [os.environ.get(name) for name in ("UV_DEFAULT_INDEX", "UV_INDEX_URL")]
    named += [*(i["url"] for i in uv.get("index", ()) if i.get("default")), uv.get("index-url")]
    own = [public(url) for url in named if url][:1]
    if own and not answer:
        return Registry((*own,), {"UV_DEFAULT_INDEX": own[0], "PIP_INDEX_URL": own[0]})
    if not answer:
        # Its help names the default index. A lock file or the trial run names the host for files.
        text = _ask("uv", "pip", "install", "--help").partition("--default-index")[2]
        return Registry((re.findall(r"https://[\w./-]+", text)[0],))
    default, files, index, extra, trusted, certificate = json.loads(answer)
    index = public(index)
    extra = list(map(public, extra))
    variables = {
        "PIP_INDEX_URL": "" if index == default else index,
        "PIP_EXTRA_INDEX_URL": " ".join(extra),
        "PIP_TRUSTED_HOST": " ".join(trusted),
        "PIP_CERT": certificate,
        "UV_DEFAULT_INDEX": "".join(own),
    }
    # uv and Poetry do not read pip's settings, and lock files name the default index.
    urls = (default, f"https://{files}", index, *extra, *own)
    return Registry(urls, {name: value for name, value in variables.items() if value})


def _npm() -> Registry:
    url = public(_ask("npm" if which("npm") else "pnpm", "config", "get", "registry"))
    file = Place("~/.npmrc", "NPM_CONFIG_USERCONFIG").path()
    own = dict(_NPM_SETTING.findall(file.read_text())) if file.is_file() else {}
    names = ("npm_config_registry", "pnpm_config_registry")
    variables = dict.fromkeys(names, url) | {"COREPACK_NPM_REGISTRY": url.rstrip("/")}
    if certificate := own.pop("cafile", None):
        names = ("npm_config_cafile", "pnpm_config_cafile")
        variables |= dict.fromkeys(names, os.path.expanduser(certificate))  # noqa: PTH111
    scopes = {key: public(value) for key, value in own.items()}
    text = "".join(f"{key}={value}\n" for key, value in scopes.items())
    return Registry((url, *scopes.values()), variables, {".npmrc": text} if text else {})


def _yarn() -> Registry:
    is_classic = _ask("yarn", "--version").startswith("1.")
    url = public(_ask("yarn", "config", "get", "registry" if is_classic else "npmRegistryServer"))
    # Later versions refuse to start with the variable of version 1.
    return Registry((url,), {"YARN_NPM_REGISTRY_SERVER": url}, {".yarnrc": f'registry "{url}"\n'})


def _conda() -> Registry:
    if which("conda"):
        listed = json.loads(_ask("conda", "info", "--json"))["channels"]
    else:
        program = "mamba" if which("mamba") else "micromamba"
        listed = json.loads(_ask(program, "info", "--json"))["channels"]
    # Each channel is listed once for each platform.
    urls = tuple(dict.fromkeys(public(url).rstrip("/").rpartition("/")[0] for url in listed))
    return Registry(urls, home_files={".condarc": json.dumps({"channels": urls})})


def _go() -> Registry:
    names = ("GOPROXY", "GOSUMDB", "GOPRIVATE", "GONOPROXY", "GONOSUMDB")
    found = json.loads(_ask("go", "env", "-json", *names))
    variables = {name: _LOGIN.sub("", found[name]) for name in names if found.get(name)}
    urls = re.split(r"[,|]", variables.get("GOPROXY", ""))
    if (sums := variables.get("GOSUMDB", "off").split()[-1]) != "off":
        urls.append(sums if "://" in sums else f"https://{sums.partition('+')[0]}")
    return Registry(tuple(urls), variables)


def _cargo() -> Registry:
    home = Place("~/.cargo", "CARGO_HOME").path()
    settings = _document(home / "config.toml") or _document(home / "config")
    indexes = {name: row.get("index") for name, row in settings.get("registries", {}).items()}
    kept: dict[str, Any] = {
        "registries": {name: {"index": public(url)} for name, url in indexes.items() if url},
        "source": {
            name: {key: public(row[key]) for key in ("registry", "replace-with") if key in row}
            for name, row in settings.get("source", {}).items()
        },
    }
    urls = [value for rows in kept.values() for row in rows.values() for value in row.values()]
    # Only an index knows its host for downloads, and Cargo keeps that of each one it has used.
    for file in home.glob("registry/index/*/config.json"):
        urls += [
            f"https://{file.parent.name.rpartition('-')[0]}",
            public(json.loads(file.read_text())["dl"]),
        ]
    text = "".join(f"{key} = {toml(rows)}\n" for key, rows in kept.items())
    urls = [url.removeprefix("sparse+") for url in urls]
    return Registry(tuple(urls), cache_files={"cargo/config.toml": text})


def _maven() -> Registry:
    from xml.etree import ElementTree as ET  # noqa: PLC0415 - only for this set
    from xml.sax.saxutils import escape  # noqa: PLC0415
    from zipfile import ZipFile  # noqa: PLC0415

    file = Path.home() / ".m2/settings.xml"
    urls = []
    text = ""
    for mirror in ET.parse(file).findall("{*}mirrors/{*}mirror") if file.is_file() else ():  # noqa: S314 - the user's own
        row = {key: public(mirror.findtext(f"{{*}}{key}", "")) for key in ("id", "mirrorOf", "url")}
        urls.append(row["url"])
        text += f"<mirror>{''.join(f'<{k}>{escape(v)}</{k}>' for k, v in row.items())}</mirror>"
    # The default repository is in the POM from which all projects inherit.
    with suppress(*_UNANSWERED):
        home = re.findall(r"Maven home: (.*)", _ask("mvn", "--batch-mode", "--version"))[0]
        for jar in Path(home).glob("lib/maven-model-builder*.jar"):
            with ZipFile(jar) as archive:
                pom = archive.read("org/apache/maven/model/pom-4.0.0.xml").decode()
            urls += re.findall(r"<url>(.*)</url>", pom)
    files = {".m2/settings.xml": f"<settings><mirrors>{text}</mirrors></settings>\n"}
    return Registry(tuple(urls), home_files=files if text else {})


#: Each set's reader, and what a user does if that finds nothing.
_READERS: Final[Mapping[str, tuple[Callable[[], Registry], str]]] = {
    "@pypi": (_pypi, "install pip or uv"),
    "@npm": (_npm, "install npm"),
    "@yarn": (_yarn, "install Yarn"),
    "@conda": (_conda, "install conda and give it a channel"),
    "@cargo": (_cargo, "run `cargo fetch` once in a project with dependencies"),
    "@go": (_go, "install Go"),
    "@maven": (_maven, "install Maven"),
}
#: Those of pip and npm, as far as they are installed.
_BOTH: Final = "@registries"
SETS: Final = (*_READERS, _BOTH)


def registries_in(words: Iterable[str]) -> tuple[Registry, ...]:
    """Return the sets among *words*. Raises Precondition if a package manager names no registry."""
    listed = {word.lower() for word in words}
    found = []
    for name, (read, remedy) in _READERS.items():
        registry = None
        if name in listed or (_BOTH in listed and name in {"@pypi", "@npm"}):
            with suppress(*_UNANSWERED, TypeError, AttributeError):
                registry = answer if (answer := read()).hosts else None
        if registry is not None:
            found.append(registry)
        elif name in listed:
            raise Precondition(
                f"mesh.allowHost has {name}, but its package manager did not name its registry",
                hint=f"{remedy}, or list the registry's hosts in mesh.allowHost instead",
            )
    return tuple(found)
