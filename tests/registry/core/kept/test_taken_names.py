"""\"Not found\" is not \"new\": no create makes an empty disk in the place of one that is kept."""

from tests.registry.core.kept.conftest import Site
from tests.registry.core.lifecycle.fleet import wanted
from tests.registry.core.machine import fingerprint
from volstore.protocol import refusals
from volstore.registry.core.attachments.rows import UnexpectedMount
from volstore.registry.core.facts.commands import SetFacts
from volstore.registry.core.facts.values import own_facts
from volstore.registry.core.kept.commands import DeleteKept, ForgetKept, RestoreVolume
from volstore.registry.core.lifecycle.actions.first_use import CreateAtFirstUse
from volstore.registry.core.lifecycle.commands import CreateVolumes, DeleteVolume
from volstore.registry.core.namespaces.commands import DeleteNamespace, PutNamespace
from volstore.registry.core.volumes.commands import DeregisterVolume, RegisterVolumes
from volstore.registry.core.volumes.rows import Volume

DB = "default", "db"
FACTS = {"failover": "manual", "snapshot_schedule": "every 6h, kept for 168h"}


def test_first_use_after_a_deregister_is_refused_and_a_restore_brings_all_back(site):
    before = site.made("rows")
    site.done(SetFacts(*DB, FACTS))
    site.done(DeregisterVolume(*DB))
    refused = site.first_use()
    assert (refused.status, site.reason(refused)) == (409, refusals.DISK_KEPT)
    assert "volstore volume restore -- db" in refused.text
    site.done(RestoreVolume(*DB))
    assert (site.read(), site.kept(), own_facts(site.state, site.volume("db"))) == ("rows", [], FACTS)
    assert site.volume("db").requested_capabilities == before.requested_capabilities


def test_a_disk_that_was_only_registered_holds_its_name_too(site):
    site.done(RegisterVolumes((wanted("db", external_id="from-nomad"),)))
    site.done(DeregisterVolume(*DB))
    assert site.first_use().status == site.do(CreateVolumes((wanted("db"),))).status == 409
    site.done(RestoreVolume(*DB))
    assert site.volume("db").secrets == {"key": "hush"}


def test_its_file_takes_a_kept_disk_back_or_is_refused(site):
    """In the second namespace the driver knows the disk under a generated name."""
    site.done(PutNamespace("lab"))
    for namespace in ("default", "lab"):
        site.create("db", namespace=namespace)
        site.write(namespace, namespace=namespace)
        site.done(SetFacts(namespace, "db", FACTS))
        site.done(DeregisterVolume(namespace, "db"))
    assert site.do(CreateVolumes((wanted("db", name="other"),))).status == 409
    assert own_facts(site.state, site.create("db")) == FACTS
    assert "restore --namespace=lab -- db" in site.do(CreateVolumes((wanted("db", namespace="lab"),))).text
    assert (site.read(), site.data_at_the_driver()) == ("default", ["default", "lab"])


def test_a_disk_that_is_registered_under_another_id_frees_the_name(site):
    disk = site.made("rows").external_id
    site.done(DeregisterVolume(*DB))
    site.done(RegisterVolumes((wanted("renamed", external_id=disk),)))
    assert (site.kept(), site.first_use().status, site.read("renamed")) == ([], 200, "rows")


def test_a_kept_disk_is_deleted_or_forgotten_to_begin_afresh(site):
    for id, class_name in (("a", "plain"), ("b", "fast"), ("c", "plain")):
        site.made(id, id, class_name)
        site.done(DeregisterVolume("default", id))
    assert "volume kept delete -- a" in site.do(DeleteVolume("default", "a")).text
    site.ask(DeleteKept("default", "a"))
    site.ask(DeleteKept("default", "b"))
    site.done(ForgetKept("default", "c"))
    assert (site.kept(), site.data_at_the_driver()) == ([("b", "deleted")], ["b", "c"])
    assert [site.first_use(id).status for id in "abc"] == [200, 200, 200]
    site.back_to(site.backup())
    assert site.kept() == [("b", "deleted")]


def test_a_kept_volume_outlasts_its_namespace(site):
    site.done(PutNamespace("lab"))
    site.made("rows", namespace="lab")
    site.done(DeregisterVolume("lab", "db"))
    site.done(DeleteNamespace("lab"))
    assert "make it again first" in site.do(RestoreVolume("lab", "db")).text
    site.done(PutNamespace("lab"))
    site.done(RestoreVolume("lab", "db"))
    assert site.read(namespace="lab") == "rows"


def test_a_file_that_gets_another_disk_than_the_kept_one_is_refused():
    site = Site()
    site.create("db", parameters={"share": "/old"})
    site.write("rows")
    site.done(DeregisterVolume(*DB))
    site.driver.disks["id-1"].name = "on the old share"
    id = site.begun(CreateVolumes((wanted("db", parameters={"share": "/new"}),)))
    site.work()
    assert (site.state.volume(*DB), "volume restore" in site.operation(id).error) == (None, True)
    site.done(RestoreVolume(*DB))
    assert site.read() == "rows"


def test_a_volume_that_only_a_scheduler_mounts_is_kept_too(site):
    site.report("n9", node_plugins={"other": fingerprint()})
    site.done(RegisterVolumes((wanted("db", plugin_id="other", external_id="x"),)))
    site.done(DeregisterVolume(*DB))
    assert site.kept() == [("db", "deregistered")]


def test_a_rebuilt_cluster_creates_nothing_at_first_use_while_a_host_may_have_the_name(site):
    backup = site.backup()
    disk = site.made("rows").external_id
    rebuilt = site.rebuilt()
    rebuilt.restore(backup, foreign=True)
    assert rebuilt.reason(rebuilt.first_use()) == refusals.NOT_YET
    rebuilt.hosts_report(unexpected=(UnexpectedMount("/srv/db", "p", disk),))
    assert disk in rebuilt.first_use().text
    assert disk in rebuilt.do(CreateVolumes((Volume("db"),), classes={DB: "fast"})).text
    rebuilt.done(RegisterVolumes((wanted("db", external_id=disk),)))
    assert (rebuilt.first_use("new").status, rebuilt.read()) == (200, "rows")


def test_a_clone_of_a_volume_without_a_disk_is_no_empty_volume(site):
    site.done(RegisterVolumes((wanted("db", external_id=""),)))
    assert "no disk to clone" in site.do(CreateAtFirstUse("default", "copy", class_name="plain", clone="db")).text
