"""Scenarios on qemu guests with Debian's own kernel, real NFS, iSCSI and IPMI: `make test-machines`."""
