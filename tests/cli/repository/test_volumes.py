"""With --prune, the files are the whole truth for the volumes of their scope, and nothing outside it is touched."""

import pytest

from tests.cli.repository.helpers import BASE, SECRET, rules, volume, with_volumes
from volstore.registry.core.facts.values import facts_of
from volstore.registry.core.lifecycle.disks import lives

A, B = 'meta { owner = "a" }', 'meta { owner = "b" }'
OF_B = "--namespace=shop", '--filter=Meta.owner == "b"'
WRITER_ONLY = 'namespace "*" { capabilities = ["csi-read-volume", "csi-write-volume"] }\nplugin { policy = "read" }'


@pytest.mark.parametrize(
    ("text", "why"),
    [
        (volume("shop/db", "1", B), "the registered volume is outside the filter"),
        (volume("shop/db", "1", A), "the registered volume is outside the filter"),
        (volume("shop/new", "9"), "its file puts it outside the filter"),
        (volume("shop/own", "3", A), "its file puts it outside the filter"),
        (volume("billing/new", "9", B), "its file puts it outside the scope"),
        (volume("shop/new", "1", B), 'shop/db has the external ID "1" too'),
        (volume("shop/gone", "2", B), "the kept volume shop/gone, which is outside the scope"),
        (volume("shop/new", "1", B, "shares_disk = true", 'subdirectory = "x"'), "differs from that of shop/db"),
    ],
)
async def test_a_filter_keeps_repositories_apart(site, text, why):
    staying = volume("shop/db", "1", A), volume("shop/own", "3", B)
    await site.applied(with_volumes(*staying, volume("shop/gone", "2", A, SECRET)))
    await site.applied(with_volumes(*staying))
    assert why in await site.refused({"v.hcl": text}, *OF_B)


async def test_two_filters_narrow_what_is_pruned(site):
    files = with_volumes(volume("shop/a", "1", A, 'name = "x"'), volume("shop/b", "2", B, 'name = "x"'))
    await site.applied(files)
    new = {"v.hcl": volume("shop/c", "3", B, 'name = "x"')}
    assert await site.applied(new, *OF_B, '--filter=Name == "x"') == "- shop/b\n+ shop/c\n1 created, 1 deregistered\n"
    assert "sees ID, Name" in await site.refused(new, "--namespace=shop", "--filter=CurrentWriters == 0")


async def test_a_revert_brings_a_volume_and_its_namespace_back_with_the_secrets(site):
    flags = 'mount_options { mount_flags = ["noatime", "password=p"] }'
    await site.applied(with_volumes(volume("shop/db", "1", SECRET, flags)))
    exported = await site.export()
    assert 'mount_flags = ["noatime", "[REDACTED]"]' in exported["volumes/shop/db.hcl"]
    await site.applied({"billing.hcl": BASE["billing.hcl"]})
    assert "+ shop/db: brings the kept volume back\n" in await site.applied(exported)
    assert (await site("volume", "register", "git/volumes/shop/db.hcl")).code == 0
    row = site.state.volume("shop", "db")
    assert (row.secrets, row.mount_options.mount_flags) == ({"key": "hidden"}, ("noatime", "password=p"))
    assert not site.state.kept.rows


@pytest.mark.parametrize("commits", [[], [BASE]], ids=["at once", "by way of a deletion"])
async def test_a_move_keeps_the_secrets_and_ends_the_former_hold(site, commits):
    await site.applied(with_volumes(volume("shop/db", "1", SECRET)))
    for files in commits:
        await site.applied(files)
    shown = await site.applied(with_volumes(volume("billing/books", "1")))
    assert shown.startswith("~ billing/books: moves here from shop/db\n")
    assert site.state.volume("billing", "books").secrets == {"key": "hidden"}
    assert lives.owner(site.state, "nfs", "1") == "billing"
    former = await site.token_with("shop", rules("shop"))
    assert (await site("volume", "restore", "--namespace=shop", "db", token=former)).code == 1
    assert "Permission denied" in await site.refused(
        {"v.hcl": volume("shop/db", "1", "shares_disk = true")}, "--namespace=shop", token=former
    )


