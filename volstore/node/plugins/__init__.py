"""The node's CSI plugins and host volume plugins."""
