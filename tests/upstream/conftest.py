def pytest_addoption(parser):
    group = parser.getgroup("upstream")
    group.addoption("--go-test", action="append", default=[], help="run only this test or subtest")
    group.addoption("--with-excluded", action="store_true", help="also run the excluded tests")
    group.addoption("--go-jobs", type=int, default=3, help="concurrent tests (default: 3)")
