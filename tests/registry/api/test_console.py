"""The console's files: below a name for each build, cached for ever, compressed, with a policy that allows only
them."""

import gzip
import re
from collections.abc import AsyncIterator
from dataclasses import replace
from urllib.parse import urljoin

import pytest

from tests.registry.http.conftest import SETTINGS, Api, serve


@pytest.fixture
async def without() -> AsyncIterator[Api]:
    async for served in serve(replace(SETTINGS, ui=False)):
        yield served


@pytest.mark.parametrize(
    ("path", "place"),
    [
        ("/", "ui/"),
        ("/ui", "ui/"),
        ("/?ott=a-b", "ui/#once=a-b"),  # as `nomad ui -authenticate` opens it
        ("/ui/?ott=a-b", "./#once=a-b"),
        ("/ui/clients/n1?ott=%23%0d%0a", "../#once=%23%0D%0A/nodes/n1"),
    ],
)
async def test_a_browser_is_sent_to_the_console(api: Api, path: str, place: str) -> None:
    async with api.request("GET", path, allow_redirects=False) as response:
        assert (response.status, response.headers["Location"]) == (307, place)


@pytest.mark.parametrize(
    ("path", "page"),
    [
        ("/ui/clients", "/ui/#/nodes"),
        ("/ui/clients/d5000001-0000-4000-8000-000000000001", "/ui/#/nodes/d5000001-0000-4000-8000-000000000001"),
        ("/ui/allocations/a%20b?namespace=*", "/ui/#/allocations/a%20b"),
        ("/ui/jobs/csi@default", "/ui/#/"),
        ("/ui/servers", "/ui/#/"),
    ],
)
async def test_links_that_nomads_command_line_prints_lead_to_the_console(api: Api, path: str, page: str) -> None:
    async with api.request("GET", path, allow_redirects=False) as response:
        assert (response.status, urljoin(path, response.headers["Location"])) == (307, page)


async def test_the_page_names_files_that_are_there_and_may_be_kept_for_ever(api: Api) -> None:
    status, headers, page = await api.get("/ui/")
    assert (status, headers["Cache-Control"]) == (200, "no-cache")
    names = re.findall(r'(?:src|href)="([^"]+)"', page)
    assert len(names) > 10
    for name in names:
        status, headers, _ = await api.get(f"/ui/{name}")
        assert (status, headers["Cache-Control"]) == (200, "public, max-age=31536000, immutable"), name


async def test_the_page_gets_the_members_and_can_ask_for_them_again(api: Api) -> None:
    ((name, address),) = api.registry.cluster().addresses.items()
    assert f'data-members="{name}={address}"' in (await api.get("/ui/"))[2]
    assert (await api.get("/ui/members"))[0::2] == (200, f"{name}={address}")


async def test_nothing_but_own_files_may_run(api: Api) -> None:
    _, headers, page = await api.get("/ui/")
    policy = headers["Content-Security-Policy"]
    assert policy.startswith("default-src 'none'; script-src 'self';")
    assert "frame-ancestors 'none'" in policy
    assert "unsafe" not in policy
    assert (headers["X-Content-Type-Options"], headers["Referrer-Policy"]) == ("nosniff", "no-referrer")
    assert re.findall(r"<script(?![^>]* src=)|<style| style=| on\w+=", page) == []


async def test_files_are_packed_for_those_who_take_it(api: Api) -> None:
    _, _, page = await api.get("/ui/")
    name = re.search(r'src="([^"]+)"', page)
    assert name is not None
    contents = []
    for accepted in ("gzip", "identity"):
        async with api.request("GET", f"/ui/{name[1]}", headers={"Accept-Encoding": accepted}) as response:
            assert response.headers.get("Content-Encoding", "identity") == accepted
            assert response.headers["Vary"] == "Accept-Encoding"
            contents.append(await response.read())
    assert contents[0] == contents[1]
    assert len(gzip.compress(contents[0])) < len(contents[0])


@pytest.mark.parametrize(
    "path", ["/ui/0123456789abcdef/main.js", "/ui/x/..%2f__init__.py", "/ui/a/b/c/d", "/ui/main.js"]
)
async def test_a_file_that_is_no_file_of_this_build_is_not_there(api: Api, path: str) -> None:
    assert (await api.get(path))[0] == 404


async def test_the_console_can_be_left_out(without: Api) -> None:
    assert [(await without.get(path))[0] for path in ("/", "/ui/")] == [404, 404]
