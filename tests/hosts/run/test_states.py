"""`volstore run` obeys the state that the owner has given its service."""

import signal

from tests.hosts.csi.world import needs_root, until
from tests.hosts.run.runs import pair, service  # noqa: F401  # fixtures

pytestmark = needs_root
# ruff: noqa: F811

BOTH = "a:holding b:waiting"


def owner(service, verb):
    done = service.volstore("service", verb, service.volume)
    assert done.returncode == 0, done.stderr


def test_only_a_command_that_has_ended_is_started_again_after_a_maintenance(pair, service):
    run, _ = service.on_both(*pair)
    for verb in ("maintain", "start", "maintain"):
        owner(service, verb)
    run.send_signal(signal.SIGUSR1)  # The command dies of it.
    until(lambda: "starts when the maintenance ends" in service.errors(), service.errors)
    assert (service.queue(), service.log()) == (BOTH, ["a starts"])
    owner(service, "start")
    service.reaches(BOTH, "a starts", "a starts")

    for verb in ("maintain", "stop", "maintain"):
        owner(service, verb)
    until((pair[0].user / service.volume / "data").exists, service.errors)
    assert service.log() == ["a starts", "a starts", "a stops"]
    owner(service, "start")
    service.reaches(BOTH, "a starts", "a starts", "a stops", "a starts")


def test_a_standby_whose_program_has_vanished_is_named(pair, service, tmp_path):
    (program := tmp_path / "program").symlink_to("/bin/sleep")
    service.start(pair[0])
    service.reaches("a:holding", "a starts")
    service.start(pair[1], command=[str(program), "600"])
    service.reaches(BOTH, "a starts")
    program.unlink()
    route = f"/v1/volume/csi/{service.volume}/problems"
    until(lambda: "has no program" in str(service.fleet.ask("GET", route)), service.errors)


def test_a_fence_kills_the_service_during_a_maintenance(pair, service):
    service.on_both(*pair)
    owner(service, "maintain")
    service.fleet.ask("PUT", f"/v1/node/{pair[0].id}/fence", {"Force": True})
    until(lambda: "killed the command" in service.errors(), service.errors)
    until(lambda: service.volstore("node", "fence", "--off", pair[0].id).returncode == 0, pair[0].text)
    service.reaches("b:waiting a:holding", "a starts")
