"""What the first server of `volstore setup` passes on to later servers, and what its host learns of them."""

import os
import signal
import tomllib

from tests.process.sites import a_site, remove
from tests.waiting import wait_until
from volstore.client import HttpError
from volstore.common import other_servers
from volstore.setup.services import Processes

_VOLUME = {"ExternalID": "v", "PluginID": "p", "AccessMode": "single-node-writer", "AttachmentMode": "file-system"}


def strictness(site, name):
    return tomllib.loads((site.folder / name / "volstore.toml").read_text()).get("strict_register")


def second_register(site, name):
    """The status of a register of a volume that exists."""
    try:
        site.client(name).put("/v1/volume/csi/v", {"Volumes": [_VOLUME]})
    except HttpError as error:
        return error.status
    return 200


def test_strict_register_is_copied_kept_and_changed():
    with a_site() as site:
        site.done(*site.server("s1", "--strict-register", "true"))
        site.done("plugin", "register", "p")
        site.client().put("/v1/volume/csi/v", _VOLUME)
        joining = site.server("s2", "--join", site.token("server"))
        code, said = site.run(*joining, "--strict-register", "false", on="s2")
        assert (code, "the cluster has strict_register = true" in said) == (1, True)
        site.done(*joining, on="s2")
        site.done(*site.server("s1"))
        assert [(strictness(site, name), second_register(site, name)) for name in ("s1", "s2")] == [(True, 409)] * 2

        site.done(*site.server("s1", "--strict-register", "false"))
        wait_until(lambda: second_register(site, "s1") == 200)
        settings = site.folder / "s1/volstore.toml"
        settings.write_text(settings.read_text().replace("strict_register = false\n", "") + "# no end of line")
        site.done(*site.server("s1", "--strict-register", "true"))
        wait_until(lambda: second_register(site, "s1") == 409)
        assert strictness(site, "s1") is True


def test_roots_commands_work_while_the_first_server_is_away():
    with a_site() as site:
        site.done(*site.server("s1"))
        assert strictness(site, "s1") is None
        for name in ("s2", "s3"):
            site.done(*site.server(name, "--join", site.token("server")), on=name)
        # A host that 0.6.0 has set up has no such file, and the same context.
        Processes(site.folder / "s1").stop("volstore")
        (site.folder / "s1/data" / other_servers.FILE).unlink()
        site.done(*site.server("s1"))
        wait_until(lambda: other_servers.read(site.folder / "s1/data").keys() == {"s2", "s3"})

        os.kill(Processes(site.folder / "s1").running("volstore"), signal.SIGSTOP)
        site.done("namespace", "apply", "while-paused")
        site.kill("s1")
        assert "while-paused" in site.done("namespace", "list")
        for command in (["status"], ["operator", "health"]):
            assert "s1 does not answer" in site.run(*command)[1]
        assert remove(site, "s1", "--yes")[0] == 0
        wait_until(lambda: other_servers.read(site.folder / "s2/data").keys() == {"s3"})
