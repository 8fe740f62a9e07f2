"""Tests the test runner with real runs of CMake and CTest."""
import contextlib
import io
import json
import os
import subprocess
import tempfile
import unittest
from pathlib import Path
from unittest import mock

import check_tiers
import main
import report
import suites
from ctest_files import OWN_NETWORK, TOP, Job, configured_tests
from suites import Tier


class Runner(unittest.TestCase):
    def setUp(self):
        self.dir = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.output = self.enterContext(contextlib.redirect_stdout(io.StringIO()))

    def job(self, name, script, seconds=100, **options):
        return Job(f"suite.{name}", ["sh", "-c", script], seconds, self.dir, **options)

    def run_jobs(self, *jobs):
        return main.run_queue(list(jobs), self.dir / "queue", self.dir)

    def configure(self, text):
        (self.dir / "CMakeLists.txt").write_text(
            f"cmake_minimum_required(VERSION 3.25)\nproject(tiny NONE)\nenable_testing()\n{text}\n")
        subprocess.run(["cmake", "-GNinja", "-S", self.dir, "-B", self.dir / "build"], check=True, capture_output=True)
        (self.dir / "build/compile_commands.json").write_text("[]")
        return self.dir / "build"

    def test_counts(self):
        cases = [
            (self.job("passes", "true"), (1, 0, 0)),
            (self.job("fails", "echo the cause; exit 3"), (0, 1, 0)),
            (self.job("is-killed", "kill -9 $$"), (0, 1, 0)),
            (self.job("skips", "echo needs root; exit 77"), (0, 0, 1)),
            (self.job("must-not-skip", "exit 77", may_skip=False), (0, 1, 0)),
            (self.job("skips-a-case", "echo '[  SKIPPED ] a.b'; echo '[  SKIPPED ] a.b'"), (1, 0, 1)),
            (self.job("counts", "echo 7 passed, 2 failed"), (7, 2, 0)),
            (self.job("fails-last", "echo 7 passed, 0 failed; false"), (7, 1, 0)),
            (self.job("fails-and-skips", "echo 0 passed, 1 failed; exit 77"), (0, 1, 0)),
            (self.job("checks-nothing", "echo 0 passed, 0 failed"), (0, 1, 0)),
            (Job("suite.missing", ["/no/such/program"], 100), (0, 1, 0)),
        ]
        results = self.run_jobs(*(job for job, _ in cases))
        for result, (job, expected) in zip(results, cases):
            self.assertEqual(report.counts([result]), expected, job.name)
        report.print_summary(results, self.dir, 1)
        self.assertIn("the cause", self.output.getvalue())
        self.assertIn("SKIPPED: suite.skips: needs root", self.output.getvalue())
        self.assertTrue(self.output.getvalue().endswith("\n16 passed, 9 failed, 2 skipped\n"))

    def test_a_long_sanitizer_report_is_shown_from_its_start(self):
        for title in "WARNING: ThreadSanitizer: data race", "==7==ERROR: AddressSanitizer: heap-use-after-free":
            self.run_jobs(self.job("reports", f"seq 100; echo '{title}'; seq -f 'frame %g' 200; exit 66"))
            self.assertIn(f"{title}\nframe 1\nframe 2\n", self.output.getvalue())
            self.assertIn("frame 29\n...\nframe 161\n", self.output.getvalue())
            self.assertIn("frame 200\n", self.output.getvalue())
            self.assertNotIn("frame 100\n", self.output.getvalue())

    def test_a_failed_build_fails_its_tests_despite_an_earlier_pass(self):
        for code, expected in (0, (2, 0, 0)), (1, (0, 2, 0)), (77, (1, 0, 1)):
            build = self.job("build", f"sleep 0.2; touch built; exit {code}", background=True)
            self.assertEqual(report.counts(self.run_jobs(self.job("test", "rm built", after=[build]), build)), expected)

    def test_a_timeout_stops_all_processes(self):
        result, = self.run_jobs(self.job("hangs", "setsid sleep 1000 & echo $! >pid; wait", seconds=5))
        self.assertEqual(report.counts([result]), (0, 1, 0))
        self.assertRaises(ProcessLookupError, os.kill, int((self.dir / "pid").read_text()), 0)

    def test_a_job_that_hangs_keeps_its_files(self):
        with mock.patch.dict(os.environ, TMPDIR=str(self.dir)):
            result, = self.run_jobs(self.job("hangs", "touch $TMPDIR/evidence; sleep 1000", seconds=3, labels={"unit"}))
        evidence, = self.dir.glob("kluis-*/evidence")
        self.assertIn(f"kept in {evidence.parent}.", result.log.read_text())

    def test_cpu_time_includes_abandoned_processes(self):
        (self.dir / "busy.py").write_text("import os, time\nwhile time.process_time() < 0.5: pass\n"
                                          "os.mkdir('done')\ntime.sleep(1000)")
        result, = self.run_jobs(self.job("abandons", "python3 busy.py & until [ -d done ]; do sleep 0.1; done"))
        self.assertGreaterEqual(result.cpu_s, 0.5)

    def test_a_job_with_time_limits_runs_alone(self):
        self.run_jobs(*(self.job(name, f"echo {name} >>order; sleep 0.3; echo {name} >>order", alone=name == "b")
                        for name in "abcd"))
        before, _, after = "".join((self.dir / "order").read_text().split()).partition("bb")
        self.assertEqual(len(before + after), 6)
        self.assertFalse(set(before) & set(after))

    def test_a_job_gets_its_own_network_where_that_is_permitted(self):
        permitted = subprocess.run([*OWN_NETWORK, "true"], capture_output=True).returncode == 0
        result, = self.run_jobs(self.job("network", "readlink /proc/self/ns/net", own_network=True))
        self.assertEqual(result.code, 0)
        self.assertEqual(result.log.read_text().strip() != os.readlink("/proc/self/ns/net"), permitted)

    def test_arguments_arrive_unchanged(self):
        text = r'a "b" $c \d ${e} (f) [g]'
        result, = self.run_jobs(*configured_tests(self.configure(f"add_test(NAME one COMMAND echo [=[{text}]=])")))
        self.assertEqual(result.log.read_text(), text + "\n")

    def test_an_unknown_property_is_refused(self):
        build = self.configure("add_test(NAME one COMMAND true)\nset_tests_properties(one PROPERTIES WILL_FAIL ON)")
        self.assertRaisesRegex(LookupError, "one .* WILL_FAIL", list, configured_tests(build))

    def test_tests_without_a_tier_are_found(self):
        (self.dir / "tests").mkdir()
        for name in "test_used.sh", "test_forgotten.c", "test_built.c", "test_run.c":
            (self.dir / "tests" / name).touch()
        build = self.configure("""
            add_test(NAME used COMMAND ${PROJECT_SOURCE_DIR}/tests/test_used.sh)
            set_tests_properties(used PROPERTIES LABELS unit)
            add_test(NAME run COMMAND ${PROJECT_BINARY_DIR}/run)
            set_tests_properties(run PROPERTIES LABELS unit)
            add_test(NAME in_another_build COMMAND true)
            set_tests_properties(in_another_build PROPERTIES LABELS scale)
            add_test(NAME unlabelled COMMAND true)
            add_test(NAME misspelled COMMAND true)
            set_tests_properties(misspelled PROPERTIES LABELS units)""")
        (build / "compile_commands.json").write_text(json.dumps([
            {"file": f"{self.dir}/tests/test_{name}.c", "command": f"cc -o CMakeFiles/{name}.dir/test_{name}.c.o"}
            for name in ("built", "run")]))
        found = [problem.partition(" belongs")[0] for problem in check_tiers.problems(self.dir, {"dev": build})]
        self.assertEqual(found, ["the test in_another_build", "the test unlabelled", "the test misspelled",
                                 "tests/test_built.c", "tests/test_forgotten.c"])

    def test_options(self):
        default, full = suites.TIERS[Tier.DEFAULT], suites.TIERS[Tier.FULL]
        self.assertEqual(main.select([]), (default, Tier.DEFAULT))
        self.assertEqual(main.select(["--full"]), (default + full, Tier.FULL))
        self.assertEqual(main.select(["--soak"]), (suites.SUITES, Tier.SOAK))
        self.assertEqual(main.select(["--quick"]), (["tidy", "unit", "integration", "fuzz", "sim"], Tier.DEFAULT))
        self.assertEqual(main.select(["--only", "azure", "--only", "az"]), (["az", "sdks"], Tier.SOAK))
        self.assertEqual(main.select(["--only", "lint", "--full"]), (["lint"], Tier.FULL))

    def test_a_selected_test_must_exist(self):
        found = "\n".join(check_tiers.unknown_names(self.configure("add_test(NAME sim_cuts COMMAND true)")))
        self.assertIn("test_failover,", found)
        self.assertNotIn("sim_cuts,", found)

    def test_the_default_tier_uses_only_the_build_of_the_demo(self):
        _, configure = main.preparation(*main.select([]))
        self.assertIn(f"&& {' '.join(configure.command)} &&", (TOP / "deploy/demo").read_text())

    def test_only_soak_takes_new_seeds(self):
        for given, expected in ("", ["1", "1", None]), ("7", ["7", "7", "7"]):
            with mock.patch.dict(os.environ, KLUIS_SEED=given):
                self.assertEqual([main.seed_environment(tier).get("KLUIS_SEED") for tier in Tier], expected)
        for wrong in "0", "-1", "seven", str(2 ** 64):
            with mock.patch.dict(os.environ, KLUIS_SEED=wrong):
                self.assertRaisesRegex(LookupError, "KLUIS_SEED .* from 1", main.seed_environment, Tier.FULL)

    def test_the_help_lists_every_suite(self):
        text = subprocess.check_output([TOP / "tests/run", "--help"], text=True)
        for suite in suites.SUITES:
            self.assertIn(f"\n  {suite} ", text)


if __name__ == "__main__":
    unittest.main()
