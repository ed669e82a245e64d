"""The links to block volumes."""

from pathlib import Path

from tests.hosts.csi.fleet import Fleet
from tests.hosts.csi.world import needs_root
from tests.hosts.node.helpers import nothing_left, one_host
from volstore.hosts.node.host.device_links import DeviceLinks
from volstore.hosts.node.reconcile.paths import Paths
from volstore.hosts.node.reconcile.record import Record, Target
from volstore.protocol.reports import AttachmentReport, HostReport, TargetReport


def test_links_stay_in_their_directory_and_the_next_agent_removes_only_its_own(tmp_path: Path) -> None:
    paths = Paths("/base")
    targets = {
        item: Target(allocation_id=item, namespace="ns", volume_id=id, read_only=item == "reads")
        for item, id in {"reads": "../a", "writes": "../a", "dots": "..", "long": "x" * 300, "taken": "file"}.items()
    }
    record = Record(plugin_id="p", external_id="e", block=True, boot_id="b", targets=targets)
    published = [TargetReport(allocation_id=item, state="published") for item in targets]

    def start_with(*volumes: AttachmentReport) -> list[str]:
        report = HostReport(boot_id="b", work_index=1, attachments=list(volumes), unexpected=[])
        DeviceLinks(tmp_path, paths).follow(report, {record.key: record})
        return sorted(path.name for path in tmp_path.glob("ns/*"))

    (tmp_path / "ns").mkdir()
    (tmp_path / "ns/file").write_text("precious")
    (tmp_path / "ns/other").symlink_to("/base2/p/x")
    volume = AttachmentReport(plugin_id="p", external_id="e", staged=False, targets=published)
    assert start_with(volume) == ["%2E%2E", "..%2Fa", "file", "other", "x" * 200 + "+0d4e2ca9e9cbced7a7a5380eb29e1a37"]
    assert str((tmp_path / "ns/..%2Fa").readlink()) == paths.target(record.key, "writes")
    assert start_with() == ["file", "other"]
    assert (tmp_path / "ns/file").read_text() == "precious"


def test_a_link_takes_nobodys_place_and_comes_once_its_place_is_free(tmp_path: Path) -> None:
    target = Target(allocation_id="a", namespace="ns", volume_id="v", read_only=False)
    record = Record(plugin_id="p", external_id="e", block=True, boot_id="b", targets={"a": target})
    published = [TargetReport(allocation_id="a", state="published")]
    volume = AttachmentReport(plugin_id="p", external_id="e", staged=False, targets=published)
    report = HostReport(boot_id="b", work_index=1, attachments=[volume], unexpected=[])
    links, link = DeviceLinks(tmp_path, Paths("/base")), tmp_path / "ns/v"
    link.parent.mkdir()
    link.symlink_to(tmp_path)
    for place in (tmp_path, "/base", "/base"):
        links.follow(report, {record.key: record})
        assert link.readlink().is_relative_to(place)
        link.unlink()


@needs_root
def test_a_block_volume_has_its_link_while_it_is_mounted(fleet: Fleet) -> None:
    host = one_host(fleet)
    fleet.disk("d.img")
    host.mount(volume="d.img")
    is_device = (host.root / "dev/default/d.img").is_block_device()
    host.unmount(volume="d.img")
    assert is_device
    nothing_left(host)
