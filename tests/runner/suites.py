"""Defines the suites: the tier of each one, its jobs, and the builds that they need."""
import enum
import os
import random
import subprocess
from collections.abc import Iterator
from dataclasses import replace

import code_coverage
from ctest_files import CORES, TOP, Job, configured_tests


class Tier(enum.IntEnum):
    """Each tier includes the ones before it."""
    DEFAULT = 0
    FULL = 1
    SOAK = 2


TIERS = {
    Tier.DEFAULT: "tidy unit integration sim cluster recorded drills".split(),
    Tier.FULL: "fuzz manual release clang lint threaded scale compat portal az".split(),
    Tier.SOAK: """optimised sanitized threaded-cluster delayed sdks dotnet microsoft-names terraform sops sso
        regions applications minio balancer packages portable setup fips seals kubernetes campaign coverage
        long""".split(),
}
SUITES = [suite for suites in TIERS.values() for suite in suites]
QUICK = "tidy unit integration fuzz sim".split()
ALIASES = {"azure": ["az", "sdks"], "cluster": ["cluster", "manual"], "compat": ["compat", "recorded"]}

# The suites that run tests from the CMake files: the preset that builds them, and their labels. The default tier
# uses the preset "release" for all of them.
LABELLED = {
    "tidy": ("dev", {"tidy"}),
    "unit": ("dev", {"unit"}),
    "integration": ("dev", {"integration"}),
    "fuzz": ("dev", {"fuzz"}),
    "sim": ("release", {"sim"}),
    "cluster": ("release", {"cluster"}),
    "manual": ("release", {"manual"}),
    "recorded": ("release", {"recorded"}),
    "clang": ("fuzz", {"fuzz"}),
    "threaded": ("tsan", {"threaded"}),
    "scale": ("release", {"scale"}),
    "compat": ("release", {"compat"}),
    "optimised": ("release", {"tidy", "unit", "integration"}),
    "sanitized": ("dev", {"sim", "cluster"}),
    "threaded-cluster": ("tsan", {"cluster"}),
    "delayed": ("release", {"unit", "cluster"}),
    "coverage": ("coverage", {"unit", "integration", "sim", "cluster"}),
}
# The tests of the suite "cluster" that the default tier runs. The others start at --full.
DEFAULT_CLUSTERS = set("""agent archive audit_repeats firewall followers moves restores test_cluster_backup
    test_failover test_health test_key_material test_log test_shred test_start webhooks""".split())
# The other tests that start at a later tier than their suite, because they need the most CPU time.
LATER_TIER = {
    **dict.fromkeys(["sim.sim_cuts", "sim.sim_four_regions", "sim.sim_bad_links", "sim.sim_joining"], Tier.FULL),
    **dict.fromkeys("""recorded.compat_level_1 recorded.compat_level_10 recorded.compat_level_15
        recorded.compat_level_17 recorded.compat_behind""".split(), Tier.FULL),
    **dict.fromkeys("""compat.compat_answers
        threaded.test_rpc_guards threaded.test_rpc_identity threaded.test_rpc_namesakes""".split(), Tier.SOAK),
}
# These slow fuzz targets try 200 mutations of each input, and their 2,000 only with --soak.
FEWER_MUTATIONS = {"fuzz.fuzz_command", "fuzz.fuzz_record"}
# Only --soak tries new seeds, so that an unrelated commit does not fail by chance.
FIXED_SEED = "1"
SOAK_SEED = os.environ.get("KLUIS_SEED") or str(random.randrange(1, 2 ** 31))
# A test that shares the processors gets this multiple of its TIMEOUT before it counts as hung.
SHARED_SLOWDOWN = 3

PRODUCT = ["proto/all", "common/all", "server/all", "client/all", "deploy/all"]
# --full runs none of these programs, but checks that they can be built.
UNRUN_PROGRAMS = ["tests/cluster/all", "kluis-check", "client_perf", "jmespath_cases", "net_perf", "raft_perf"]
PROGRAMS = "build/release/server/kluisd build/release/client/cli/kluis"
INSTALLED = f"{TOP}/build/release/installed"


def script(name: str, seconds: int, command: str, *targets: str, alone: bool = False) -> Job:
    """Returns a job that runs a command after the release build of the product and of `targets`."""
    return Job(name, command.split(), seconds, preset="release", targets=[*PRODUCT, *targets], alone=alone)


def drill(name: str, arguments: str) -> Job:
    reports = f"--json build/logs/{name}.json --html build/logs/{name}.html"
    return script(name, 1200, f"deploy/drill {arguments} {reports}", "kluis-drill", alone=True)


def client(suite: str, name: str, option: str = "--disturb") -> Job:
    """Returns the job of an Azure client. Those of the soak tier may install packages, so they run alone."""
    job = script(f"{suite}.{name}{'-dev' if option == '--dev' else ''}", 2400,
                 f"tests/conformance/run {name} {option}", alone=suite in TIERS[Tier.SOAK])
    if suite == "az":
        job.after = [Job("build.az", "tests/conformance/run az --dev --install".split(), 1800)]
    return job


