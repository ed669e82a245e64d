"""Tells block devices apart, and finds the parts of the kernel that use them."""
