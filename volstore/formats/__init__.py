"""The formats of the files that people write: HCL in Nomad's dialect, and TOML."""
