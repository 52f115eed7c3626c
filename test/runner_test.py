"""runner_test.py BUILD: tests test/run and test/release-check on mock suites, and what `test/run changed` selects."""

import os
import pathlib
import shutil
import signal
import subprocess
import sys
import tempfile
import unittest

from changes import TREE
from select_changed import Build, Selection, select_tests

SUITES = """lint=() default=(first) thorough=() heavy=(second) endurance=() selections=() SKIPPED=77
suite_first() { echo "the first runs"; }
suite_second() { eval "${SECOND:-}"; }
"""
SIGNALS = (signal.SIGHUP, signal.SIGINT, signal.SIGTERM)


def restore_signals():
    """A shell cannot trap a signal that its parent ignores."""
    for number in SIGNALS:
        signal.signal(number, signal.SIG_DFL)


class ReleaseCheck(unittest.TestCase):
    def setUp(self):
        self.tree = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()))
        for directory in ("test", "tools"):
            (self.tree / directory).mkdir()
        for script in ("test/run", "test/release-check"):
            shutil.copy(TREE / script, self.tree / script)
        (self.tree / "tools/install-dependencies").symlink_to("/bin/true")
        (self.tree / "test/suites.sh").write_text(SUITES)
        (self.tree / ".gitignore").write_text("build\n")
        self.commit()

    def commit(self):
        self.expect(0, "git init && git add -A && git -c user.name=test -c user.email=test@localhost "
                       "commit --no-gpg-sign -m mock")

    def expect(self, status, command):
        done = subprocess.run(command, shell=True, cwd=self.tree, text=True, stdout=subprocess.PIPE,
                              stderr=subprocess.STDOUT)
        self.assertEqual(done.returncode, status, done.stdout)
        return done.stdout

    def test_a_signal_ends_the_suite_and_the_check_resumes(self):
        for number in SIGNALS:
            with subprocess.Popen(["test/release-check"], cwd=self.tree, stdout=subprocess.PIPE, text=True,
                                  env={**os.environ, "SECOND": "perl -le '$| = 1; print q(waiting); sleep'"},
                                  preexec_fn=restore_signals) as check:
                assert check.stdout is not None
                self.assertIn("waiting\n", check.stdout)
                check.send_signal(number)
                self.assertRegex(check.stdout.read(), r"second +\w+ +interrupted")
                self.assertEqual(check.wait(), 128 + number)
        self.assertNotIn("the first runs", self.expect(0, "test/release-check"))

    def test_a_failed_or_skipped_suite_has_not_passed(self):
        for status, result in ((1, "FAILED"), (77, "SKIPPED")):
            self.assertRegex(self.expect(1, f"SECOND='return {status}' test/release-check"), rf"second +\w+ +{result}")
        self.expect(1, "test/release-check --table")
        self.expect(0, "test/release-check --table first")

    def test_a_variable_cannot_shorten_a_suite(self):
        self.expect(1, "CORRAL_SINCE=HEAD SECOND='test -v CORRAL_SINCE' test/release-check")
        self.expect(0, "CORRAL_GOLDEN=here SECOND='test -v CORRAL_GOLDEN' test/release-check")

    def test_a_new_file_is_named_and_voids_the_result(self):
        self.assertIn("?? stray", self.expect(2, "SECOND='touch stray' test/release-check"))
        self.expect(1, "test/release-check --table second")

    def test_an_unreadable_list_of_suites_is_no_success(self):
        (self.tree / "test/suites.sh").write_text("if then\n" + SUITES)
        self.commit()
        self.expect(2, "test/run")
        self.expect(2, "test/release-check")


class Changed(unittest.TestCase):
    def setUp(self):
        self.build = Build(pathlib.Path(sys.argv[1]))

    def select(self, path):
        selection = Selection()
        select_tests(path, self.build, selection)
        return selection

    def test_each_file_of_test_cases_runs_itself(self):
        files = [*TREE.glob("test/unit/**/*_test.cpp"), *TREE.glob("test/sim/**/*_test.cpp")]
        self.assertTrue(files)
        for file in files:
            cases = self.select(str(file.relative_to(TREE))).cases
            self.assertEqual([case.split()[1] for case in cases], [file.stem])
        self.assertEqual(self.select("test/sim/scrub/scrub_test.cpp").cases, {"test_scrub scrub_test"})

    def test_a_file_without_a_rule_is_compiled(self):
        for path in ("test/support/simulated_disk.cpp", "test/support/simulated_disk.h"):
            self.assertEqual(self.select(path).targets, {"corral_simulated"})

    def test_a_source_runs_the_test_program_that_compiles_it(self):
        self.assertEqual(self.select("tools/corral/cluster/top_command.cpp").tests, {"test_control", "test_programs"})


if __name__ == "__main__":
    unittest.main(argv=sys.argv[:1])
