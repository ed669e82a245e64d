"""Docker doesn't bring a service's container back on a host whose turn has ended."""

from tests.hosts.run.model_docker import BY_PATH, COMPOSE, OF_PROJECT


def test_a_policy_that_could_not_be_changed_between_crashes_is_changed_after_the_stop(host, monkeypatch):
    host.start(COMPOSE)
    container = host.docker.run("pg", BY_PATH, labels=OF_PROJECT, policy="always")
    container.status, container.restarts = "restarting", 1
    answer = host.docker.answer

    async def refuse_updates(words, seconds):
        if words[0] == "update" and container.status == "restarting":
            raise OSError("Cannot update container")
        return await answer(words, seconds)

    monkeypatch.setattr(host.docker, "answer", refuse_updates)
    host.wait(2)
    assert container.policy == "always"
    host.signal()
    assert host.has_released
    assert (container.status, container.policy) == ("exited", "unless-stopped")
