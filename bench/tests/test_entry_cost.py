"""Reading callgrind's profiles."""

import sys
import unittest
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from tidebench.entry_cost import count

PROFILE = """\
events: Ir sysCount sysTime
fn=first
0 500
cfn=malloc
calls=3 0
0 90
cfn=clock_gettime@@GLIBC_2.17
calls=4 0
0 40 4
fn=second
cfn=realloc
calls=2 0
0 80
cfn=first
calls=9 0
0 630 4
totals: 710 10
"""


class Counting(unittest.TestCase):
    def test_calls_are_summed_over_callers_and_clock_reads_are_no_system_calls(self):
        expected = {"Instructions": 710, "System calls": 6, "Allocations": 5}
        self.assertEqual(dict(count(PROFILE.splitlines())), expected)
