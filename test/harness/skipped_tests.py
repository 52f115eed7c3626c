#!/usr/bin/env python3
"""Lists what a run of ctest skipped, one line each: whole tests, and the test cases that printed "SKIPPED: ...".

    test/harness/skipped_tests.py JUNIT-FILE

The exit status is 77 if every test of the run was skipped."""

import re
import sys
import xml.etree.ElementTree


def main() -> int:
    ran = 0
    for test in xml.etree.ElementTree.parse(sys.argv[1]).iter("testcase"):
        reasons = re.findall(r"^SKIPPED: (.*)", test.findtext("system-out", ""), re.MULTILINE)
        if test.find("skipped") is None:
            ran += 1
        elif not reasons:
            reasons = ["it gave no reason"]
        for reason in dict.fromkeys(reasons):
            print(f"SKIPPED: {test.get('name')}: {reason}")
    return 0 if ran else 77


if __name__ == "__main__":
    sys.exit(main())
