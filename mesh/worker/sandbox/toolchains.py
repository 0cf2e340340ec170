"""
What each toolchain and version manager needs in a sandbox, as one table.

A toolchain's folder also holds its user's tokens, so a row names the parts that are shown. Lists
are words with spaces between them, and parts are glob patterns.
"""

from __future__ import annotations

import os
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from attrs import field, frozen

_XDG: Final = {"~/.local/share/": "XDG_DATA_HOME", "~/.config/": "XDG_CONFIG_HOME"}


@frozen
class Place:
    """
    A file or folder of a toolchain.

    Attributes:
        variable: The variable with which users move it.
        parts: What is shown of it; everything if empty.
        is_set: Whether the variable names it inside too, so that it is found from another home.
    """

    default: str
    variable: str = ""
    parts: str = ""
    is_set: bool = True

    def path(self) -> Path:
        """Return where it is on this machine. It may not exist."""
        if (moved := os.environ.get(self.variable, "")).startswith("/"):
            return Path(moved)
        for start, name in _XDG.items():
            if self.default.startswith(start) and (base := os.environ.get(name, ""))[:1] == "/":
                return Path(base, self.default.removeprefix(start))
        return Path.home() / self.default.removeprefix("~/")


@frozen
class Toolchain:
    """
    One row of the table.

    Attributes:
        places: Where it is installed. These are shown, read-only.
        marker: A pattern that identifies an installation, wherever a `bin` on PATH leads to one.
        parts: What is shown of such an installation; everything if empty.
        private: What stays hidden inside its places and installations.
        variables: Patterns for the variables that are passed on. None of them holds a token.
        settings: Variables that are set. `{cache}` is the folder that lasts between commands.
        copied: Its files in the home, by name in the private home, with the keys that are kept of
            a TOML file.
        version_files: Files that choose a version for all folders below them.
        programs: Commands that print the version that it has chosen.
        host_set: The value of `mesh.allowHost` that allows its registry and passes that on.
        sign: A file without which, in the checkout or one of its folders, *settings* do not apply.
    """

    name: str
    places: tuple[Place, ...] = ()
    marker: str = ""
    parts: str = ""
    private: str = ""
    variables: str = ""
    settings: Mapping[str, str] = field(factory=dict)
    copied: Mapping[str, tuple[Place, str]] = field(factory=dict)
    version_files: str = ""
    programs: tuple[str, ...] = ()
    host_set: str = ""
    sign: str = ""


#: The usual parts of a folder into which a program was installed.
PREFIX: Final = "bin sbin lib lib64 libexec include share"

