"""A background node trusts the certificates that its caller's environment names."""

import os
import ssl
from pathlib import Path

from cli.daemon.main import leave_working_directory


def test_relative_paths_outlast_the_change_of_folder(tmp_path, monkeypatch):
    (tmp_path / "bundle.pem").touch()
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("SSL_CERT_FILE", "bundle.pem")
    monkeypatch.setenv("SSL_CERT_DIR", "/etc/ssl/certs:private")
    leave_working_directory()
    assert Path.cwd() == Path("/")
    assert ssl.get_default_verify_paths().cafile == str(tmp_path / "bundle.pem")
    assert os.environ["SSL_CERT_DIR"] == f"/etc/ssl/certs:{tmp_path}/private"
