"""Allocations, and their claims on volumes: who may read and who may write."""
