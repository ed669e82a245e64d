"""Hosts whose node agents are played over the API: each call to a plugin waits until somebody answers it."""

import json
import time
from typing import Any
from urllib.error import HTTPError
from urllib.request import Request, urlopen

from tests.registry.api.lifecycle.agent import ABLE
from tests.registry.core.lifecycle.driver import Driver
from tests.registry.core.volume_backups.restic import Restic
from tests.registry.ui.fleet import node_id
from volstore.protocol import backup_jobs
from volstore.protocol.volume_users import HOLD_SUFFIX, USED_BY, User
from volstore.registry.core.lifecycle.guards import KNOWS_ROOTS

GIB = 1 << 30
_LIMIT = 60.0


def send(url: str, path: str, body: Any = None, *, method: str = "PUT", token: str = "") -> Any:
    content = None if body is None else json.dumps(body).encode()
    request = Request(f"{url}/v1/{path}", content, {"X-Nomad-Token": token} if token else {}, method=method)
    try:
        with urlopen(request, timeout=_LIMIT) as answer:
            return json.loads(answer.read() or "null")
    except HTTPError as error:
        with error:
            raise AssertionError(f"{method} {path}: {error.read().decode()}") from None


class Host:
    """It runs `plugin`; with a `driver`, also that plugin's controller."""

    def __init__(self, url: str, number: int, name: str, plugin: str, driver: Driver | None = None) -> None:
        self.url, self.id, self.name, self.plugin, self.driver = url, node_id(number), name, plugin, driver
        self._secret = node_id(number + 5000)
        seen = {"Healthy": True, "Provider": "nvme.csi.example.net", "ProviderVersion": "v2.4.0"}
        node = {"Name": name, "SecretID": self._secret, "Status": "ready", "ManagesVolumes": True}
        node |= {"CSINodePlugins": {plugin: seen | {"NodeInfo": {"ID": name}}}}
        node |= {"Attributes": {KNOWS_ROOTS: "true"} | ({f"csi.{plugin}.controller_calls": "8"} if driver else {})}
        node["Attributes"] |= {backup_jobs.RESTIC_ATTRIBUTE: "0.18.1"}
        self.restic = Restic(lambda namespace, id: send(url, f"volume/csi/{id}", method="GET")["ExternalID"])
        if driver:
            node |= {"CSIControllerPlugins": {plugin: seen | {"ControllerInfo": ABLE}}}
        self.register(node)

    def register(self, node: dict[str, Any]) -> None:
        send(self.url, f"node/{self.id}", node)
        self._report([])

    def own(self, path: str, body: Any) -> Any:
        return send(self.url, path, body, token=self._secret)

    def work(self) -> Any:
        return send(self.url, f"node/{self.id}/work", method="GET", token=self._secret)

    def _report(self, attachments: list[Any]) -> None:
        body = {"BootID": "boot", "WorkIndex": self.work()["Index"], "Attachments": attachments}
        self.own(f"node/{self.id}/attachments", body)

    def answer(self, code: str = "OK", message: str = "") -> Any:
        """Wait for a call, and end it. Returns its arguments."""
        limit = time.monotonic() + _LIMIT
        while not (calls := self.work()["Operations"]):
            assert time.monotonic() < limit, "no call has come"
            time.sleep(0.05)
        call = calls[0]
        if call["Kind"] in backup_jobs.KINDS:
            outcome = self.restic.outcome(call["Kind"], call["Args"], call["Secrets"])
            self.own(f"operation/{call['ID']}/outcome", {"Attempt": call["Attempt"]} | outcome)
            return call["Args"]
        result = self.driver.call(call["Kind"], call["Args"]) if self.driver and code == "OK" else {}
        if "snapshot" in result:
            result["snapshot"]["creation_time"] = {"seconds": int(time.time())}
        outcome = {"Attempt": call["Attempt"], "Code": code, "Message": message, "Result": result}
        self.own(f"operation/{call['ID']}/outcome", outcome)
        is_question = call["Kind"] == "ListVolumes"  # the servers ask for the capacity before an expansion
        return self.answer(code, message) if is_question else call["Args"]

    def create(self, id: str, volume_class: str, size: int = 0) -> None:
        volume = {"ID": id, "Class": volume_class, "RequestedCapacityMin": size}
        send(self.url, f"volume/csi/{id}/create?detach=true", {"Volumes": [volume]})
        self.answer()

    def queue_for(self, id: str) -> None:
        """As `volstore run` does."""
        self.own(f"node/{self.id}/standby", {"VolumeID": id, "BootID": "boot", "RunID": "run"})

    def mount(self, id: str, number: int, user: User | None = None, *sharing: User) -> None:
        """For a new allocation with this number. Without a `user`, the allocation is a scheduler's. With users who are
        `sharing` the claim, it is that of a node agent's holds."""
        job = {"ID": node_id(number), "NodeID": self.id, "NodeName": self.name, "JobID": id}
        job |= {USED_BY: [one.reported() for one in (user, *sharing)]} if user else {}
        job |= {"ID": f"{number:08}-0000-4000-8000{HOLD_SUFFIX}"} if sharing else {}
        send(self.url, "allocations", {"Allocations": [job | {"ClientStatus": "running", "DesiredStatus": "run"}]})
        send(self.url, f"volume/csi/{id}/claim", {"AllocationID": job["ID"], "Mode": "write", "Path": f"/srv/{id}"})
        self._report(
            [
                {
                    "PluginID": one["PluginID"],
                    "ExternalID": one["ExternalID"],
                    "Staged": True,
                    "Targets": [{"AllocationID": use["AllocationID"], "State": "published"} for use in one["Claims"]],
                }
                for one in self.work()["Attachments"]
            ]
        )

    def snapshot(self, id: str, name: str) -> None:
        send(self.url, "volumes/snapshot?detach=true", {"Snapshots": [{"SourceVolumeID": id, "Name": name}]})
        self.answer()

    def die(self) -> None:
        """As when its heartbeats stay away."""
        send(self.url, f"node/{self.id}/status", {"Status": "down"})

    def measure(self, id: str, share: float, condition: str = "") -> None:
        """Report that so much of a mounted volume is used."""
        volume = send(self.url, f"volume/csi/{id}", method="GET")
        total, used = volume["Capacity"], int(volume["Capacity"] * share)
        usage = {"TotalBytes": total, "UsedBytes": used, "AvailableBytes": total - used}
        usage |= {"TotalInodes": 655_360, "UsedInodes": 21_480, "AvailableInodes": 633_880}
        measured = {key: volume[key] for key in ("PluginID", "ExternalID")} | {"Usage": usage, "Condition": condition}
        for kind in "usage", "conditions":
            self.own(f"node/{self.id}/{kind}", {"Volumes": [measured]})
