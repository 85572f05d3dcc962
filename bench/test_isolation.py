"""Judges `bench/run isolation` and `honest`. Needs the release build and an idle machine."""

from bench.test_benchmarks import check_figures, run_benchmark


def test_no_load_disturbs_the_quiet_user(sandbox, quick):
    """The benchmark fails by itself if it misses a bound."""
    arguments = "--only='^lease-ids$' --seconds=1" if quick else ""
    report = run_benchmark(sandbox, f"isolation {arguments}")
    check_figures(report, ["quiet: longest wait, ms", "root: longest wait, ms"])


def test_every_load_that_a_peer_serves_is_served(sandbox, quick):
    """The benchmark fails by itself if Tenure has more errors, or takes longer."""
    arguments = "--only='^revocations$' --scales=1" if quick else ""
    check_figures(run_benchmark(sandbox, f"honest {arguments}"), ["Tenure, ms", "peer, ms"])