async def test_a_disk_that_another_scope_keeps_is_refused_with_a_cure_that_works(site):
    await site.applied(with_volumes(volume("shop/db", "1", SECRET)))
    await site.applied(BASE)
    files = {"v.hcl": volume("billing/db", "1")}
    cure = (await site.refused(files, "--namespace=billing")).partition("up with volstore ")[2].partition(" [")[0]
    words = cure.split()
    assert (await site(*(word for word in words if word != "--"))).code == 0
    await site.applied(files, "--namespace=billing")
    assert lives.owner(site.state, "nfs", "1") == "billing"


@pytest.mark.parametrize("text", [volume("shop/other", "1"), volume("shop/db", "2"), volume("shop/db", "1", SECRET)])
async def test_secrets_are_moved_and_compared_only_for_a_token_that_may_mount(site, text):
    await site.applied(with_volumes(volume("shop/db", "1", SECRET)))
    token = await site.token_with("writer", WRITER_ONLY)
    assert "csi-mount-volume" in await site.refused({"v.hcl": text}, "--kind=volume", token=token)


async def test_volumes_swap_their_disks_with_secrets_and_schedules(site):
    hourly, daily = 'snapshot_schedule = "every 1h, kept for 24h"', 'snapshot_schedule = "every 24h, kept for 48h"'
    await site.applied(with_volumes(volume("shop/a", "1", SECRET, hourly), volume("shop/b", "2", daily)))
    swapped = with_volumes(volume("shop/b", "1", hourly), volume("shop/a", "2", daily))
    assert (await site.applied(swapped)).endswith("2 moved, 3 unchanged\n")
    assert (site.state.volume("shop", "a").secrets, site.state.volume("shop", "b").secrets) == ({}, {"key": "hidden"})
    assert (await site.apply(swapped, "--dry-run")).code == 0


async def test_a_wrong_external_id_is_corrected_in_one_commit(site):
    await site.applied(with_volumes(volume("shop/db", "typo", SECRET)))
    shown = await site.applied(with_volumes(volume("shop/db", "right")))
    assert shown.startswith('~ shop/db: gets another disk, external_id "typo" → "right"\n')
    assert site.state.volume("shop", "db").secrets == {"key": "hidden"}
    assert [row.volume.external_id for row in site.state.kept] == ["typo"]


@pytest.mark.parametrize(
    "text", [volume("shop/other", "1"), volume("shop/db", "2"), volume("shop/db", "1", 'parameters { a = "1" }')]
)
async def test_a_volume_in_use_keeps_its_name_disk_and_claim(site, text):
    await site.applied(with_volumes(volume("shop/db", "1")))
    assert (await site("volume", "claim", "--namespace=shop", "--holder=app", "--mode=write", "db")).code == 0
    assert "claimed by" in await site.refused(with_volumes(text))
    await site.applied(with_volumes(volume("shop/db", "1", A)))
    assert site.state.volume("shop", "db").write_claims


@pytest.mark.parametrize(
    "line",
    [
        'name = "n"',
        'failover = "automatic"',
        "protected = false",
        'capacity_max = "2GiB"',
        'context { a = "1" }',
        'backup_pause = "5s"',
        'mount_options { mount_flags = ["ro"] }',
        'topology_request { required { topology { segments { z = "a" } } } }',
    ],
)
async def test_a_lost_line_is_drift(site, line):
    plain = with_volumes(volume("shop/db", "1"))
    await site.applied(plain)
    exported = await site.export()
    await site.applied(with_volumes(volume("shop/db", "1", line)))
    assert (await site.apply(plain, "--dry-run")).code == 2
    await site.applied(plain)
    assert await site.export() == exported


@pytest.mark.parametrize(
    "line",
    [
        'backup_schedule = "off"',
        'snapshot_schedule = "every 1h, kept for 720h"',
        "protected = true",
        'subdirectory = "data"',
        'mount_options { mount_flags = ["ro", "password=p"] }',
    ],
)
async def test_a_lost_safeguard_is_refused_with_lines_that_work(site, line):
    await site.applied(with_volumes(volume("shop/db", "1", line)))
    told = (await site.refused(with_volumes(volume("shop/db", "1")))).partition("; write: ")[2].rpartition(" [git")[0]
    keep, _, drop = told.partition(". To drop that on purpose, write ")
    assert "password" not in told
    assert (await site.apply(with_volumes(volume("shop/db", "1", keep)), "--dry-run")).code == 0
    await site.applied(with_volumes(volume("shop/db", "1", drop)))
    row = site.state.volume("shop", "db")
    assert (set(facts_of(site.state, row).values()) - {"false"}, row.mount_options) == (set(), None)


