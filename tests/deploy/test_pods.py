"""Real servers with the variables and files of the Kubernetes manifest: a pod that loses its disk comes back."""

import json
import re
import sys
from contextlib import ExitStack

import pytest

from tests.deploy.kubectl import PODS
from tests.deploy.machines import ROOT, Machines, NoMachines
from tests.waiting import wait_until
from volstore.drill.targets.namespaces import missing

# As with `kubectl port-forward`, the operator reaches one pod, and can't resolve the pods' names.
_OPERATOR = f"""\
kubectl() {{ {sys.executable} {ROOT}/tests/deploy/kubectl.py "$@"; }}
export VOLSTORE_ADDR=https://{PODS["volstore-0"]}:4646 VOLSTORE_TLS_SERVER_NAME=volstore VOLSTORE_CACERT=ca.pem
[ ! -e token ] || export VOLSTORE_TOKEN=$(cat token)
"""


@pytest.fixture
def machines(tmp_path):
    if why := missing():
        pytest.skip(why)
    with ExitStack() as stack:
        try:
            yield stack.enter_context(Machines(tmp_path, "10.0.0.100", list(PODS.values())))
        except NoMachines as error:
            pytest.skip(str(error))


def test_a_pod_that_has_lost_its_disk_joins_again_by_the_manuals_steps(machines):
    def typed(commands):
        return machines.sh(_OPERATOR + commands)

    def health():
        return typed("volstore operator health || true")

    def wait_for_three():
        wait_until(lambda: "1 of the voters may fail" in health())

    typed("\n".join(re.findall(r"^#   (.*)", (ROOT / "deploy/kubernetes/volstore.yaml").read_text(), re.M)))
    wait_until(lambda: "must have the secret of acl_bootstrap_hash" in typed("volstore acl bootstrap 2>&1 || true"))
    typed("until volstore acl bootstrap token; do sleep 0.5; done")
    typed("volstore namespace apply before")
    wait_for_three()

    typed("kubectl -n volstore delete --wait=false pvc/data-volstore-1 pod/volstore-1")
    wait_until(lambda: 'see "A lost disk" in docs/setups/recovery.md' in " ".join(health().split()))
    section = (ROOT / "docs/setups/installing.md").read_text().partition("### A pod that has lost its disk\n")[2]
    joining, tidying = re.findall(r"^```sh\n(.*?)^```$", section.partition("\n## ")[0], re.M | re.S)
    typed(joining)
    wait_for_three()
    typed(tidying)

    # The pod needs the Secret only once.
    typed("kubectl -n volstore delete --wait=false pod/volstore-1")
    wait_for_three()
    listed = typed(f"volstore namespace list --json --address https://{PODS['volstore-1']}:4646")
    assert "before" in [namespace["Name"] for namespace in json.loads(listed)]
