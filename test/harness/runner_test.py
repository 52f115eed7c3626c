"""runner_test.py BUILD: tests the scripts that run tests, on mock suites, and what they select after a change."""

import os
import pathlib
import shutil
import signal
import subprocess
import sys
import tempfile
import unittest

sys.path.append(os.path.join(os.path.dirname(os.path.realpath(__file__)), "../lint"))

import layers  # noqa: E402
import suite_inputs  # noqa: E402
import wire_versions  # noqa: E402
from changes import TREE  # noqa: E402
from select_changed import Build, Selection, select_tests  # noqa: E402

SUITES = """lint=() default=(first) thorough=() heavy=(second) endurance=() selections=() SKIPPED=77
suite_first() { echo "the first runs"; }
suite_second() { eval "${SECOND:-}"; }
"""
SIGNALS = (signal.SIGHUP, signal.SIGINT, signal.SIGTERM)


def restore_signals():
    """A shell cannot trap a signal that its parent ignores."""
    for number in SIGNALS:
        signal.signal(number, signal.SIG_DFL)


class MockTree(unittest.TestCase):
    def setUp(self):
        self.tree = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()))
        for directory in ("test", "test/harness", "test/lint", "test/support", "tools"):
            (self.tree / directory).mkdir()
        for script in ("run", "release-check", "search", "lint/changes.py", "harness/suite_inputs.py",
                       "harness/skipped_tests.py", "support/isolated", "support/without-sync",
                       "support/seccomp_filter.py"):
            shutil.copy(TREE / "test" / script, self.tree / "test" / script)
        (self.tree / "tools/install-dependencies").symlink_to("/bin/true")
        (self.tree / "test/harness/suites.sh").write_text(SUITES)
        (self.tree / ".gitignore").write_text("build\n")
        self.commit()

    def write(self, path, text):
        (self.tree / path).parent.mkdir(parents=True, exist_ok=True)
        (self.tree / path).write_text(text)

    def commit(self):
        self.expect(0, "git init && git add -A && git -c user.name=test -c user.email=test@localhost "
                       "commit --no-gpg-sign -m mock")

    def expect(self, status, command):
        done = subprocess.run(command, shell=True, cwd=self.tree, text=True, stdout=subprocess.PIPE,
                              stderr=subprocess.STDOUT)
        self.assertEqual(done.returncode, status, done.stdout)
        return done.stdout


