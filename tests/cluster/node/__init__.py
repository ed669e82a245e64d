"""Tests of cluster.member."""
