"""The Debian packages that machines install. Each is built once, because that takes minutes."""

import fcntl
import hashlib
import os
import shutil
from pathlib import Path
from tempfile import TemporaryDirectory

from benchmarks.builds import LAST_RELEASE, export_build
from tests.support.etcd.releases import BUILD_DIR
from tests.support.processes import run_command
from tests.support.repository import ROOT

LAST_BUILD = ROOT / "build/package"


def copy_sources(target: Path) -> Path:
    others = shutil.ignore_patterns(".*", "__pycache__", "build", "dist", "tests", "benchmarks")
    return shutil.copytree(ROOT, target, ignore=others)


def build_package(sources: Path) -> Path:
    """Build the Debian package in a copy of the sources, and return its file."""
    run_command("env", "--unset=DPKG_ADMINDIR", "make", "deb", cwd=sources)
    (built,) = sources.glob("dist/*.deb")
    return built


def digest_tree(directory: Path) -> str:
    """Return a hash of the names, modes and contents of all files."""
    files = sorted(path for path in directory.rglob("*") if path.is_file())
    entries = [(str(file.relative_to(directory)), file.stat().st_mode, file.read_bytes()) for file in files]
    return hashlib.sha256(repr(entries).encode()).hexdigest()


def provide_package(directory: Path) -> Path:
    """Return the package of this checkout, or the one that HACORE_TEST_PACKAGE names, in the directory."""
    if given := os.environ.get("HACORE_TEST_PACKAGE"):
        return Path(shutil.copy(given, directory / "hacore_given.deb"))  # the guide installs hacore_*.deb
    sources = copy_sources(directory / "checkout")
    cache = LAST_BUILD / digest_tree(sources)
    with Path(__file__).open() as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)  # parallel tests wait for one build
        if not cache.exists():
            shutil.rmtree(LAST_BUILD, ignore_errors=True)
            copy = shutil.copytree(build_package(sources).parent, LAST_BUILD / "incomplete")
            copy.rename(cache)
        (package,) = cache.iterdir()
        return Path(shutil.copy(package, directory))


def provide_release_package() -> Path:
    """Return the package of the last release. It is cached with the machines' roots."""
    package = BUILD_DIR.with_name(f"hacore_{LAST_RELEASE}.deb")
    if not package.exists():
        with TemporaryDirectory(dir=package.parent) as directory:
            build_package(export_build(LAST_RELEASE, Path(directory))).rename(package)
    return package
