"""One member that the others can reach is enough, and each remedy works when it is typed."""

from __future__ import annotations

import shutil

import pytest

from tests.acceptance.joining import found, join
from tests.acceptance.machine import wait_equal
from tests.waiting import wait_until

pytestmark = [pytest.mark.netns, pytest.mark.timeout(300)]


def triangle(internet):
    """Return a founder behind NAT, a public member, and a member that the founder has invited."""
    laptop, vm, desk = internet.add("laptop"), internet.vm, internet.add("desk")
    found(laptop)
    invited = laptop.mesh("invite", "--role", "coordinator", "--peer", vm.address)
    assert join(vm, invited["ticket"]).data
    invited = laptop._run("invite")
    assert "private" not in invited.stderr
    assert join(desk, invited.stdout).data
    return laptop, vm, desk


def test_members_behind_nat_join_and_work_through_a_public_one(internet):
    laptop, vm, desk = triangle(internet)
    assert laptop.mesh("invite")["addresses"][0] == f"{vm.address}:7340"

    def through():
        return {peer["name"]: peer["through"] for peer in desk.status()["peers"]}.get("laptop")

    wait_until(through, "the founder's heartbeat", within_s=40)
    assert through()["name"] == "vm"
    status, doctor = desk.text("status"), desk.text("doctor")
    assert "through vm" in status and "offline" not in status
    assert "away" not in doctor and "1 connected, 1 heard through others" in doctor


@pytest.mark.slow
def test_restored_node_hears_from_a_member_that_it_cannot_reach(internet, tmp_path):
    laptop, vm, desk = triangle(internet)
    wait_equal([laptop, vm, desk], within_s=30)
    laptop.mesh("backup", str(tmp_path / "saved"))
    laptop.call("create", title="after the backup")
    wait_equal([laptop, vm, desk], within_s=30)
    laptop.down()
    shutil.rmtree(laptop.path)
    laptop.mesh("restore", str(tmp_path / "saved"))
    laptop.up()
    wait_until(lambda: not laptop.status()["blocked"], "writable")
    laptop.call("create", title="after the restore")
    wait_equal([laptop, vm, desk], within_s=30)
    assert not desk.status()["forks"]


def test_cloud_machine_learns_its_public_address_from_a_repeated_join(internet):
    cloud, laptop, desk = map(internet.add, ("cloud", "laptop", "desk"))
    public = f"{internet.public_address(cloud)}:7340"
    found(cloud)
    invited = cloud._run("invite")
    assert "--advertise HOST:PORT" in invited.stderr
    assert "--peer HOST:PORT" in join(laptop, invited.stdout, "--timeout", "4").error["hint"]
    assert join(laptop, invited.stdout, "--peer", public).data

    laptop.down()
    cloud.down()
    cloud.up()
    assert join(desk, cloud.mesh("invite")["ticket"]).data


@pytest.mark.slow
def test_failed_join_is_repeated_with_a_better_ticket(internet):
    cloud, laptop = map(internet.add, ("cloud", "laptop"))
    found(cloud)
    assert join(laptop, cloud.mesh("invite")["ticket"], "--timeout", "1").code == 7
    ticket = cloud.mesh("invite", "--advertise", internet.public_address(cloud))["ticket"]
    assert join(laptop, ticket).data
