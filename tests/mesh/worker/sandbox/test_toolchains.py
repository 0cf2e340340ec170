"""
Real toolchains, installed in a home as their users do it, build and test a project confined.

Each is copied from wherever PATH has it, and skipped if it is missing. Mirrors are local servers.
"""

from __future__ import annotations

import hashlib
import json
import os
import platform
import shutil
import ssl
import sys
import zipfile
from pathlib import Path

import pytest

from mesh.worker.sandbox.versions import differences
from tests.mesh.worker.sandbox.programs import SECRET, put, run
from tests.mesh.worker.sandbox.site import ADDRESS, MARKS

pytestmark = [pytest.mark.slow, *MARKS[1:]]
REAL_HOME, REAL_PATH = Path.home(), os.environ["PATH"]
UNITTEST = "import unittest\nclass T(unittest.TestCase):\n    def test(self): import {}"


def found(name):
    if (path := shutil.which(name, path=REAL_PATH)) is None:
        pytest.skip(f"needs {name}")
    return Path(path).resolve()


class User:
    def __init__(self, site, monkeypatch):
        self.site, self.home, self.set = site, site.home, monkeypatch.setenv
        self.set("PATH", "/usr/local/bin:/usr/bin:/bin")
        self.served = site.folder / "mirror"
        self.mirror = site.serve(self.served)
        self.url = f"http://ana:{SECRET}@{self.mirror.host}"

    def install(self, source, name):
        if not source.exists():
            pytest.skip(f"needs {source}")
        (target := self.home / name).parent.mkdir(parents=True, exist_ok=True)
        self.site.sh(f"cp -al {source} {target} || {{ rm -rf {target}; cp -a {source} {target}; }}")
        return target

    def move_script(self, script, python):
        """Give an installed script another interpreter, without changing its original."""
        body = script.read_text().partition("\n")[2]
        put(script, f"#!{python}\n{body}", 0o755)

    def on_path(self, *names):
        self.set("PATH", ":".join([*(str(self.home / n) for n in names), os.environ["PATH"]]))

    def build(self, files, script, hosts=""):
        """Run *script* in a task's worktree, which it must leave without untracked files."""
        for name, text in files.items():
            put(self.site.clone / name, text)
        self.site.sh(f"git add .; git commit -qm project; git config mesh.allowHost '{hosts}'")
        shell, worktree = self.site.confine(), self.site.worktree()
        assert differences(self.site.clone) == []
        output = run(shell, script, worktree)
        assert self.site.sh("git status --porcelain", worktree) == ""
        leaks = (
            f"env | grep {SECRET}; find ~ -maxdepth 3 -size -9k -type f | xargs grep -sl {SECRET}"
        )
        assert shell.run(leaks, worktree).output == ""
        return output

    def wheel(self):
        (index := self.served / "simple/greeting").mkdir(parents=True)
        with zipfile.ZipFile(index / "greeting-1.0-py3-none-any.whl", "w") as wheel:
            wheel.writestr("greeting.py", "")
            for name, text in {
                "METADATA": "Metadata-Version: 2.1\nName: greeting\nVersion: 1.0\n",
                "WHEEL": "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n",
                "RECORD": "",
            }.items():
                wheel.writestr(f"greeting-1.0.dist-info/{name}", text)

    def node(self, name):
        prefix = found("node").parents[1]
        for part in ("bin/node", "bin/npm", "include/node/node.h", "lib/node_modules/npm"):
            self.install(prefix / part, f"{name}/{part}")

    def npm_package(self):
        put(self.served / "package/package.json", '{"name": "greeting", "version": "1.0.0"}')
        put(self.served / "package/index.js", "")
        self.site.sh("tar czf greeting.tgz package", self.served)
        digest = hashlib.sha1((self.served / "greeting.tgz").read_bytes()).hexdigest()
        dist = {"tarball": f"http://{self.mirror.host}/greeting.tgz", "shasum": digest}
        version = {"name": "greeting", "version": "1.0.0", "dist": dist}
        listing = {"dist-tags": {"latest": "1.0.0"}, "versions": {"1.0.0": version}}
        listing |= {"name": "greeting", "time": {"1.0.0": "2020-01-01T00:00:00.000Z"}}
        put(self.served / "greeting", json.dumps(listing))
        host = self.mirror.host
        put(self.home / ".npmrc", f"registry=http://{host}/\n//{host}/:_authToken={SECRET}")
        test = "node -p \"require('greeting') && process.execPath\""
        project = {"name": "shop", "dependencies": {"greeting": "1.0.0"}, "scripts": {"test": test}}
        return {"web/package.json": json.dumps(project), ".gitignore": "node_modules\n*lock*"}