class Gate(MockTree):
    def use_suites(self, text):
        self.write("test/releases", "HEAD 0.0.0\n")
        self.write("test/harness/suites.sh",
                   f"{(TREE / 'test/harness/suites.sh').read_text()}\nbuild_release() {{ :; }}\n{text}\n")

    def test_the_first_failure_stops_the_other_tests_and_suites(self):
        isolated = self.tree / "test/support/isolated"
        self.write("build/mock/CTestTestfile.cmake", f"""add_test(bad {isolated} false)
            add_test(running sh -c "until [ -e $CORRAL_STOP_FILE ]; do sleep 0.1; done; touch finished")
            add_test(later {isolated} touch started)
            set_tests_properties(later PROPERTIES SKIP_RETURN_CODE 77 DEPENDS running)""")
        self.use_suites("suite_e2e() { run_ctest mock; }; suite_unit() { stoppable sleep infinity; }")
        said = self.expect(1, "test/run e2e unit load")
        for line in ("FAILED  e2e", "failed tests: bad\n", "stopped unit", "stopped load", "0 passed, 1 failed"):
            self.assertIn(line, said)
        self.assertEqual([path.name for path in (self.tree / "build/mock").glob("*ed")], ["finished"])

    def test_keep_going(self):
        self.assertNotIn("the first runs", self.expect(1, "SECOND=false test/run second first"))
        self.assertIn("1 passed, 1 failed", self.expect(1, "SECOND=false test/run --keep-going second first"))

    def test_the_summary_fits_on_a_screen(self):
        self.use_suites("""for each in "${lint[@]}" "${default[@]}" "${thorough[@]}"; do
            eval "suite_$each() { seq -f 'SKIPPED: %0100g' 50; }"; done""")
        summary = self.expect(0, "test/run lint default page model tidy-changed asan").partition("==== summary")[2]
        self.assertLess(summary.count("\n"), 24)
        self.assertLessEqual(max(map(len, summary.splitlines())), 80)
        self.assertEqual((self.tree / "build/test-logs/skipped").read_text().count("\n"), 12 * 50)

    def test_only_a_pass_with_the_same_inputs_is_reused(self):
        self.use_suites("suite_model() { unless_unchanged model $VERSION sh model/run; }")
        for status, version, runs in ((0, 1, True), (0, 1, False), (0, 2, True), (1, 2, True), (1, 2, True)):
            self.write("model/run", f"echo it runs; exit {status}")
            said = self.expect(status, f"XDG_CACHE_HOME=build VERSION={version} test/run model")
            self.assertEqual("it runs" in said, runs)

    def test_a_finding_fails_the_gate_until_it_is_fixed(self):
        self.write("test/seeds", "good 1  # fixed")
        self.write("build/CTestTestfile.cmake", "")
        self.write("build/test/corral-sim", '#!/bin/sh\necho good, bad; [ "$2" != bad ] || [ -n "$FIXED" ]')
        (self.tree / "build/test/corral-sim").chmod(0o755)
        search = "CORRAL_BUILD=$PWD/build test/search"
        self.expect(0, f"{search} --replay")
        self.expect(1, f"{search} 1h bad")
        self.assertRegex((self.tree / "test/seeds").read_text(), r"fixed\nbad \d+\n$")
        self.expect(1, f"{search} --replay")
        self.assertIn("2 passed", self.expect(0, f"FIXED=1 {search} --replay"))
        for wrong in ("soon", "1s ugly", "--replay good"):
            self.expect(2, f"{search} {wrong}")

    def test_steps_end_a_simulation(self):
        for scenario in ("calm", "kernel", "rejoin", "gray", "paths"):
            said = self.expect(1, f"CORRAL_STEPS=50 {sys.argv[1]}/test/corral-sim --seeds 7..7 --scenario {scenario}")
            self.assertRegex(said, "(?s)after 50 steps.*FAILED corral-sim --seed 7")

    def test_a_moved_file_is_not_new_code(self):
        lines = [f"int line{number};\n" for number in range(20)]
        self.write("old.h", "".join(lines))
        self.commit()
        self.expect(0, "git mv old.h new.h")
        self.commit()
        self.write("new.h", lines[0] + "int added;\n")
        said = self.expect(0, "cd test/lint && CORRAL_SINCE=HEAD~ python3 -Bc "
                              "'import changes; print(changes.changed_lines((\".h\",)), changes.added_files())'")
        self.assertEqual(said, "{'new.h': {2: 'int added;'}} []\n")


class ReleaseCheck(MockTree):
    def test_a_pass_holds_until_a_change_affects_it(self):
        self.expect(0, "test/release-check && rm -r build")
        self.write("docs/page", "new")
        self.commit()
        self.assertNotIn("the first runs", self.expect(0, "test/release-check"))
        self.write("journal/new.h", "")
        self.commit()
        self.assertRegex(self.expect(1, "test/release-check --table"), r"first +\w{12} +affected by journal/new.h")
        self.assertRegex(self.expect(1, "SECOND=false test/release-check"), r"second +\w{12} +FAILED")
        self.write("test/release-passes", "first 0123456789ab\n")
        self.assertIn("does not have that commit", self.expect(1, "test/release-check --table first"))

    def test_what_affects_multipath(self):
        for path in ("docs/guide/storage.md", "CHANGELOG.md", "fs/fsck/group_gaps.cpp", "tools/fsck_corral.cpp"):
            self.assertFalse(suite_inputs.affects(path, "multipath"))
            self.assertTrue(suite_inputs.affects(path, "e2e"))
        for path in ("base/disk/multipath/path_gate.h", "test/kernel/multipath.py", "CMakeLists.txt", "unknown"):
            self.assertTrue(suite_inputs.affects(path, "multipath"))

    def test_the_table_names_real_files_and_suites(self):
        suites = set(self.expect(0, f"{TREE}/test/run --list").split())
        for prefix, affected in suite_inputs.AFFECTED.items():
            self.assertTrue((TREE / prefix).exists(), prefix)
            self.assertLessEqual(set(affected.split()), suites)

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

    def test_the_record_counts_skipped_tests(self):
        self.expect(0, "SECOND='echo SKIPPED: no qemu' test/release-check && rm -r build")
        self.assertRegex(self.expect(0, "test/release-check second --table"), r"second +\w+ +ok, 1 skipped")

    def test_a_variable_cannot_shorten_a_suite(self):
        self.expect(1, "CORRAL_SINCE=HEAD SECOND='test -v CORRAL_SINCE' test/release-check")
        self.expect(0, "CORRAL_GOLDEN=here SECOND='test -v CORRAL_GOLDEN' test/release-check")

    def test_a_new_file_is_named_and_voids_the_result(self):
        self.assertIn("?? stray", self.expect(2, "SECOND='touch stray' test/release-check"))
        self.expect(1, "test/release-check --table second")

    def test_an_unreadable_list_of_suites_is_no_success(self):
        (self.tree / "test/harness/suites.sh").write_text("if then\n" + SUITES)
        self.commit()
        self.expect(2, "test/run")
        self.expect(2, "test/release-check")