TOOLCHAINS: Final = (
    Toolchain("venv", marker="pyvenv.cfg", parts="pyvenv.cfg bin lib* include share"),
    Toolchain(
        "pip",
        (Place("~/.local", "PYTHONUSERBASE", "lib/python3*"),),
        marker="lib/python3*/os.py",
        parts=f"{PREFIX} ssl",
        programs=("python3 --version",),
        host_set="@pypi",
    ),
    Toolchain(
        "uv",
        (Place("~/.local/share/uv/python", "UV_PYTHON_INSTALL_DIR"),),
        variables="UV_PYTHON UV_PYTHON_PREFERENCE UV_MANAGED_PYTHON UV_NATIVE_TLS UV_SYSTEM_CERTS",
        # The cache is another mount than the worktree, so hard links fail with a warning.
        settings={"UV_LINK_MODE": "copy", "UV_PYTHON_INSTALL_DIR": "{cache}/uv-python"},
        copied={".config/uv/.python-version": (Place("~/.config/uv/.python-version"), "")},
        host_set="@pypi",
    ),
    Toolchain(
        "pyenv",
        (Place("~/.pyenv", "PYENV_ROOT", "bin libexec plugins pyenv.d shims version versions"),),
        # Also its relatives, such as nodenv and goenv.
        marker="versions/*/bin",
        parts="bin libexec plugins *env.d shims version versions",
        # It makes every `pip install` fail when the shims cannot be written.
        private="pyenv.d/exec/pip-rehash",
        variables="PYENV_VERSION",
        version_files=".python-version",
    ),
    Toolchain(
        "Poetry",
        (Place("~/.local/share/pypoetry", "POETRY_HOME", "venv python", is_set=False),),
        variables="POETRY_VIRTUALENVS_IN_PROJECT",
        copied={
            ".config/pypoetry/config.toml": (
                Place("~/.config/pypoetry/config.toml"),
                "virtualenvs.in-project",
            )
        },
        settings={"POETRY_CACHE_DIR": "{cache}/pypoetry"},
        host_set="@pypi",
    ),
    Toolchain(
        "conda",
        marker="conda-meta",
        # Channels with tokens, and the variables of `conda env config vars`.
        private=".condarc condarc condarc.d .mambarc pkgs conda-meta/state envs/*/conda-meta/state "
        "envs/*/.condarc",
        variables="CONDA_PREFIX CONDA_DEFAULT_ENV",
        settings={"CONDA_PKGS_DIRS": "{cache}/conda"},
        host_set="@conda",
    ),
    Toolchain(
        "Node.js",
        marker="include/node/node.h",
        parts=PREFIX,
        settings={"COREPACK_HOME": "{cache}/corepack"},
        programs=("node --version",),
    ),
    Toolchain(
        "nvm",
        (Place("~/.nvm", "NVM_DIR", "nvm.sh nvm-exec alias versions/node/*/[bils]*"),),
        version_files=".nvmrc .node-version",
    ),
    Toolchain("Volta", (Place("~/.volta", "VOLTA_HOME", "bin tools layout.v*"),)),
    Toolchain(
        "mise",
        (Place("~/.local/share/mise", "MISE_DATA_DIR", "installs plugins shims migrations"),),
        variables="MISE_*_VERSION MISE_ENV",
        # Its record of trusted files is hidden, and whatever such a file runs is confined.
        settings={"MISE_TRUSTED_CONFIG_PATHS": "/"},
        copied={
            ".config/mise/config.toml": (
                Place("~/.config/mise/config.toml", "MISE_GLOBAL_CONFIG_FILE"),
                "tools alias tool_alias settings.idiomatic_version_file_enable_tools",
            )
        },
    ),
    Toolchain(
        "asdf",
        (Place("~/.asdf", "ASDF_DATA_DIR", "bin lib shims installs plugins defaults version.txt"),),
        variables="ASDF_*_VERSION",
        copied={name: (Place(f"~/{name}"), "") for name in (".tool-versions", ".asdfrc")},
        version_files=".tool-versions",
    ),
    Toolchain(
        "rbenv",
        (Place("~/.rbenv", "RBENV_ROOT", "bin libexec plugins rbenv.d shims version versions"),),
        variables="RBENV_VERSION",
        version_files=".ruby-version",
        programs=("ruby --version",),
    ),
    Toolchain(
        "Homebrew",
        marker="Cellar",
        parts=f"{PREFIX} opt Cellar Caskroom Homebrew Library etc/openssl* etc/ca-certificates",
        variables="HOMEBREW_PREFIX HOMEBREW_CELLAR HOMEBREW_REPOSITORY",
    ),
    Toolchain("npm", settings={"npm_config_cache": "{cache}/npm"}, host_set="@npm"),
    Toolchain(
        "pnpm",
        (Place("~/.local/share/pnpm", "PNPM_HOME", "bin global .tools nodejs", is_set=False),),
        # It would otherwise put a store into the worktree, to be on the same mount.
        settings={"pnpm_config_store_dir": "{cache}/pnpm-store"},
        host_set="@npm",
    ),
    # npm warns of this variable, so only projects of pnpm get it.
    Toolchain(
        "pnpm 10", settings={"npm_config_store_dir": "{cache}/pnpm-store"}, sign="pnpm-lock.yaml"
    ),
    Toolchain(
        "Yarn",
        (Place("~/.yarn", parts="bin lib package.json"),),
        settings={"YARN_GLOBAL_FOLDER": "{cache}/yarn-global"},
        host_set="@yarn",
    ),
    Toolchain(
        "rustup",
        (Place("~/.rustup", "RUSTUP_HOME", "settings.toml toolchains update-hashes"),),
        variables="RUSTUP_TOOLCHAIN",
        version_files="rust-toolchain rust-toolchain.toml",
        programs=("rustc --version",),
    ),
    Toolchain(
        "Cargo",
        (Place("~/.cargo", "CARGO_HOME", "bin", is_set=False),),
        settings={"CARGO_HOME": "{cache}/cargo"},
        host_set="@cargo",
    ),
    Toolchain(
        "Go",
        marker="src/runtime/runtime.go",
        variables="GOROOT GOTOOLCHAIN CGO_ENABLED",
        settings={
            "GOPATH": "{cache}/go",
            "GOMODCACHE": "{cache}/go-modules",
            "GOCACHE": "{cache}/go-build",
        },
        programs=("go version",),
        host_set="@go",
    ),
    Toolchain(
        "Java",
        marker="lib/jvm.cfg",
        parts=f"{PREFIX} conf jmods release",
        variables="JAVA_HOME",
        version_files=".java-version",
        programs=("java -version",),
    ),
    Toolchain(
        "Maven",
        marker="bin/m2.conf",
        parts="bin boot lib conf/logging conf/toolchains.xml",
        settings={
            "MAVEN_OPTS": "-Dmaven.repo.local={cache}/maven",
            "MAVEN_USER_HOME": "{cache}/maven-wrapper",
        },
        host_set="@maven",
    ),
    Toolchain(
        "Gradle",
        marker="lib/gradle-launcher-*.jar",
        parts="bin lib",
        settings={"GRADLE_USER_HOME": "{cache}/gradle"},
        host_set="@maven",
    ),
)

#: Variables that name a file or folder with certificates, which is then readable too.
CERTIFICATES: Final = (
    *("SSL_CERT_FILE", "SSL_CERT_DIR", "NODE_EXTRA_CA_CERTS", "REQUESTS_CA_BUNDLE", "PIP_CERT"),
    *("CURL_CA_BUNDLE", "GIT_SSL_CAINFO", "GIT_SSL_CAPATH", "CODEX_CA_CERTIFICATE"),
    *("AWS_CA_BUNDLE", "CARGO_HTTP_CAINFO", "CONDA_SSL_VERIFY", "NIX_SSL_CERT_FILE"),
    *("npm_config_cafile", "NPM_CONFIG_CAFILE", "GRPC_DEFAULT_SSL_ROOTS_FILE_PATH"),
)
#: The patterns of all rows' variables.
VARIABLES: Final = tuple(name for row in TOOLCHAINS for name in row.variables.split())
