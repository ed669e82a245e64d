"""Before a start, the binds on a volume are made and given to the container's user."""

import json
import os
from types import SimpleNamespace

import pytest

from volstore.hosts.layout import folders


@pytest.fixture
def owners(tmp_path, monkeypatch):
    """Returns the owner that each path gets. All that exists belongs to root."""
    given = {}

    async def run(words):
        return json.dumps([{"Config": {"User": "70:71"}}])

    async def call(function, *arguments):
        return function(*arguments)

    async def prepare(*binds):
        command = ["docker", "run", *(f"-v{tmp_path}/{bind}" for bind in binds), "app"]
        known = {"paths": {"db": str(tmp_path)}, "volume": "db", "on_start": "", "on_stop": "", "user": None}
        service = SimpleNamespace(command=command, compose=None, **known)
        await folders.prepare(service, SimpleNamespace(run=run), SimpleNamespace(call=call), service.paths)
        return given

    def chown(descriptor, *owner):
        given[os.path.relpath(os.path.realpath(f"/proc/self/fd/{descriptor}"), tmp_path)] = owner

    system = vars(os) | {"fchown": chown, "fstat": lambda _: SimpleNamespace(st_uid=0)}
    monkeypatch.setattr(folders, "os", SimpleNamespace(**system))
    return prepare


async def test_missing_and_empty_folders_go_to_the_user_and_a_file_is_made_as_a_file(tmp_path, owners):
    (tmp_path / "empty").mkdir()
    found = await owners(":/top", "a/b:/b", "empty:/e", "read:/r:ro", "acme.json:/acme.json")
    assert found == dict.fromkeys((".", "a/b", "empty", "acme.json"), (70, 71)) | {"read": (-1, -1)}
    assert (tmp_path / "acme.json").stat().st_mode == 0o100600


async def test_a_folder_with_files_and_a_link_stay_as_they_are(tmp_path, owners):
    (tmp_path / "full/inside").mkdir(parents=True)
    (tmp_path / "link").symlink_to("full/inside")
    assert await owners("full:/a", "link:/b", "link/more:/c") == {}
    assert list((tmp_path / "full/inside").iterdir()) == []