class Layers(unittest.TestCase):
    def test_only_an_upward_include_is_reported(self):
        for name in ('"fence/b.h"', "<fence/b.h>", '"../fence/b.h"'):
            sources = {"base/a.h": f"#include <map>\n#include {name}", "fence/b.h": '#include "base/a.h"'}
            self.assertEqual(layers.violations(sources), ["base/a.h:2: base/ must not include the higher layer fence/"])
        self.assertIn("is in no layer", layers.violations({"tenth/a.h": ""})[0])


class WireVersions(unittest.TestCase):
    def violations(self, newest, older, old="pong", new="pong, more"):
        def reader(versions, source):
            files = {"protocol_versions.h": "kProtocolVersion = {}; kOlderProtocols = {};".format(*versions)}
            return lambda name: files.get(name, source)

        source = 'enum class Type { ping, pong }; {"type", "report"} constexpr std::uint8_t kHello = 1;'
        return "\n".join(wire_versions.violations(reader((6, 0), source),
                                                  reader((newest, older), source.replace(old, new))))

    def test_any_change_of_the_kinds_raises_the_version(self):
        for old, new in (("ping, pong", "pong, ping"), (", pong", ""), ('"}', '"} {"type", "log-request"}'),
                         ("1;", "1; constexpr std::uint8_t kBye = 2;")):
            self.assertIn("raise kProtocolVersion", self.violations(6, 0, old, new))
        self.assertEqual(self.violations(6, 0, "ping,", "ping,  // a comment\n"), "")

    def test_a_new_message_raises_the_version_and_the_last_stays(self):
        self.assertIn("`more` stands where version 6 has `nothing`", self.violations(6, 0))
        self.assertIn("version 6 of the last release is not supported", self.violations(7, 0))
        self.assertEqual(self.violations(7, 1), "")


class Changed(unittest.TestCase):
    def setUp(self):
        self.build = Build(pathlib.Path(sys.argv[1]))

    def select(self, path):
        selection = Selection()
        select_tests(path, self.build, selection)
        return selection

    def test_each_file_of_test_cases_runs_itself(self):
        files = [file for directory in ("base", "journal", "dlm", "fence", "fs", "tools", "sim")
                 for file in TREE.glob(f"test/{directory}/**/*_test.cpp")]
        self.assertTrue(files)
        for file in files:
            cases = self.select(str(file.relative_to(TREE))).cases
            self.assertEqual([case.split()[1] for case in cases], [file.stem])
        self.assertEqual(self.select("test/fs/scrub/scrub_test.cpp").cases, {"test_scrub scrub_test"})

    def test_a_file_without_a_rule_is_compiled(self):
        for path in ("test/support/simulated_disk.cpp", "test/support/simulated_disk.h"):
            self.assertEqual(self.select(path).targets, {"corral_simulated"})

    def test_a_source_runs_the_test_program_that_compiles_it(self):
        self.assertEqual(self.select("tools/corral/cluster/top_command.cpp").tests, {"test_control", "test_programs"})


if __name__ == "__main__":
    unittest.main(argv=sys.argv[:1])
