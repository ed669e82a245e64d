"""The example files that `volume init` writes. A server in --dev mode accepts them unchanged."""

SAMPLE_HCL = """\
# A volume for `volstore volume apply` (and `nomad volume register`).
type = "csi"

# The name for volstore and for jobs, unique in its namespace.
id   = "database-disk"
name = "disk of the database"
# namespace = "default"

# The storage provider's name for it.
external_id = "vol-0a1b2c3d"

# The plugin that serves it; `volstore plugin status` lists them.
plugin_id = "plugin-id1"

# The requested size; stored for the record.
capacity_min = "10GiB"
capacity_max = "20G"

# The allowed uses, one block each. access_mode is one of single-node-reader-only, single-node-writer,
# multi-node-reader-only, multi-node-single-writer, multi-node-multi-writer; attachment_mode is file-system or
# block-device.
capability {
  access_mode     = "single-node-writer"
  attachment_mode = "file-system"
}
capability {
  access_mode     = "single-node-reader-only"
  attachment_mode = "block-device"
}

# Options for mounting the file system. Never shown again.
mount_options {
  fs_type     = "ext4"
  mount_flags = ["noatime"]
}

# Labels for people and for filters. The plugin doesn't get them.
# meta {
#   owner = "billing"
# }

# Values for the plugin. Secrets are never shown again.
secrets {
  example_secret = "change-me"
}
parameters {
  kind = "ssd"
}
context {
  endpoint = "http://192.0.2.1:9425"
}

# The parts of the cluster that can reach it.
topology_request {
  required {
    topology { segments { rack = "R1" } }
    topology { segments { rack = "R2", zone = "us-east-1a" } }
  }
  preferred {
    topology { segments { rack = "R1" } }
  }
}
"""

SAMPLE_JSON = """\
{
  "type": "csi",
  "id": "database-disk",
  "name": "disk of the database",
  "external_id": "vol-0a1b2c3d",
  "plugin_id": "plugin-id1",
  "capacity_min": "10GiB",
  "capacity_max": "20G",
  "capability": [
    {
      "access_mode": "single-node-writer",
      "attachment_mode": "file-system"
    },
    {
      "access_mode": "single-node-reader-only",
      "attachment_mode": "block-device"
    }
  ],
  "mount_options": {
    "fs_type": "ext4",
    "mount_flags": ["noatime"]
  },
  "secrets": {
    "example_secret": "change-me"
  },
  "parameters": {
    "kind": "ssd"
  },
  "context": {
    "endpoint": "http://192.0.2.1:9425"
  },
  "topology_request": {
    "required": [
      {
        "topology": [
          { "segments": { "rack": "R1" } },
          { "segments": { "rack": "R2", "zone": "us-east-1a" } }
        ]
      }
    ],
    "preferred": [
      {
        "topology": [{ "segments": { "rack": "R1" } }]
      }
    ]
  }
}
"""


# These are the examples of `volume init --type=host`. A cluster with a node agent accepts them unchanged.


HOST_HCL = """\
# A host volume for `volstore volume create` (and `nomad volume create`).
type = "host"

# Its name, unique on its node. Jobs name it as their volume's source.
name = "data"
# namespace = "default"

# What makes it: mkdir is built in; others are programs in the node agent's host_volume_plugin_dir.
plugin_id = "mkdir"

# The least and the most that it may hold. mkdir limits nothing.
capacity_min = "1GiB"
capacity_max = "10GiB"

# The allowed uses, one block each. access_mode is one of single-node-reader-only, single-node-writer,
# single-node-single-writer, single-node-multi-writer; attachment_mode is file-system or block-device.
capability {
  access_mode     = "single-node-writer"
  attachment_mode = "file-system"
}

# Where it may be made: the first node that meets all of this. node_id and node_pool name one, or some.
constraint {
  attribute = "${attr.kernel.name}"
  value     = "linux"
}

# Values for the plugin.
parameters {
  mode = "0700"
}
"""

HOST_JSON = """\
{
  "type": "host",
  "name": "data",
  "plugin_id": "mkdir",
  "capacity_min": "1GiB",
  "capacity_max": "10GiB",
  "capability": [
    {
      "access_mode": "single-node-writer",
      "attachment_mode": "file-system"
    }
  ],
  "constraint": [
    {
      "attribute": "${attr.kernel.name}",
      "value": "linux"
    }
  ],
  "parameters": {
    "mode": "0700"
  }
}
"""
