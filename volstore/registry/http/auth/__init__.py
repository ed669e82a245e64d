"""Who is calling, whether they may, and the audit log."""