def full_tier_scripts(tier: Tier) -> Iterator[Job]:
    thorough = tier == Tier.SOAK
    first_page = Job("manual.build", "tests/cluster/pages . README.md".split(), 3000, background=True)
    tidy = replace(script("lint.clang-tidy", 6000, "tests/tidy/lint clang-tidy build/release"), background=True)
    cppcheck = Job("lint.cppcheck", "tests/tidy/lint cppcheck".split(), 3000, background=True)
    az = client("az", "az")
    if not thorough:
        first_page = replace(first_page, preset="release", targets=PRODUCT, background=False,
                             environment={"CMAKE_C_COMPILER_LAUNCHER": f"{TOP}/tests/lib/reuse-object"})
        az.command.append("--preload")
        tidy.environment = cppcheck.environment = {"KLUIS_ANALYZER_NODES": "50000", "KLUIS_ANALYZE": "changed"}
        yield Job("clang.warnings", "tests/tidy/lint clang build/fuzz".split(), 3000, preset="fuzz", targets=PRODUCT,
                  background=True)
    yield from (first_page, tidy, cppcheck)
    yield script("release.version", 60, "build/release/client/cli/kluis version", *UNRUN_PROGRAMS)
    yield Job("lint.scripts", ["tests/tidy/lint-scripts"], 600)
    yield Job("lint.canaries", ["tests/tidy/test_lint"], 600)
    yield script("portal.journeys", 2400, "tests/portal/run")
    yield client("portal", "portal", "--dev")
    yield from (client("az", "backup"), az, client("az", "az", "--dev"))


def soak_tier_scripts() -> Iterator[Job]:
    for suite, name in (("sdks", "python"), ("sdks", "js"), ("dotnet", "dotnet"),
                        ("microsoft-names", "microsoft-names"), ("terraform", "terraform"), ("sops", "sops")):
        yield from (client(suite, name), client(suite, name, "--dev"))
    yield from (client("sdks", "ansible"), client("terraform", "opentofu"))
    yield from (client("sops", "vault-seal"), client("long", "old-az"), client("long", "az-fields", ""))
    yield drill("regions.drills", "region-grown region-replaced vault-moved")
    yield drill("regions.partial", "link-cut-degraded disks-slow")
    yield drill("balancer.drills", "brief link-cut-degraded disks-slow --balancer")
    yield script("minio.run", 1800, "tests/minio/run", alone=True)
    yield Job("packages.run", ["tests/packages/run"], 5400, alone=True)
    yield Job("portable.run", ["tests/portable/run"], 7200, alone=True)
    yield Job("campaign.run", "tests/fuzz/campaign --seconds 1800 --require 90".split(), 7200, alone=True)
    yield Job("setup.run", ["tests/setup/run"], 7200, alone=True)
    yield script("fips.run", 3600, "tests/fips/run", "shifted_clock", alone=True)
    yield script("seals.run", 3600, "tests/seals/run build/release", alone=True)
    simulator = f"build/release/tests/sim/kluis-sim --jobs {CORES} --from {SOAK_SEED}"
    seeds, minutes = os.environ.get("KLUIS_SOAK_SEEDS") or 100000, os.environ.get("KLUIS_SOAK_MINUTES") or 30
    for name, seconds, command in (
        ("regions.moves", 1800, "unshare --map-root-user --mount python3 -B tests/cluster/topology/test_moves.py "
                                f"{PROGRAMS} build/release/tests/lib/libfaulty_token.so --all"),
        ("sso.run", 2400, "tests/sso/run"),
        ("applications.run", 5400, "tests/applications/run"),
        ("kubernetes.run", 3600, "tests/kubernetes/run"),
        ("long.sim", 172800, f"{simulator} --seeds {seeds}"),
        ("long.sim-cuts", 14400, f"{simulator} --cuts --seeds 10240"),
        ("long.sim-four-regions", 14400, f"{simulator} --four-regions --seeds 2048"),
        ("long.sim-bad-links", 14400, f"{simulator} --bad-links --seeds 1024"),
        ("long.sim-topology", 14400, f"{simulator} --topology --seeds 10000"),
        ("long.scale", 3600, "env KLUIS_SCALE_MIB=1024 build/release/tests/scale/scale_backup"),
        ("long.limits", 3600, f"python3 -B tests/cluster/resources/test_limits.py {PROGRAMS} --largest"),
        ("long.months", 7200, f"python3 -B tests/cluster/clocks/test_months.py {PROGRAMS} "
                              "build/release/tests/cluster/libshifted_clock.so --rounds 12"),
        ("long.containers", 6300, "tests/drills/containers"),
        ("long.endurance", 9000, "env TMPDIR=/var/tmp python3 -B tests/cluster/resources/test_endurance.py "
                                 f"{PROGRAMS}"),
        ("long.kills", 86400, f"build/release/tests/cluster/kluis-chaos --minutes {minutes}"),
    ):
        yield script(name, seconds, command, "all", alone=True)


