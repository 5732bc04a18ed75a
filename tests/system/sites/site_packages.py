"""The Debian packages from which the sites run."""

import os
import shutil
from pathlib import Path
from tempfile import TemporaryDirectory

from benchmarks.builds import export_build
from tests.support.etcd.releases import BUILD_DIR
from tests.system.deploy.machines import build_package, copy_checkout

RELEASE_0_3 = "4a59b715"
RELEASE_0_4 = "be6a7d83"


def provide_package(directory: Path) -> Path:
    """Return the package of this checkout, or the one that HACORE_TEST_PACKAGE names, in the directory."""
    if given := os.environ.get("HACORE_TEST_PACKAGE"):
        return Path(shutil.copy(given, directory / "hacore_given.deb"))  # the guide installs hacore_*.deb
    return build_package(copy_checkout(directory / "checkout"))


def provide_release_package(commit: str = RELEASE_0_3) -> Path:
    """Return the package of a release. It is built once, and cached with the machines' roots."""
    package = BUILD_DIR.with_name(f"hacore_{commit}.deb")
    if not package.exists():
        with TemporaryDirectory(dir=package.parent) as directory:
            build_package(export_build(commit, Path(directory))).rename(package)
    return package
