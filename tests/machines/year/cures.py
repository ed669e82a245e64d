"""Types the commands that health prints, as an owner does who knows that no host or disk is lost for good."""

import re

from tests.machines.pools import FILE
from tests.pasted import agreed
from volstore.protocol.phrases import WENT_BACK

_DOES_NOT_APPLY = re.compile(
    r"for good|shall stay off|tries the tunnel|journalctl|if it has a bad sector|Once the other|give .* up with"
    r"|If it is lost|if its disk is new|can't switch it off|\bDISK\b"  # No host has a disk to add.
    r"|With nftables|With ufw|With firewalld"  # No host has a firewall.
)
_FOR_SERVERS = re.compile(r"volstore (volume|service|operator|node drain) |restic -r ")
"""Only these commands may run in the hub, which shares its files and its systemd with the machine of the tests."""
_ONLY_SHOW = ("volstore service logs", "volstore service status")
_COMMAND = re.compile(r"`([^`]+)`(?: on (\w)\b)?|(?:[Rr]un|with) (volstore [^,;]+)")


def commands_in(text):
    """Each command, with the name of the host on which it must be typed, or with "" if the text names none."""
    sentences = (sentence for sentence in re.split(r"\.(?: |$)", text) if not _DOES_NOT_APPLY.search(sentence))
    found = [(quoted or bare, host) for sentence in sentences for quoted, host, bare in _COMMAND.findall(sentence)]
    return [(command, host) for command, host in found if not command.startswith(_ONLY_SHOW)]


def follow(site, problem):
    """Returns whether there was anything to type. A command may fail; what counts is whether health becomes clean."""
    text = f"{problem['Text']}. {problem['Cure']}"
    if refused := re.match(rf"(\w) is refused: .*{WENT_BACK}", text):
        _replace_server(site, site.hosts[refused[1]])
        return True
    if problem["Kind"] == "copies-differ":
        rotten = site.rotten.get(problem["VolumeID"])
        assert rotten, f"No block has rotted, but {text}"
        text = re.search(rf"To keep the data of (?!{rotten.name})[^.]*", text)[0]
    text = text.replace(" and any `repair packs` that it prints", "")  # It prints none for a file that is lost.
    for command, name in (commands := commands_in(text)):
        assert "blkdiscard" not in command or site.has_bad_sector, f"No sector is bad, but {text}"
        place = site if _FOR_SERVERS.match(command) else site.hosts[name or _host_of(site, problem)]
        done = place.run(typed := agreed(_with_size(site, command)))
        site.say(f"    typed: {typed}" + (f": {done.stdout.strip()}" if done.returncode else ""))
    return bool(commands)


def _with_size(site, command):
    """Health leaves each SIZE to the owner. This owner adds little, because the guests' disks are small."""
    if command.startswith("volstore volume expand --size SIZE "):
        present = site.api("GET", f"/v1/volume/csi/{command.split()[-1]}")["Capacity"]
        return command.replace("SIZE", f"{present // 2**20 + 32}MiB")
    larger_file = f"$(($(stat -c %s {FILE}) / {2**20} + 128))MiB"
    return command.replace("--replicated SIZE", f"--replicated {larger_file}").replace("+SIZE", "+32m")


def _host_of(site, problem):
    return next((node["Name"] for node in site.api("GET", "/v1/nodes") if node["ID"] == problem["NodeID"]), "a")


def _replace_server(site, host):
    """The steps of "A lost disk" in docs/setups/recovery.md."""
    host.sh("systemctl stop volstore; rm -r /var/lib/volstore/data /etc/volstore/volstore.toml")
    site.insist(f"volstore operator raft remove-peer --peer-id {host.name}")
    token = re.search(r"volstore-server-\S+", site.sh("volstore setup token create --role server"))[0]
    host.sh(f"volstore setup server --join {token}")
    site.say(f"    typed: the manual's steps for the lost disk of server {host.name}")
