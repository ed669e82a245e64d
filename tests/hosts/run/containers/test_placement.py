"""Whether a service's containers have their data on its volume. tests/real_hosts has the real engines."""

import pytest

from volstore.hosts.run.containers.inspection import Facts
from volstore.hosts.run.containers.placement import Verdict, View, verdict_on
from volstore.linux.engines.containers import Container

UNNAMED = "0" * 64


def container(name, *mounts):
    known = {"container": Container("docker", name), "name": name, "mounts": mounts, "is_removed": True}
    return Facts(**dict.fromkeys(Facts._fields) | known | {"started": -60})


def judge(paths, found, shown, **more):
    return verdict_on(View(paths, found, shown, **more))


def compare(db, own, held, **more):
    """Judge a container on a host whose declarations differ from those of the last holder, whose image was "old"."""
    how = {"held": held, "held_images": ["old"], "is_guarded": True} | more
    return judge({"pg": "/srv/pg"}, [db], {db.container: own}, **how)


def bind(source, target):
    return {"Source": source, "Destination": target, "RW": True}


def local(name, target):
    return bind("/var/lib/docker/volumes/x/_data", target) | {"Driver": "local", "Name": name}


@pytest.mark.parametrize(
    ("mounts", "points", "words", "would_delete"),
    [
        ([bind("/srv/pg", "/data"), local("0" * 64, "/cache")], ["/data"], "", False),
        ([local("bound", "/data"), local("bound-too", "/data/wal")], ["/data", "/data/wal"], "", False),
        ([bind("/srv", "/srv")], [], "", False),
        ([bind("/srv/pg", "/pg"), local("0" * 64, "/pg/data")], ["/pg"], "hides volume pg at /pg/data", True),
        ([bind("/srv/pg", "/pg"), local("named", "/pg/data")], ["/pg"], "docker cp db:/pg/data", False),
        ([bind("/srv/pg2", "/data")], [], "no container mounts volume pg, which is at /srv/pg", True),
        ([bind("/pgdata", "/data")], [], "docker cp db:/data", True),
    ],
)
def test_a_running_container_is_judged_by_its_mounts(mounts, points, words, would_delete):
    db = container("db", *mounts)
    verdict = judge({"pg": "/srv/pg"}, [db], {db.container: dict.fromkeys(points, "pg")})
    assert (words in verdict.misplaced, bool(verdict.misplaced), verdict.would_delete) == (
        True,
        bool(words),
        would_delete,
    )


@pytest.mark.parametrize(
    ("mount", "expected"), [(bind("/srv/pg/data", "/data"), Verdict()), (local("x", "/data"), None)]
)
def test_a_container_that_has_yet_to_start_causes_no_false_alarm(mount, expected):
    web, db = container("web"), container("db", mount)
    assert judge({"pg": "/srv/pg"}, [web, db], {}) is None
    assert judge({"pg": "/srv/pg"}, [web, db], {web.container: {}}) == expected


@pytest.mark.parametrize(
    ("target", "shown", "status", "finding"),
    [
        ("/data", {}, "running", "link /data"),
        ("/data", {"/files": "pg/files"}, "running", "link /data"),
        ("/data", {"/data": "pg/elsewhere"}, "running", ""),
        ("/data/", {"/data": "pg/elsewhere"}, "running", ""),
        ("/data", {"/behind/the/images/link": "pg/data"}, "running", ""),
        ("/data", {}, "exited", ""),
        ("/var/log/pg", {}, "running", ""),
    ],
)
def test_a_link_that_leads_a_bind_out_of_the_volume_refuses_a_move(target, shown, status, finding):
    db = container("db", bind("/srv/pg/data", target))._replace(status=status)
    verdict = judge({"pg": "/srv/pg"}, [db], {db.container: shown})
    assert (verdict.finding, verdict.would_delete, verdict.lacking) == (finding, bool(finding), ())


