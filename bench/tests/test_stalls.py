"""Tests how stalls of the brokers are told from those of the machine."""

import sys
import unittest
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from tidebench import stalls


class StallsTest(unittest.TestCase):
    def test_the_stalls_of_several_cores_count_once(self):
        self.assertEqual(stalls.merged([(5, 6), (1, 4), (2, 3), (3, 4.5)]), [(1, 4.5), (5, 6)])

    def test_the_probe_explains_a_stall_only_if_it_covers_half_of_it(self):
        acks = [(0, 4), (10, 14), (20, 24)]
        probe = [(0, 1), (2, 3), (9, 11), (15, 19)]
        self.assertEqual(stalls.unexplained(acks, probe), [(10, 14), (20, 24)])

    def test_a_row_counts_only_the_long_stalls(self):
        row = stalls.describe("Acks", [(0, 0.015), (1, 1.03), (2, 2.1)])
        self.assertEqual(row, "| Acks | 2 | 130 | 100 |")
