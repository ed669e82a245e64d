"""The URLs of notifications are checked, and never shown."""

import pytest

from tests.registry.api.operator.helpers import status
from tests.registry.core.machine import Machine
from volstore.registry.core.notify.commands import SetReceivers
from volstore.registry.core.notify.rows import Receivers
from volstore.registry.health.servers.notifications import of_notifications

PATH = "/v1/operator/notify"


@pytest.mark.parametrize(
    "url",
    ["ntfy.sh/topic", "file:///topic", "https:///topic", "http://a:b/topic", "http://[/topic", "http://a/topic\n"],
)
async def test_a_wrong_url_is_refused_and_not_repeated(api, url):
    async with api.session.put(api.url + PATH, json={"AliveURL": url}) as answer:
        assert answer.status == 400
        assert await answer.text() == (
            "AliveURL must begin with https:// or http://, name a valid host, and have no spaces"
        )
    assert not api.registry.state.notifications.settings


def test_health_names_what_would_mean_silence():
    machine, servers = Machine(), [status("s1", notify_program="/mail"), status("s2")]

    def kinds():
        return [problem.kind for problem in of_notifications(machine.state, servers)]

    assert kinds() == ["notify-one-sender"]
    machine.state.notifications.settings.put(Receivers("https://a", inherited=True))
    assert kinds() == ["notify-inherited"]
    machine.done(SetReceivers())
    assert kinds() == []