@pytest.mark.parametrize(
    ("own", "image", "declares", "lacks"),
    [
        ({"/pg/data": "pg"}, "old", False, False),
        ({"/pg": "pg"}, "new", False, False),
        ({"/typo": "pg"}, "old", False, True),
        ({"/typo": "pg"}, "new", True, True),
        ({"/pg/data": "pg/folder"}, "new", False, True),
        ({"/pg/data": "pg/folder", "/log": "pg/log"}, "old", False, True),
        ({"/pg/data/pg": "pg"}, "old", False, True),
    ],
)
def test_a_container_must_have_the_volume_where_the_last_holders_had_it(own, image, declares, lacks):
    db = container("db", *[local("0" * 64, "/pg/data")] * declares)._replace(image_id=image)
    assert bool(compare(db, own, {"/pg/data": "pg", "/log": "pg/log"}).lacking) is lacks
    assert not compare(db, own, {"/pg/data": "pg", "/log": "pg/log"}, is_guarded=False).lacking


@pytest.mark.parametrize(("source", "lacks"), [("/srv/pg/live/cert", False), ("/srv/pg/cert2", True), ("/link", True)])
def test_a_link_on_the_volume_may_have_another_target_than_the_last_holder_saw(source, lacks):
    db = container("db", bind(source, "/cert"))
    assert bool(compare(db, {"/cert": "pg/cert2"}, {"/cert": "pg/cert1"}).lacking) is lacks


@pytest.mark.parametrize("mount", [bind("/srv", "/pg/data"), local("named", "/pg/data")])
def test_a_new_image_must_have_nothing_else_where_the_last_holders_had_the_volume(mount):
    db = container("db", mount)._replace(image_id="new")
    assert compare(db, {"/pg/data/pg": "pg"}, {"/pg/data": "pg"}).lacking == ["pg"]


@pytest.mark.parametrize(
    ("point", "unnamed", "is_filled", "age", "expected"),
    [
        ("/typo", "/data", True, 1, True),
        ("/data/deeper", "/data", True, 1, True),
        ("/typo", "/data", False, 1, None),
        ("/elsewhere", "/data", False, 11, False),
        ("/uploads", "/tmp", True, 1, False),
    ],
)
def test_an_unnamed_volume_must_not_be_used_in_place_of_the_services(point, unnamed, is_filled, age, expected):
    db = container("db", local("0" * 64, unnamed))._replace(started=0)
    verdict = judge({}, [db], {db.container: {point: "pg"}}, filled=[UNNAMED] * is_filled, now=age)
    assert (None if verdict.is_in_doubt else verdict.would_delete) is expected


@pytest.mark.parametrize(("is_removed", "lies_in"), [(False, f"docker volume {UNNAMED}"), (True, "")])
def test_the_volume_with_the_misplaced_data_is_named_if_it_outlasts_its_container(is_removed, lies_in):
    db = container("db", bind("/srv/pg", "/pg/data"), local(UNNAMED, "/pg"))._replace(is_removed=is_removed)
    verdict = judge({"pg": "/srv/pg"}, [db], {db.container: {"/pg/data": "pg"}}, filled=[UNNAMED])
    assert (verdict.lies_in, UNNAMED in verdict.misplaced) == (lies_in, not is_removed)


@pytest.mark.parametrize("shown", [{"/data": "pg"}, {}])
def test_of_an_images_two_volumes_the_one_with_files_is_named(shown):
    mounts = bind("/srv/pg" if shown else "/srv/gp", "/data"), local("1" * 64, "/data/configdb")
    mongo = container("db", *mounts, local(UNNAMED, "/data/db"))._replace(is_removed=False)
    verdict = judge({"pg": "/srv/pg"}, [mongo], {mongo.container: shown}, filled=[UNNAMED])
    assert (verdict.lies_in, "docker cp db:/data/db " in verdict.misplaced) == (f"docker volume {UNNAMED}", True)


def test_an_accepted_finding_hides_no_other():
    mounts = bind("/srv/pg", "/pg"), local("1" * 64, "/pg/cache"), local("2" * 64, "/cache"), local(UNNAMED, "/data")
    db, paths, accepted = container("db", *mounts), {"pg": "/srv/pg", "dumps": "/srv/dumps"}, []
    for _ in range(5):
        verdict = judge(paths, [db], {db.container: {"/pg": "pg"}}, filled=["2" * 64, UNNAMED], accepted=accepted)
        accepted.append(verdict.finding)
    assert accepted == ["hidden /pg/cache", "unmounted dumps", "unnamed /cache", "unnamed /data", ""]
