"""Debian's Prometheus, on another host, scrapes a troubled service with the shipped rules."""

import json
import re
import shutil
import signal
import subprocess
import sys
from functools import partial

import pytest
import yaml

from tests.cli.machine import ROOT
from tests.waiting import wait_until

pytestmark = [
    pytest.mark.full,
    pytest.mark.skipif(not shutil.which("promtool"), reason="Debian: apt-get install prometheus"),
]

EXAMPLE = ROOT / "examples/service"
RULES = (EXAMPLE / "mesh.rules.yml").read_text()
ALERTS = set(re.findall(r"- alert: (\w+)", RULES))
TOKEN = "a-token-of-some-length"
#: Serves the swarm that its argument names.
WORKER = """
import sys, time, mesh
def handle(task):
    if task.title == "hang":
        task.step("call", time.sleep, 600)
    raise KeyError(task.title)
with mesh.connect() as m:
    m.serve(handle, under=sys.argv[1])
"""
ALERTS_QUERY = """
import urllib.request
print(urllib.request.urlopen("http://127.0.0.1:9090/api/v1/alerts").read().decode())
"""


def promtool(*arguments, folder):
    ran = subprocess.run(
        ["promtool", *arguments], cwd=folder, capture_output=True, text=True, check=False
    )
    assert ran.returncode == 0, ran.stdout + ran.stderr


@pytest.fixture
def folder(tmp_path):
    for name in ("prometheus.yml", "mesh.rules.yml"):
        shutil.copy(EXAMPLE / name, tmp_path)
    (tmp_path / "metrics.token").write_text(f"{TOKEN}\n")
    return tmp_path


def test_promtool_accepts_the_configuration_and_the_rules(folder):
    promtool("check", "config", "prometheus.yml", folder=folder)


#: A healthy service, with one sample a minute. Its worker is replaced in the tenth minute.
HEALTHY = {
    "up{": "1x20",
    'mesh_problems{check="clocks",severity="high",': "0x20",
    'mesh_swarm_tasks{swarm="/S",state="claimed",': "2x9 0 2x9",
    'mesh_swarm_oldest_ready_seconds{swarm="/S",': "200x20",
    'mesh_workers{swarm="/S",state="busy",version="1",': "1x9 stale",
    'mesh_workers{swarm="/S",state="busy",version="2",': "_x11 1x9",
    'mesh_worker_oldest_step_seconds{swarm="/S",': "300x20",
    'mesh_run_seconds_count{swarm="/S",outcome="done",': "0+9x20",
    'mesh_run_seconds_count{swarm="/S",outcome="failed",': "0+2x20",
    'mesh_swarm_majority{swarm="/S",': "1x9 0 1x9",
}


@pytest.mark.parametrize(
    ("series", "values", "alert"),
    [
        ("up{", "1x20", None),
        ("up{", "1x15 0x5", "MeshNodeDown"),
        ('check="clocks"', "0x18 1x2", "MeshCheckFails"),
        ('state="claimed"', "2x15 0x5", "MeshSwarmUnserved"),
        ("oldest_ready", "0+60x20", "MeshQueueOld"),
        ('version="2"', "_x11 1x4 stale", "MeshWorkersGone"),
        ("swarm_majority", "1x15 0x5", "MeshMajorityLost"),
        ("oldest_step", "0+16x20", "MeshStepHangs"),
        ('outcome="failed"', "0+3x20", "MeshRunsFail"),
    ],
)
def test_a_rule_fires_only_beyond_its_threshold(folder, series, values, alert):
    inputs = [
        {
            "series": name + 'job="mesh",instance="eu"}',
            "values": values if series in name else usual,
        }
        for name, usual in HEALTHY.items()
    ]
    query = 'count by (alertname) (max_over_time(ALERTS{alertstate="firing"}[20m]))'
    firing = [{"labels": f'{{alertname="{alert}"}}', "value": 1}] if alert else []
    case = {
        "interval": "1m",
        "input_series": inputs,
        "promql_expr_test": [{"expr": query, "eval_time": "20m", "exp_samples": firing}],
    }
    (folder / "case.yml").write_text(yaml.dump({"rule_files": ["mesh.rules.yml"], "tests": [case]}))
    promtool("test", "rules", "case.yml", folder=folder)