@pytest.fixture
def user(site, monkeypatch):
    return User(site, monkeypatch)


def test_uv_with_a_managed_python(user):
    user.install(found("uv"), ".local/bin/uv")
    name = f"cpython-{platform.python_version()}-linux-{platform.machine()}-gnu"
    user.install(Path(sys.base_prefix), f".local/share/uv/python/{name}")
    user.on_path(".local/bin")
    user.wheel()
    put(user.home / ".config/uv/uv.toml", f'index-url = "{user.url}/simple"')
    put(user.home / ".local/share/uv/credentials/credentials.toml")
    files = {
        "pyproject.toml": '[project]\nname = "shop"\nversion = "1"\ndependencies = ["greeting"]',
        "test_shop.py": UNITTEST.format("greeting"),
        ".gitignore": "uv.lock\n__pycache__",
    }
    script = "uv run --managed-python python -m unittest; cat .venv/pyvenv.cfg"
    assert name in user.build(files, script, "@pypi")


def test_pyenv_and_pip(user):
    original = found("pyenv").parents[1]
    root = user.install(original, ".pyenv")
    # A copied Python still loads libpython from the folder in which it was built.
    user.site.sh(f"git config mesh.allowRead {original / 'versions'}")
    shutil.rmtree(root / "shims")
    user.on_path(".pyenv/shims", ".pyenv/bin")
    user.site.sh("pyenv rehash")
    user.wheel()
    settings = f"[global]\nindex-url = {user.url}/simple\ntrusted-host = {user.mirror.host}"
    put(user.home / ".config/pip/pip.conf", settings)
    files = {"test_shop.py": UNITTEST.format("greeting"), ".gitignore": "vendor\n__pycache__"}
    script = (
        "pip install -qt vendor greeting; PYTHONPATH=vendor python -m unittest; pyenv which python"
    )
    assert str(root / "versions") in user.build(files, script, "@pypi")


def test_poetry_from_its_installer(user):
    environment = user.install(found("poetry").parents[1], ".local/share/pypoetry/venv")
    user.move_script(environment / "bin/poetry", environment / "bin/python")
    (user.home / ".local/bin").mkdir()
    (user.home / ".local/bin/poetry").symlink_to(environment / "bin/poetry")
    user.on_path(".local/bin")
    user.wheel()
    settings = f'virtualenvs.in-project = true\npypi-token.pypi = "{SECRET}"'
    put(user.home / ".config/pypoetry/config.toml", settings)
    project = '[project]\nname = "shop"\nrequires-python = ">=3.9"\ndependencies = ["greeting"]\n'
    project += "[tool.poetry]\npackage-mode = false\n"
    project += f'source = [{{name = "own", url = "http://{user.mirror.host}/simple"}}]'
    files = {"pyproject.toml": project, "test_shop.py": UNITTEST.format("greeting")}
    files[".gitignore"] = "poetry.lock\n.venv\n__pycache__"
    script = "poetry install; poetry run python -m unittest; test -d .venv"
    assert "Ran 1 test" in user.build(files, script, user.mirror.host)


def test_conda(user):
    prefix = user.install(found("conda").parents[1], "miniforge3")
    for folder in ("bin", "condabin"):
        user.move_script(prefix / folder / "conda", prefix / "bin/python")
    user.on_path("miniforge3/bin")
    package = {"name": "greeting", "version": "1", "build": "0", "build_number": 0, "depends": []}
    package |= {"subdir": "noarch", "noarch": "generic"}
    put(user.served / "package/info/index.json", json.dumps(package))
    put(user.served / "package/info/files", "greeting.py")
    put(user.served / "package/greeting.py", "")
    archive = put(user.served / "own/noarch/greeting-1-0.tar.bz2", "")
    user.site.sh(f"tar cjf {archive} *", user.served / "package")
    package |= {"size": archive.stat().st_size}
    put(archive.with_name("repodata.json"), json.dumps({"packages": {archive.name: package}}))
    put(prefix / ".condarc", f"channels: ['{user.url}/own']")
    files = {"test_shop.py": UNITTEST.format("greeting"), ".gitignore": "env\n__pycache__"}
    script = "conda create -qyp ./env greeting; PYTHONPATH=env python -m unittest; which python"
    assert str(prefix) in user.build(files, script, "@conda")


