"""Talks to the other programs that the node agent relies on: CSI plugins, host volume plugins and fence programs."""
