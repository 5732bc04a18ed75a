#!/bin/sh
# Builds dist/hacore_VERSION_ARCHITECTURE.deb with dpkg-buildpackage, from a copy of the sources in build/deb.
# Needs Debian 12 or 13, the packages build-essential, debhelper and python3-venv, and access to Python's package index.
set -eu
cd "$(dirname "$0")/.."
export PATH=/usr/sbin:/usr/bin:/sbin:/bin # the system's Python
command -v dh > /dev/null || { echo "debhelper is missing; run: apt-get install build-essential debhelper python3-venv" >&2; exit 1; }
version=$(sed -n 's/^__version__ = "\(.*\)"/\1/p' hacore/__init__.py | sed 's/[.]dev/~dev/') # for dpkg, only ~ comes before the release
rm -rf build/deb
mkdir -p build/deb/source dist
tar -c --exclude __pycache__ *.md *.toml constraints.txt LICENSE diagrams docs hacore hacore_lab model_check packaging spec tools |
    tar -xC build/deb/source
cp -r packaging/debian build/deb/source
cat > build/deb/source/debian/changelog <<END
hacore ($version) stable; urgency=medium

  * The changes are in CHANGELOG.md.

 -- $(sed -n 's/^Maintainer: //p' packaging/debian/control)  $(date -R ${SOURCE_DATE_EPOCH:+-d "@$SOURCE_DATE_EPOCH"})
END
echo "Building hacore $version; the log is build/deb/log ..."
(cd build/deb/source && dpkg-buildpackage --build=binary --no-sign) > build/deb/log 2>&1 || { tail -20 build/deb/log >&2; exit 1; }
mv build/deb/*.deb dist
rm -rf build/deb/source
ls dist/hacore_"$version"_*.deb