def test_npm_in_the_folders_of_nvm(user):
    user.node(".nvm/versions/node/v20.0.0")
    user.on_path(".nvm/versions/node/v20.0.0/bin")
    assert ".nvm/versions" in user.build(user.npm_package(), "cd web; npm i; npm test", "@npm")


def test_mise_chooses_the_same_node(user):
    user.install(found("mise"), ".local/bin/mise")
    # A package of it finds its libraries next to its `bin`.
    for library in found("mise").parents[1].glob("lib/lib*.so*"):
        user.install(library, f".local/lib/{library.name}")
    user.node(".local/share/mise/installs/node/20.0.0")
    put(user.home / ".config/mise/config.toml", f"tools.node = '20.0.0'\nenv.KEY = '{SECRET}'")
    user.on_path(".local/share/mise/shims", ".local/bin")
    user.site.sh("mise reshim")
    files = {**user.npm_package(), "mise.toml": "env.SHOP = '{{config_root}}'"}
    assert "mise/installs/node" in user.build(files, "cd web; npm i; npm test", "@npm")


@pytest.mark.parametrize(("name", "hosts"), [("pnpm", "@npm"), ("yarn", "@yarn")])
def test_a_package_manager_that_npm_has_installed(user, name, hosts):
    parts = found(name).parts
    modules = Path(*parts[: parts.index("node_modules") + 1])
    installed = user.install(modules, ".npm-global/lib/node_modules")
    (user.home / ".npm-global/bin").mkdir()
    (user.home / ".npm-global/bin" / name).symlink_to(installed / found(name).relative_to(modules))
    user.on_path(".npm-global/bin")
    put(user.home / ".yarnrc", f'registry "http://{user.mirror.host}/"')
    user.build(user.npm_package(), f"cd web; {name} install; {name} test", hosts)
    assert "/greeting.tgz" in user.mirror.requests


def test_rustup_and_cargo(user):
    user.install(found("rustup").parent, ".cargo/bin")
    user.install(REAL_HOME / ".rustup", ".rustup")
    user.on_path(".cargo/bin")
    manifest = '[package]\nname = "{}"\nversion = "1.0.0"\nedition = "2021"\n'
    put(user.served / "greeting-1.0.0/Cargo.toml", manifest.format("greeting"))
    put(user.served / "greeting-1.0.0/src/lib.rs", "pub const WORD: u8 = 1;")
    user.site.sh("tar czf greeting.crate greeting-1.0.0", user.served)
    digest = hashlib.sha256((user.served / "greeting.crate").read_bytes()).hexdigest()
    entry = {"name": "greeting", "vers": "1.0.0", "deps": [], "cksum": digest, "features": {}}
    put(user.served / "gr/ee/greeting", json.dumps(entry))
    base = f"http://{user.mirror.host}"
    put(user.served / "config.json", json.dumps({"dl": f"{base}/{{crate}}.crate"}))
    settings = f'source.crates-io.replace-with = "own"\nregistries.own.index = "sparse+{base}/"'
    put(user.home / ".cargo/config.toml", f'{settings}\nregistries.own.token = "{SECRET}"')
    files = {
        "Cargo.toml": manifest.format("shop") + '[dependencies]\ngreeting = "1"',
        "src/lib.rs": "#[test] fn word() { assert_eq!(greeting::WORD, 1) }",
        ".gitignore": "target\nCargo.lock",
    }
    assert "1 passed" in user.build(files, "cargo test --lib", "@cargo")


def test_go_from_its_archive(user):
    user.install(found("go").parents[1], "sdk/go")
    user.on_path("sdk/go/bin")
    module = "shop.example/greeting"
    versions = put(user.served / module / "@v/v1.0.0.mod", f"module {module}").parent
    put(versions / "v1.0.0.info", '{"Version": "v1.0.0"}')
    with zipfile.ZipFile(versions / "v1.0.0.zip", "w") as archive:
        archive.writestr(f"{module}@v1.0.0/word.go", "package greeting\nconst Word = 1")
    put(user.home / ".config/go/env", f"GOPROXY=http://{user.mirror.host}\nGOSUMDB=off")
    # Without the package `testing`, whose compilation takes a minute.
    main = f'package main\nimport ("errors"; "{module}")\n'
    main += 'func main() { if greeting.Word != 1 { panic(errors.New("word")) }; println("ok") }'
    files = {"go.mod": f"module shop\ngo 1.21\nrequire {module} v1.0.0", "main.go": main}
    script = f"go mod download {module}; go run ."
    assert "ok" in user.build({**files, ".gitignore": "go.sum"}, script, "@go")