def scripts(tier: Tier) -> Iterator[Job]:
    """Yields the jobs of all suites that are not defined in a CMake file."""
    drills = "home-lost" if tier == Tier.DEFAULT else "brief"
    yield drill(f"drills.{drills}", drills)
    if tier >= Tier.FULL:
        yield from full_tier_scripts(tier)
    if tier == Tier.SOAK:
        yield from soak_tier_scripts()


def use_earlier_build(job: Job) -> None:
    """Gives a job the build of the last release, or of the commit whose answers it expects.

    Without the git history, that build is skipped.
    """
    name, variable, choice = (("answers", "KLUIS_ANSWERS", ["answers"]) if job.name == "compat.compat_answers" else
                              ("previous", "KLUIS_PREVIOUS", []))
    folder = f"{TOP}/build/{name}"
    job.after.append(Job(f"build.{name}", ["tests/compat/previous", folder, *choice], 3000, background=True))
    if subprocess.run([TOP / "tests/compat/previous", "--available", *choice], capture_output=True).returncode == 0:
        job.environment[variable] = folder


def preset_of(suite: str, tier: Tier) -> str:
    return "release" if tier == Tier.DEFAULT else LABELLED[suite][0]


def first_tier(suite: str, test: str) -> Tier:
    """Returns the first tier in which the suite includes the test."""
    if suite == "cluster" and test not in DEFAULT_CLUSTERS:
        return Tier.FULL
    return LATER_TIER.get(f"{suite}.{test}", Tier.DEFAULT)


def labelled(suite: str, tier: Tier) -> Iterator[Job]:
    """Yields the jobs of a suite that are defined in the CMake files."""
    preset, labels = preset_of(suite, tier), LABELLED[suite][1]
    tests = [test for test in configured_tests(TOP / "build" / preset) if test.labels & labels]
    if not tests:
        raise LookupError(f"the suite {suite} is empty: no test in build/{preset} has the label {min(labels)}")
    for test in tests:
        job = replace(test, name=f"{suite}.{test.name}", preset=preset, own_network=True)
        if not job.alone:
            job.timeout_s *= SHARED_SLOWDOWN
        if suite not in ("sim", "threaded"):
            job.targets += PRODUCT
        if suite == "coverage":
            code_coverage.adapt(job)
        if suite == "delayed":
            job.targets.append("seeded_delays")
            job.environment["LD_PRELOAD"] = f"{TOP}/build/release/tests/lib/libseeded_delays.so"
            job.environment["KLUIS_SEED"] = SOAK_SEED
            job.command[:0] = ["sh", "-c", 'echo "KLUIS_SEED=$KLUIS_SEED"; exec "$@"', "sh"]
        if suite == "compat":
            use_earlier_build(job)
        if job.name in ("manual.pages", "compat.compat_installed"):  # Two installations must not run at once.
            job.after.append(Job("build.installed", ["cmake", "--install", "build/release", "--prefix", INSTALLED], 300,
                                 environment={"DESTDIR": ""}, preset="release", targets=PRODUCT))
            job.environment["KLUIS_PAGES_PREFIX"] = INSTALLED
        if tier < Tier.SOAK and job.name in FEWER_MUTATIONS:
            job.command[1:1] = ["-n", "200"]
        if suite == "clang" and tier < Tier.SOAK:
            job.command[1:1] = [f"-seed={FIXED_SEED}"]
        if suite == "threaded" and tier < Tier.SOAK:  # The suite "unit" takes all random steps.
            job.environment["KLUIS_ROUNDS_PERCENT"] = "20"
        if tier >= first_tier(suite, test.name):
            yield job


def complete_builds(suites: list[str], tier: Tier) -> list[str]:
    """Returns the presets in which every target is built, also the programs that no job runs."""
    presets = {"unit": "dev", "release": "release", "clang": "fuzz"}
    return [preset for suite, preset in presets.items() if suite in suites and tier == Tier.SOAK]


def presets(suites: list[str], tier: Tier) -> set[str]:
    """Returns the presets that must be configured before plan() is called."""
    return {*(preset_of(suite, tier) for suite in suites if suite in LABELLED), *complete_builds(suites, tier),
            *(job.preset for job in scripts(tier) if job.suite in suites and job.preset)}


def plan(suites: list[str], tier: Tier) -> list[Job]:
    """Returns the jobs of these suites at the depth of this tier, with the builds that they need."""
    jobs = [job for suite in suites if suite in LABELLED for job in labelled(suite, tier)]
    jobs += [job for job in scripts(tier) if job.suite in suites]
    jobs += {earlier.name: earlier for job in jobs for earlier in job.after}.values()
    for preset in sorted(presets(suites, tier)):
        users = [job for job in jobs if job.preset == preset]
        targets = ["all"] if preset in complete_builds(suites, tier) else {t for job in users for t in job.targets}
        build = Job(f"build.{preset}", ["ninja", "-C", f"build/{preset}", "-k0", f"-j{CORES}", *sorted(targets)],
                    6000, background=True)
        for job in users:
            job.after.append(build)
        jobs.append(build)
    return jobs
