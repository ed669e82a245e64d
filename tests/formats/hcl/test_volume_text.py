"""Written volumes are read back unchanged."""

import json
from typing import Any

from hypothesis import given
from hypothesis import strategies as st

from volstore.formats.hcl import volume_file
from volstore.formats.hcl.volume_file import definition, parse

FULL = {
    "ID": "db1",
    "Name": "database",
    "Namespace": "prod",
    "ExternalID": "vol-1",
    "PluginID": "ebs",
    "RequestedCapacityMin": 10 << 30,
    "RequestedCapacityMax": 20_000_000_001,
    "RequestedCapabilities": [{"AccessMode": "single-node-writer", "AttachmentMode": "file-system"}],
    "MountOptions": {"FSType": "ext4", "MountFlags": ["noatime"]},
    "RequestedTopologies": {"Required": [{"Segments": {"zone": "a"}}, {"Segments": {"zone": "b"}}]},
    "Topologies": [{"Segments": {"zone": "a"}}],
    "Parameters": {"type": "gp3"},
    "Secrets": {"a key": 'x"${y}"'},
}

_texts = st.text(st.characters(exclude_categories=["Cs"]) | st.sampled_from('$${}"\\\n'), max_size=12)
_some = _texts.filter(bool)
_map = st.dictionaries(_texts, _texts, min_size=1, max_size=3)
_topologies = st.lists(st.fixed_dictionaries({"Segments": _map}), min_size=1, max_size=2)
_volumes = st.fixed_dictionaries(
    {"ID": _some, "Namespace": _some},
    optional={
        "Name": _some,
        "Capacity": st.integers(1, 2**63 - 1),
        "RequestedCapacityMin": st.integers(1, 2**63 - 1) | st.sampled_from((1 << 40, 3 << 20, 1000)),
        "RequestedCapabilities": st.lists(
            st.fixed_dictionaries({"AccessMode": _some, "AttachmentMode": _some}), min_size=1, max_size=2
        ),
        "MountOptions": st.fixed_dictionaries({"MountFlags": st.lists(_texts, min_size=1, max_size=2)}),
        "Topologies": _topologies,
        "RequestedTopologies": st.fixed_dictionaries({"Required": _topologies, "Preferred": _topologies}),
        "Secrets": _map.filter(lambda secrets: "[REDACTED]" not in secrets.values()),  # a file with that is refused
        "Context": _map,
    },
)


@given(st.lists(_volumes, min_size=1, max_size=3, unique_by=lambda one: (one["Namespace"], one["ID"])))
def test_any_volume_is_read_back_as_it_was_written(volumes: list[dict[str, Any]]) -> None:
    assert parse("\n".join(map(volume_file.as_block, volumes)), "many.hcl").volumes == volumes
    assert parse(volume_file.as_hcl(volumes[0]), "one.hcl").volumes == volumes[:1]
    assert parse(volume_file.as_json(volumes), "many.json").volumes == volumes


def test_one_volume_is_written_as_nomads_own_files_are() -> None:
    assert (
        volume_file.as_hcl(FULL)
        == """\
id           = "db1"
type         = "csi"
name         = "database"
namespace    = "prod"
external_id  = "vol-1"
plugin_id    = "ebs"
capacity_min = "10GiB"
capacity_max = 20000000001

capability {
  access_mode     = "single-node-writer"
  attachment_mode = "file-system"
}

mount_options {
  fs_type     = "ext4"
  mount_flags = ["noatime"]
}

topology_request {
  required {
    topology {
      segments {
        "zone" = "a"
      }
    }
    topology {
      segments {
        "zone" = "b"
      }
    }
  }
}

topologies {
  segments {
    "zone" = "a"
  }
}

parameters {
  "type" = "gp3"
}

secrets {
  "a key" = "x\\"\\u0024{y}\\""
}
"""
    )


def test_a_field_that_an_answer_computes_or_leaves_empty_is_no_part_of_the_definition() -> None:
    answer = {
        "Name": "",
        "Schedulable": True,
        "AccessMode": "single-node-writer",
        "AttachmentMode": "file-system",
        "MountOptions": {"FSType": "", "MountFlags": ["[REDACTED]"]},
        "RequestedTopologies": {"Required": [{"Segments": {"zone": "a"}}], "Preferred": None},
        "Topologies": [{"Segments": {"zone": "a"}}],
        "Secrets": None,
        "Context": {"empty": ""},
    }
    assert definition({**answer, "ID": "v"}) == {
        "ID": "v",
        "RequestedCapabilities": [{"AccessMode": "single-node-writer", "AttachmentMode": "file-system"}],
        "MountOptions": {"MountFlags": ["[REDACTED]"]},
        "RequestedTopologies": {"Required": [{"Segments": {"zone": "a"}}]},
        "Context": {"empty": ""},
    }


def test_flat_topologies_are_written_as_segments() -> None:
    topologies = [{"zone": "a"}, {"Segments": None}]
    read = parse(volume_file.as_hcl({"ID": "v", "Topologies": topologies}), "v.hcl").volumes
    assert read == [{"ID": "v", "Topologies": [{"Segments": {"zone": "a"}}, {"Segments": {}}]}]
    assert json.loads(volume_file.as_json([{"Topologies": topologies}]))["Volumes"] == [{"Topologies": topologies}]