@pytest.mark.parametrize("is_packaged", [True, False])
def test_maven(user, is_packaged):
    if is_packaged and not Path("/usr/bin/mvn").exists():
        pytest.skip("needs the system's Maven")
    if not is_packaged:
        if found("mvn").is_relative_to("/usr"):
            pytest.skip("needs Maven from its archive")
        user.install(found("mvn").parents[1], "apache-maven")
        user.on_path("apache-maven/bin")
    plugins = user.install(REAL_HOME / ".m2/repository", ".m2/repository")
    user.served.symlink_to(plugins)
    compiler = "org/apache/maven/plugins/maven-compiler-plugin/3.11.0"
    if not (plugins / compiler).exists():
        pytest.skip(f"needs {compiler} in the local repository")
    mirror = f"<id>own</id><mirrorOf>*</mirrorOf><url>http://{user.mirror.host}</url>"
    login = f"<servers><server><id>own</id><password>{SECRET}</password></server></servers>"
    settings = f"<settings>{login}<mirrors><mirror>{mirror}</mirror></mirrors></settings>"
    put(user.home / ".m2/settings.xml", settings)
    pom = "<project><modelVersion>4.0.0</modelVersion><groupId>a</groupId>"
    pom += "<artifactId>shop</artifactId><version>1</version></project>"
    files = {"pom.xml": pom, "src/main/java/Shop.java": JAVA, ".gitignore": "target"}
    script = "mvn -q -B org.apache.maven.plugins:maven-compiler-plugin:3.11.0:compile"
    script += "; java -cp target/classes Shop; test -d ~/.cache/maven/org"
    assert "works" in user.build(files, script, "@maven")


JAVA = 'class Shop { public static void main(String[] a) { System.out.println("works"); } }'


def test_gradle_from_sdkman(user):
    found("java")
    installed = user.install(found("gradle").parents[1], ".sdkman/candidates/gradle/9")
    installed.with_name("current").symlink_to(installed)
    user.on_path(".sdkman/candidates/gradle/current/bin")
    put(user.home / ".gradle/gradle.properties")
    (user.served / "a/greeting/1").mkdir(parents=True)
    zipfile.ZipFile(user.served / "a/greeting/1/greeting-1.jar", "w").close()
    build = f"""
        plugins {{ id 'application' }}
        application.mainClass = 'Shop'
        dependencies {{ implementation 'a:greeting:1' }}
        repositories.maven {{
            url = 'http://{user.mirror.host}'; allowInsecureProtocol = true
            metadataSources {{ artifact() }}
        }}
    """
    files = {"build.gradle": build, "src/main/java/Shop.java": JAVA, ".gitignore": "build\n.gradle"}
    assert "works" in user.build(files, "gradle -q run", user.mirror.host)
    assert "/a/greeting/1/greeting-1.jar" in user.mirror.requests


@pytest.mark.parametrize(
    ("setting", "command"),
    [
        ("CURL_CA_BUNDLE", "curl -sS URL/page"),
        ("GIT_SSL_CAINFO", "git ls-remote URL/shop.git"),
        ("SSL_CERT_DIR", "python3 -c 'import urllib.request as u; u.urlopen(\"URL/page\")'"),
        ("cafile", "npm view greeting --registry URL"),
    ],
)
def test_a_companys_certificate_works(user, setting, command):
    found("openssl"), found(command.split()[0])
    user.npm_package()
    put(user.served / "page", "")
    put(user.served / "shop.git/info/refs", f"{'1' * 40}\trefs/heads/main")
    put(user.served / "shop.git/HEAD", "ref: refs/heads/main")
    # Through a proxy, npm compares a certificate for an address with the proxy's own host.
    user.site.sh(
        f"""
        openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key \\
          -out company.pem -subj /CN=shop \\
          -addext subjectAltName=IP:{ADDRESS},IP:127.0.0.1 2>/dev/null
        mkdir certs; ln -s ../company.pem certs/$(openssl x509 -hash -noout -in company.pem).0
        """,
        user.home,
    )
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(user.home / "company.pem", user.home / "key")
    user.mirror.socket = context.wrap_socket(user.mirror.socket, server_side=True)
    if setting == "cafile":
        put(user.home / ".npmrc", f"registry=https://{user.mirror.host}\ncafile=~/company.pem")
    else:
        user.set(setting, str(user.home / ("certs" if "DIR" in setting else "company.pem")))
    script = command.replace("URL", f"https://{user.mirror.host}") + "; test ! -e ~/key"
    user.build({"README": ""}, script, "@npm" if setting == "cafile" else user.mirror.host)
    assert user.mirror.requests
