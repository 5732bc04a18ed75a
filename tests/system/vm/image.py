"""A kernel and an initramfs that boots into Python and hacore: Debian's kernel, and the Python that runs this.

Nothing of it is installed. What takes long to make is kept in a cache (HACORE_VM_CACHE, else ~/.cache/hacore-vm);
hacore itself is packed again each time. The kernel unpacks one archive after the other, so they are concatenated.
"""

from __future__ import annotations

import compileall
import os
import re
import shutil
import stat
import sys
import sysconfig
import tempfile
from collections.abc import Iterable, Sequence
from pathlib import Path

from tests.support.libraries import LIBRARIES, locate_libraries
from tests.support.needs import needs
from tests.support.plugins import write_metadata
from tests.support.processes import read_output, run_captured, run_command
from tests.support.repository import ROOT
from tests.system.vm.guest import DISK_MODULES, MODULES, NETWORK_MODULES, STORAGE_MODULES

CACHE = Path(os.environ.get("HACORE_VM_CACHE") or Path.home() / ".cache" / "hacore-vm")
_excluded_names = shutil.ignore_patterns(
    "site-packages",
    "pydoc_data",
    "test",
    "tests",
    "idlelib",
    "tkinter",
    "turtledemo",
    "ensurepip",
    "lib2to3",
    "__pycache__",
    "config-*",
    "_tkinter*",
    "*_test*",
)
PROGRAMS = ("/bin/sh", "/bin/sleep", "/bin/ip", "/bin/sync", "/bin/stat", "/bin/nice", "/bin/choom")

needs_qemu = needs("qemu-system-x86_64", "dpkg", "apt-get", "depmod", "strip", "qemu-img", "mkfs.ext4", *PROGRAMS)


def fetch_kernel() -> tuple[Path, Path]:
    """Return Debian's newest kernel for real hardware, and the directory that contains its lib/modules/RELEASE."""
    if not list(CACHE.glob("kernel/boot/vmlinuz-*")):
        names = read_output("apt-cache", "search", "--names-only", r"^linux-image-6\.1\.0-[0-9]+-amd64$").split("\n")
        name = max(
            (line.split()[0] for line in names if line), key=lambda package: int(re.findall(r"-(\d+)-", package)[0])
        )
        with tempfile.TemporaryDirectory() as scratch:
            run_command("apt-get", "download", name, cwd=scratch)
            (package,) = Path(scratch).glob("*.deb")
            run_command("dpkg", "-x", package, f"{scratch}/tree")
            CACHE.mkdir(parents=True, exist_ok=True)
            shutil.move(f"{scratch}/tree", CACHE / "kernel")
    (image,) = CACHE.glob("kernel/boot/vmlinuz-*")
    return image, CACHE / "kernel"


def write_initramfs(path: Path, programs: Sequence[str] = ()) -> None:
    """Write the archive, with further programs of this machine. Only its base is cached."""
    content = "-".join(Path(name).name for name in (*LIBRARIES, *PROGRAMS))
    base = CACHE / f"base-{sys.implementation.cache_tag}-{content}.cpio"
    with tempfile.TemporaryDirectory() as scratch:
        if not base.exists():
            _make_base(Path(scratch) / "base")
            CACHE.mkdir(parents=True, exist_ok=True)
            base.with_suffix(".new").write_bytes(make_archive(Path(scratch) / "base"))
            base.with_suffix(".new").rename(base)
        fresh = Path(scratch) / "fresh"
        _add_hacore(fresh)
        _add_programs(fresh, map(Path, programs))
        path.write_bytes(base.read_bytes() + make_archive(fresh))


def _make_base(tree: Path) -> None:
    """Add Python, its libraries, a shell, and the programs that hacore needs."""
    for name in ("dev", "proc", "sys", "run", "tmp", "root", "var"):
        (tree / name).mkdir(parents=True)
    python = Path(sys.executable).resolve()
    library = Path(sysconfig.get_path("stdlib")).resolve()
    shutil.copytree(library, _path_in(tree, library), ignore=_excluded_names)
    for source in locate_libraries():
        if source.is_dir():
            shutil.copytree(source, tree / "app" / source.name, ignore=_excluded_names)
        else:
            shutil.copy(source, tree / "app")
    compile_tree(tree)
    # The originals, because a module may name its libraries by a relative path.
    modules = [module for module in library.glob("lib-dynload/*.so") if _path_in(tree, module).exists()]
    _add_programs(tree, (python, *map(Path, PROGRAMS), _thread_exit_library(), *modules, *tree.glob("app/**/*.so")))
    programs = [file for file in tree.rglob("*") if file.is_file() and file.read_bytes()[:4] == b"\x7fELF"]
    run_command("strip", "--strip-unneeded", *programs)


