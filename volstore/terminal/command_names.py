"""Says which commands the help teaches, and which other words the command line understands.

Each job has one name, which the help and the manual use. A job has a second name only if Nomad or Docker has that name,
or if an installed unit or helper calls it. The keys of the tables are the words that follow `volstore`.
"""

from collections.abc import Mapping, Sequence
from typing import NamedTuple


class FirstScreen(NamedTuple):
    """What `--help` shows of a large group: an example, and the commands of daily work under their titles."""

    example: Sequence[str]
    titles: Mapping[str, Sequence[str]]


FIRST_SCREENS = {
    "": FirstScreen(
        (
            "volstore volume create db1 --class replicated --size 10GiB --hosts a,b",
            "docker run --volume-driver volstore -v db1:/data busybox touch /data/file",
            "volstore status",
        ),
        {
            "The registry": ("status", "volume", "namespace", "plugin", "class", "events", "ui"),
            "The hosts": ("service", "run", "mount", "unmount", "volume backup", "node", "node doctor"),
            "The cluster": ("setup", "server", "context", "acl", "notify", "operator health", "operator", "drill"),
        },
    ),
    "volume": FirstScreen(
        (
            "volstore volume create db1 --class replicated --size 10GiB",
            "volstore volume backup create db1",
            "volstore volume revert db1 --from-backup db1",
        ),
        {
            "Daily work": ("status", "create", "expand", "delete", "history"),
            "In the registry": ("register", "deregister", "apply", "export"),
            "A way back": ("snapshot", "backup", "revert", "restore", "bin", "protect", "unprotect"),
            "Between hosts": ("failover", "copy", "move"),
        },
    ),
    "node": FirstScreen(
        ("volstore node status", "volstore node drain web-1"),
        {
            "The cluster's nodes": ("status", "volumes", "drain", "remove"),
            "After a failure": ("fence", "replace", "fence-device"),
            "On this host": ("doctor",),
        },
    ),
}
"""Each of these fits on a terminal of 80 columns and 40 lines. `--help-all` lists all commands of the group."""

SUMMARIES = {
    "status": "Show problems, hosts, storage, services and backups.",
    "volume": "Show, register, deregister, create and delete volumes.",
    "namespace": "Manage namespaces, which keep teams' volumes apart.",
    "plugin": "Inspect and register storage plugins, and run a small one.",
    "events": "Follow changes as they happen.",
    "volume backup": "Back up the data on volumes, with restic.",
    "service": "Install, move and stop services that fail over.",
    "run": "Run a command on a volume, or wait as its standby.",
    "mount": "Mount a volume on this host.",
    "unmount": "Unmount a volume, and release it.",
    "ui": "Open the web console, signed in with your token's rights.",
    "operator health": "Show all servers and problems; exit with 1 for a problem.",
    "node doctor": "Check this host, and say what to do.",
    "notify": "Get a message when something is wrong.",
    "setup": "Make this machine a server or a node of a secured cluster.",
    "node": "Show, drain, fence and replace the hosts that use volumes.",
    "server": "List, reload and remove the servers of the cluster.",
    "class": "Manage classes, which hold the settings of new volumes.",
    "context": "Name clusters, and choose the one that commands use.",
    "acl": "Manage tokens, and the policies that give them rights.",
    "operator": "Back up the registry, and check and repair the servers.",
    "drill": "Rehearse a failure, and measure what users would feel.",
}
"""The summaries of the commands that `volstore --help` shows, so that it needn't import those commands. Each is a copy
of the command's own summary, and `tests/cli/test_start.py` compares the two."""

SECOND_NAMES = {
    "agent-info": "operator health",
    "namespace inspect": "namespace status",
    "node mount-helper": "mount",
    "node umount-helper": "unmount",
    "operator raft remove-peer": "server remove",
    "operator snapshot": "operator backup",
    "plugin reset-on-failure": "setup node",
}
"""These commands do the job of another command, which the help teaches. No list of commands and no completion has
them, and their own help names that other command."""

SAME_AS = {
    "info": "status",
    "node list": "status",
    "plugin list": "status",
    "volume list": "status",
    "volume remove": "delete",
}
"""Docker has these commands. The last word of each key stands for the word in its value."""

SHOWING = ("status", "info", "show")
SYNONYMS: Mapping[str, Sequence[str]] = {"ls": ("list",), "rm": ("delete", "remove"), "inspect": SHOWING}
"""These are Docker's verbs. In a group that has no command of this name, the verb stands for the first of its
synonyms that the group has."""


# The tables below give alternatives for commands and flags that volstore doesn't have. Most of them are Nomad's.


_SCHEDULED = "volstore runs nothing: a scheduler does, and reports its allocations (volstore node report)"

INSTEAD_OF_FLAGS = {
    "--ui": "volstore ui opens the console",
    "monitor --log-include-location": "lines of this log don't say where in the program they are from",
    "monitor --node-id": "node agents keep their logs on their nodes",
    "node status --stats": "node agents report the resources of their nodes, not their use",
}
INSTEAD = {
    "alloc": _SCHEDULED,
    "deployment": _SCHEDULED,
    "eval": _SCHEDULED,
    "job": _SCHEDULED,
    "logs": "`volstore service logs VOLUME` shows a service's log, and `volstore monitor` a server's log",
    "ls": "`volstore volume ls` lists the volumes, and `volstore service list` the services",
    "ps": "`volstore service list` lists the services, and `volstore mounts` what this host has mounted",
    "restart": "use `volstore service stop VOLUME`, and then `volstore service start VOLUME`",
    "rm": "`volstore volume rm VOLUME` deletes a volume, and `volstore service uninstall VOLUME` a service's unit",
    "start": "`volstore service start VOLUME` starts a stopped service",
    "stop": "`volstore service stop VOLUME` stops a service on all hosts",
    "node config": "the servers of a node agent are in its configuration: volstore node run -h",
    "node meta": (
        "a node's metadata is `meta` in the configuration of its node agent; volstore node status --verbose shows it"
    ),
    "system gc": "it happens by itself every minute; to have it now: volstore operator api -X PUT /v1/system/gc",
    "volume backup restore": (
        "use `volstore volume revert VOLUME --from-backup BACKUP`, or `volstore volume create NEW --from-backup BACKUP`"
    ),
    "volume snapshot restore": (
        "use `volstore volume revert VOLUME SNAPSHOT`, or `volstore volume create NEW --from-snapshot SNAPSHOT`"
    ),
}