def output(host, *argv):
    argv = [*host.prefix, *argv]
    return subprocess.run(argv, env=host.environment(), capture_output=True, check=False).stdout


def firing_alerts(host):
    """Return the name and the swarm of each alert that the Prometheus on *host* is firing."""
    alerts = json.loads(output(host, sys.executable, "-Sc", ALERTS_QUERY) or "{}").get("data", {})
    labels = (it["labels"] for it in alerts.get("alerts", ()) if it["state"] == "firing")
    return {(it["alertname"], it.get("swarm", "").rpartition("/")[2]) for it in labels}


def shorten_waits(folder, address):
    """Have Prometheus scrape *address*. Only the waiting times differ from the shipped rules."""
    config = (folder / "prometheus.yml").read_text().replace("15s", "2s")
    config = re.sub(r"targets: .*", f'targets: ["{address}"]', config)
    (folder / "prometheus.yml").write_text(config)
    rules = re.sub(r"> \d00\b|> 120", "> 5", re.sub(r"for: \w+", "for: 2s", RULES))
    (folder / "mesh.rules.yml").write_text(rules)


@pytest.mark.slow
@pytest.mark.netns
@pytest.mark.timeout(400)
def test_each_rule_fires_at_a_real_fault(network, folder):
    def start(host, *argv):
        variables = host.environment()
        quiet = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
        started.append(subprocess.Popen([*host.prefix, *argv], cwd=folder, env=variables, **quiet))
        return started[-1]

    def await_alerts(*expected):
        wait_until(lambda: firing() >= {*expected}, within_s=120, pause_s=2, details=firing)

    def curl(path, *options):
        return output(watcher, "curl", "-s", *options, f"http://{address}{path}")

    node, watcher = network(["node", "watcher"])
    firing = partial(firing_alerts, watcher)
    address = f"{node.address}:9464"
    node.mesh("init")
    node.mesh("config", "set", "metrics_token", TOKEN)
    node.mesh("config", "set", "metrics", "0.0.0.0:9464")
    node.up("--no-mdns")
    shorten_waits(folder, address)
    started = []
    try:
        paths = ("--config.file=prometheus.yml", "--storage.tsdb.path=data")
        start(watcher, "prometheus", *paths, "--web.listen-address=127.0.0.1:9090")
        workers = {}
        for swarm in ("Dead", "Frozen", "Hung", "Failing"):
            node.mesh("create", swarm, "--kind", "swarm", "--set", "alert_after=10s")
            workers[swarm] = start(node, sys.executable, "-c", WORKER, f"/{swarm}")
        query = ("promtool", "query", "instant", "http://127.0.0.1:9090", "count(mesh_workers)")
        wait_until(lambda: b"=> 4 " in output(watcher, *query), within_s=60, pause_s=2)
        assert firing() == set()
        assert curl("/health/workers", "-w", "%{http_code}") == b"200"

        workers["Dead"].kill()
        workers["Frozen"].send_signal(signal.SIGSTOP)
        for title, swarm in (("any", "/Dead"), ("hang", "/Hung"), ("fail", "/Failing")):
            node.mesh("create", title, "--under", swarm)
        await_alerts(
            ("MeshWorkersGone", "Dead"),
            ("MeshSwarmUnserved", "Dead"),
            ("MeshQueueOld", "Dead"),
            ("MeshWorkerTakesNoTasks", "Frozen"),
            ("MeshStepHangs", "Hung"),
            ("MeshRunsFail", "Failing"),
            ("MeshCheckFails", ""),
        )
        assert {name for name, _ in firing()} == ALERTS - {"MeshNodeDown", "MeshMajorityLost"}
        assert curl("/health/workers", "-w", "%{http_code}") == b"503"
        metrics = curl("/metrics", "--oauth2-bearer", TOKEN)
        subprocess.run(["promtool", "check", "metrics"], input=metrics, check=True)

        node.kill()
        await_alerts(("MeshNodeDown", ""))
    finally:
        for process in started:
            process.kill()
            process.wait()
