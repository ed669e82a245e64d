"""The checks of a drill's record."""
