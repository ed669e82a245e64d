"""Parsers of the texts that people write, in Nomad's dialects: HCL and filter expressions."""
