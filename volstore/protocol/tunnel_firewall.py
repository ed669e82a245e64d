"""Says how to let the tunnel through a firewall. Health and the node agent give the same advice."""

from volstore.protocol.tunnel import INTERFACE, PORT

FIREWALL_CURE = (
    f"let the firewall accept UDP port {PORT} from the other hosts, and all traffic on the interface {INTERFACE}. With "
    f"nftables, run `nft insert rule inet filter input udp dport {PORT} accept` and `nft insert rule inet filter input "
    f"iifname {INTERFACE} accept`, and add both rules to /etc/nftables.conf. With ufw, set IPV6=yes in "
    f"/etc/default/ufw, because the tunnel has IPv6 inside, and run `ufw reload`, `ufw allow {PORT}/udp` and "
    f"`ufw allow in on {INTERFACE}`"
)
