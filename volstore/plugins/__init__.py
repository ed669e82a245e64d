"""volstore's own CSI plugins. Each plugin is a folder."""
