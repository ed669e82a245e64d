"""The problems of volumes: their writers, their operations, their schedules and their older data."""
