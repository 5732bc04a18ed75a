# Builds the modules of OpenZFS for Debian's User-mode Linux. build-debian-root.sh runs this inside the new root.
set -eu
export ARCH=um
release=$(ls /usr/lib/uml/modules)
mkdir -p /usr/src/uml
cd /usr/src/uml
tar -xf ../linux-source-*.tar.xz --strip-components=1
zcat /usr/share/doc/user-mode-linux/config.gz > .config
scripts/config --disable DEBUG_INFO_DWARF_TOOLCHAIN_DEFAULT --enable DEBUG_INFO_NONE
sed -i "s/^SUBLEVEL = .*/SUBLEVEL = ${release##*.}/" Makefile # the source may be newer than the packaged kernel
make -s olddefconfig modules_prepare

# The package lacks the list of exported symbols, so take that from the kernel's own tables.
python3 - > Module.symvers <<'END'
import struct
import subprocess
from pathlib import Path

KERNEL = "/usr/bin/linux.uml"
image = Path(KERNEL).read_bytes()
sections = {}
for line in subprocess.check_output(["objdump", "--section-headers", KERNEL], text=True).splitlines():
    if "__ksymtab" in line:
        _, name, size, address, _, offset, _ = line.split()
        sections[name] = (int(address, 16), image[int(offset, 16) :][: int(size, 16)])
first_address, names = sections["__ksymtab_strings"]
for section, licence in {"__ksymtab": "EXPORT_SYMBOL", "__ksymtab_gpl": "EXPORT_SYMBOL_GPL"}.items():
    for (name_address,) in struct.iter_unpack("8xQ8x", sections[section][1]):
        name = names[name_address - first_address :].partition(b"\0")[0].decode()
        print(f"0x00000000\t{name}\tvmlinux\t{licence}\t")
END

cd /usr/src/zfs-*/
./configure --quiet --with-config=kernel --with-linux=/usr/src/uml --with-linux-obj=/usr/src/uml
make -s -C module
install -D -t "/usr/lib/uml/modules/$release/extra" module/spl.ko module/zfs.ko
ln -s uml/modules /usr/lib/modules
depmod "$release"
rm -r /usr/lib/modules /usr/src/*
