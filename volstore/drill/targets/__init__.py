"""The clusters that a drill breaks: a throw-away one, or an existing one."""