async def test_the_order_of_a_set_means_nothing(site):
    def placed(kind, zones):
        inner = " ".join(f'topology {{ segments {{ z = "{zone}" }} }}' for zone in zones)
        return f"topology_request {{ {kind} {{ {inner} }} }}"

    modes = [
        f'capability {{ access_mode = "multi-node-{it}", attachment_mode = "file-system" }}'
        for it in ("reader-only", "multi-writer")
    ]
    await site.applied(
        with_volumes(volume("shop/db", "1", *modes, placed("required", "ab"), placed("preferred", "ab")))
    )
    for preferred, code in (("ab", 0), ("ba", 2)):
        text = volume("shop/db", "1", *modes[::-1], placed("required", "ba"), placed("preferred", preferred))
        assert (await site.apply(with_volumes(text), "--dry-run")).code == code


async def test_shares_with_one_external_id_get_a_cure_that_works(site):
    shares = [volume(f"shop/{id}", "nfs", f'context {{ share = "/export/{id}" }}') for id in "ab"]
    cure = (await site.refused(with_volumes(*shares))).partition("NFS or SMB, write ")[2].partition(". ")[0]
    await site.applied(with_volumes(shares[0], shares[1].replace('external_id = "nfs"', cure)))
    for id in "ab":
        assert (await site("volume", "claim", "--namespace=shop", f"--holder={id}", "--mode=write", id)).code == 0


async def test_a_disk_keeps_its_owner_in_a_rebuilt_registry(sites):
    first, second = await sites(), await sites()
    await first.applied(with_volumes(volume("billing/db", "1", "shares_disk = true"), volume("shop/db", "1")))
    await second.applied(await first.export())
    assert lives.owner(second.state, "nfs", "1") == "shop"


async def test_large_repositories_are_sieved_and_applied_in_parts(site, monkeypatch):
    monkeypatch.setattr("volstore.protocol.plans.MOST_CHANGES", 2)
    monkeypatch.setattr("volstore.cli.repository.planning._MOST_BYTES", 1)
    volumes = [volume(f"shop/v{number}", number, A) for number in range(5)]
    assert "only 2 of its 8 changes" in await site.refused(with_volumes(*volumes), "--out=plan.json")
    assert (await site.applied(with_volumes(*volumes))).endswith("8 created\n")
    shown = await site.applied(with_volumes(volume("shop/v0", 0), *volumes[1:4]))
    assert shown == '- shop/v4\n~ shop/v0: meta.owner "a" → nothing\n1 changed, 1 deregistered, 6 unchanged\n'


async def test_a_namespace_and_a_class_are_renamed_with_their_volumes(site):
    def files(name, *lines):
        team = {"ns.hcl": f'name = "{name}"', "c.hcl": f'class "{name}" {{ plugin_id = "nfs" }}', "p.hcl": rules(name)}
        return team | {"nfs.hcl": BASE["nfs.hcl"], "v.hcl": volume(f"{name}/db", "1", f'class = "{name}"', *lines)}

    await site.applied(files("shop", SECRET))
    exported = await site.export()
    await site.applied(files("store"))
    assert (site.state.namespace("shop"), site.state.volume("store", "db").secrets) == (None, {"key": "hidden"})
    await site.applied(exported)
    assert (await site.export(), site.state.volume("shop", "db").secrets) == (exported, {"key": "hidden"})


async def test_two_volumes_of_one_disk_go_and_come_back(site):
    files = with_volumes(
        volume("shop/a", "1", SECRET), volume("shop/b", "1", "shares_disk = true", 'secrets { b = "1" }')
    )
    await site.applied(files)
    assert "its secrets are lost" in (await site.apply(with_volumes(files["v0.hcl"]), "--dry-run")).stderr
    exported = await site.export()
    await site.applied(BASE)
    await site.applied(exported)
    assert [site.state.volume("shop", id).secrets for id in "ab"] == [{"key": "hidden"}, {"b": "1"}]
