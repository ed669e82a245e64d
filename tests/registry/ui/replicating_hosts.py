"""Played hosts that also have replicated storage. They say what node agents would say about their copies."""

import msgspec

from tests.registry.api.lifecycle.agent import ABLE
from tests.registry.core.replicas.cluster import tunnel_of
from tests.registry.ui.fleet import node_id
from tests.registry.ui.hosts import GIB, Host, send
from volstore.protocol import replicas
from volstore.protocol.plugin_properties import Properties, attribute_prefix
from volstore.registry.core.replicas.rows import POOL_KEY

PLUGIN = "replicated"
CLASS = {"PluginID": PLUGIN, "DefaultSize": GIB, "Failover": "automatic", "KeepDeleted": "1d"}


class ReplicatingHost(Host):
    def __init__(self, url, number, name):
        self._address, self._seen = f"10.0.0.{number}", {}
        super().__init__(url, number, name, "san")

    def register(self, node):
        seen = {"Healthy": True, "Provider": "replicated.csi.volstore"}
        info = {"ID": self.name, "AccessibleTopology": {"Segments": {POOL_KEY: self.id}}}
        node["CSINodePlugins"][PLUGIN] = seen | {"NodeInfo": info}
        node["CSIControllerPlugins"] = {PLUGIN: seen | {"ControllerInfo": ABLE}}
        node["Attributes"] |= Properties(replicates_on=self._address).texts(attribute_prefix(PLUGIN))
        node["Attributes"][f"csi.{PLUGIN}.controller_calls"] = "8"
        node["Attributes"] |= tunnel_of(self.id, [node_id(number) for number in range(10, 20)], address=self._address)
        super().register(node)

    def _pair(self, id):
        found = msgspec.convert(self.work()["Replicas"], list[replicas.Replica])
        return next(one.orders.pair for one in found if one.external_id == _disk(id))

    def _copy(self, id):
        return {"PluginID": PLUGIN, "ExternalID": _disk(id), "CopyID": self._pair(id).sides(self.id)[0].id}

    def ask(self, id, *requests):
        for request in requests:
            self.own(
                f"node/{self.id}/copy-request", self._copy(id) | {"Epoch": self._pair(id).epoch, "Request": request}
            )

    def sees(self, id, **report):
        self._seen[id] = self._copy(id) | {"Connected": True, "Disk": "UpToDate"} | report
        self.own(f"node/{self.id}/copies", {"Copies": list(self._seen.values())})

    def serve(self, id, number, user, standby):
        self.queue_for(id)
        self.mount(id, number, user)
        self.ask(id, replicas.PROMOTE, replicas.FORMATTED)
        standby.queue_for(id)

    def go_on_alone(self, id):
        self.sees(id, Connected=False)
        self.ask(id, replicas.ALONE, replicas.PARTED)

    def fill(self, id, target, percent):
        self.ask(id, replicas.RESYNC)
        self.sees(id)
        target.sees(id, Disk="Inconsistent", Percent=percent)


def _disk(id):
    return id.replace("-", "_")


def create_replicated(id, size, hosts, controllers):
    """Make a volume with current copies on the two `hosts`. Any of the `controllers` may get the call."""
    volume = {"ID": id, "Class": PLUGIN, "RequestedCapacityMin": size}
    volume["Parameters"] = {"hosts": ",".join(host.name for host in hosts)}
    send(hosts[0].url, f"volume/csi/{id}/create?detach=true", {"Volumes": [volume]})
    made = {"volume_id": _disk(id), "capacity_bytes": size, "volume_context": {replicas.CONTENT: "ext4"}}
    for host in controllers:
        for call in host.work()["Operations"]:
            outcome = {"Attempt": call["Attempt"], "Code": "OK", "Result": {"volume": made}}
            host.own(f"operation/{call['ID']}/outcome", outcome)
    for host in hosts:
        host.sees(id)
        host.ask(id, replicas.IN_STEP)