def _add_programs(tree: Path, files: Iterable[Path]) -> None:
    """Add the files and their shared libraries."""
    for file in files:
        for needed in (file, *_libraries(file)):
            if not needed.is_relative_to(tree) and not _path_in(tree, needed).exists():
                _path_in(tree, needed).parent.mkdir(parents=True, exist_ok=True)
                shutil.copy(needed, _path_in(tree, needed))  # a link's target is copied, too


def _add_hacore(tree: Path) -> None:
    """Add hacore, the init program, and the kernel's modules for the watchdogs, the disk and the network."""
    for package in ("hacore", "hacore_lab"):  # the second has the store of a single machine
        shutil.copytree(ROOT / package, tree / "app" / package, ignore=_excluded_names)
    write_metadata(tree / "app", "hacore", (ROOT / "pyproject.toml").read_text())
    compile_tree(tree)
    init = tree / "init"
    init.write_text(f"#!{Path(sys.executable).resolve()} -IS\n{(ROOT / 'tests/system/vm/guest.py').read_text()}")
    init.chmod(0o755)
    kernel, system = fetch_kernel()
    release = kernel.name.removeprefix("vmlinuz-")
    run_command("depmod", "-b", system, release)
    modules = system / "lib" / "modules" / release
    needed = dict(line.split(":") for line in (modules / "modules.dep").read_text().splitlines())
    wanted = {name for names in (*MODULES.values(), DISK_MODULES, NETWORK_MODULES, STORAGE_MODULES) for name in names}
    for file in [file for file in needed if Path(file).stem.replace("-", "_") in wanted]:
        for name in (file, *needed[file].split()):
            copy = tree / "lib" / "modules" / release / name
            copy.parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(modules / name, copy)
    run_command("depmod", "-b", tree, release)


def compile_tree(tree: Path) -> None:
    """Replace all modules by compiled ones, because compiling them on an emulated processor takes minutes."""
    assert compileall.compile_dir(tree, legacy=True, quiet=1, workers=1)
    for source in tree.rglob("*.py"):
        source.unlink()


def make_archive(tree: Path) -> bytes:
    """Return the directory as a cpio archive ("newc", which the kernel unpacks), with root as the owner."""
    pieces = [_entry("dev", stat.S_IFDIR | 0o755), _entry("dev/console", stat.S_IFCHR | 0o600, device=(5, 1))]
    for path in sorted(tree.rglob("*")):
        mode = path.lstat().st_mode
        pieces.append(_entry(str(path.relative_to(tree)), mode, path.read_bytes() if stat.S_ISREG(mode) else b""))
    return b"".join([*pieces, _entry("TRAILER!!!", 0)])


def _entry(name: str, mode: int, content: bytes = b"", device: tuple[int, int] = (0, 0)) -> bytes:
    written = name.encode() + b"\0"
    numbers = (0, mode, 0, 0, 1, 0, len(content), 0, 0, *device, len(written), 0)
    head = b"070701" + b"".join(b"%08x" % number for number in numbers) + written
    return _pad(head) + _pad(content)


def _pad(piece: bytes) -> bytes:
    return piece + bytes(-len(piece) % 4)


def _libraries(file: Path) -> list[Path]:
    """Return the shared libraries that a program needs."""
    output = run_captured(["ldd", file]).stdout
    return [Path(path) for path in re.findall(r"(/\S+) \(0x", output)]


def _thread_exit_library() -> Path:
    """Return the library that glibc loads only when a thread ends early; without it, the process is aborted."""
    return Path(read_output("gcc", "-print-file-name=libgcc_s.so.1")).resolve()


def _path_in(tree: Path, path: Path) -> Path:
    return tree / path.relative_to("/")
