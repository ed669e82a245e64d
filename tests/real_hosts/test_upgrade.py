"""The manual's upgrade of an install by pip, from the previous release, in the clone from which that was installed."""

import re
import shutil
import subprocess
import sys

from tests.invitations import on_a_terminal, with_tokens
from tests.process.builds import PREVIOUS_RELEASE
from tests.real_hosts.helpers import typed
from tests.real_hosts.host import CHECKOUT
from tests.real_hosts.lab import until
from tests.releases.trees import check_out
from volstore import shipped

_WITHOUT_INDEX = "export PIP_NO_INDEX=1 PIP_NO_BUILD_ISOLATION=0; cd /root/clone"
"""A host reaches no index, so pip takes setuptools and all libraries from those of the tests."""


def printed_in_manual(first_words):
    text = (CHECKOUT / "docs/setups/installing.md").read_text()
    return next(block for block in re.findall(r"```sh\n(.*?)```", text, re.DOTALL) if block.startswith(first_words))


def without_volstore(host):
    """Leave only an environment with pip and the libraries."""
    packaged = " ".join(str(file.path) for file in shipped.files("/lib/systemd/system"))
    host.sh(f"rm {packaged} /opt/volstore/bin/volstore; userdel volstore; systemctl daemon-reload")
    host.sh(f"sed -i '\\,^/opt/source$,d' /opt/volstore/lib/python3.{sys.version_info.minor}/site-packages/lab.pth")
    host.write("/opt/volstore/bin/pip", '#!/bin/sh\nexec /opt/volstore/bin/python -m pip "$@"\n', "755")


def pull(clone):
    """Do what `git pull` does: replace the release's files by this tree's, and leave what pip has built there."""
    for path in clone.iterdir():
        if path.name not in ("build", "volstore.egg-info"):
            shutil.rmtree(path) if path.is_dir() else path.unlink()
    for name in subprocess.check_output(["git", "-C", CHECKOUT, "ls-files", "-z"], text=True).split("\0")[:-1]:
        (clone / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(CHECKOUT / name, clone / name, follow_symlinks=False)


def test_an_install_by_pip_is_upgraded_while_a_volume_is_in_use(lab, tmp_path):
    clone = check_out(PREVIOUS_RELEASE, tmp_path / "clone")
    host = lab.host("h1", binds={clone: "/root/clone"})
    without_volstore(host)
    host.sh(f"{_WITHOUT_INDEX}; /opt/volstore/bin/pip install .")
    old_version = host.sh("volstore version")
    as_node = re.search(
        r"volstore setup node --join \S+", with_tokens(typed(host, on_a_terminal("volstore setup server")))
    )[0]
    typed(host, f"{as_node} --plugin dir")
    typed(host, """echo 'class "default" { plugin_id = "dir" }' | volstore class apply -""")
    typed(host, "volstore volume create --class default db; volstore mount db /srv/db")
    host.sh("systemd-run --unit writer sh -ec 'cd /srv/db; while echo line >> file; do sleep 0.2; done'")

    pull(clone)
    steps = printed_in_manual("/opt/volstore/bin/pip install --upgrade")
    said = host.run(f"unset VOLSTORE_ADDR; {_WITHOUT_INDEX}\n{steps}").stdout
    assert "Restarted volstore-dir.service, volstore-node.service" in said, said
    typed(host, re.search("suits you, run `(.*?)`", said)[1])  # A lone server is restarted only by hand.

    assert host.sh("volstore version") != old_version
    installed = host.sh("cd /opt/volstore/lib/*/site-packages; find volstore cluster -name '*.py'").split()
    assert [name for name in installed if not (CHECKOUT / name).exists()] == []
    for file in shipped.files():
        assert host.sh(f"cat {file.path}").startswith(file.text)
    until(lambda: host.run("unset VOLSTORE_ADDR; volstore operator health").returncode == 0, "the cluster is healthy")
    assert host.sh("systemctl is-active writer; systemctl --failed --no-legend") == "active\n"
    typed(host, "volstore volume protect db; systemctl stop writer; volstore unmount db; volstore mount db /srv/again")
    assert host.sh("head -n 1 /srv/again/file") == "line\n"
