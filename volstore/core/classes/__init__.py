"""Classes: named recipes from which volumes are made."""
