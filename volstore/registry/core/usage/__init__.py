"""How volumes and their storage fare. Changes of a volume's condition are in the log; figures and reports are not
(health/storage/)."""
