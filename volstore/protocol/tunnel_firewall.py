"""Says how to let the tunnel through a firewall. Health and the node agent give the same advice."""

from volstore.protocol.tunnel import INTERFACE, PORT

FIREWALL_CURE = (
    f"let the firewall accept UDP port {PORT} from the other hosts, and all traffic on the interface {INTERFACE}. With "
    f"nftables, run `nft insert rule inet filter input udp dport {PORT} accept` and `nft insert rule inet filter input "
    f"iifname {INTERFACE} accept`, do the same for each further chain that drops input, and add the rules to "
    f"/etc/nftables.conf. With ufw, set IPV6=yes in /etc/default/ufw, because the tunnel has IPv6 inside, and run "
    f"`ufw reload`, `ufw allow {PORT}/udp` and `ufw allow in on {INTERFACE}`. With firewalld, run "
    f"`firewall-cmd --permanent --add-port={PORT}/udp`, with --zone if the network isn't in the default zone, "
    f"`firewall-cmd --permanent --zone=trusted --add-interface={INTERFACE}` and `firewall-cmd --reload`. If either "
    "host filters outgoing traffic, let that port and that interface out there too"
)
