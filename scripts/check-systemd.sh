#!/usr/bin/env bash
# Installs the Debian package in a container with systemd, and follows docs/operate/production.md there: the node
# starts, comes back after a kill with its data, and stops when the package is removed.
#
#   debootstrap --variant=minbase --include=systemd,ca-certificates stable ROOT
#   scripts/check-systemd.sh PACKAGE.deb ROOT
#
# It needs root and systemd-nspawn. The container is a copy of ROOT and has no network but loopback.

set -euo pipefail

package="${1:?PACKAGE is the .deb file}"
work="$(mktemp -d)"
trap 'rm -rf "$work"' EXIT
root="$work/root"
cp -a "${2:?ROOT is a Debian system with systemd}" "$root"
cp "$package" "$root/mainstay.deb"

cat >"$root/check" <<'SCRIPT'
dpkg --install /mainstay.deb
mainstay config init | sed 's/^bootstrap.*/bootstrap = ["n1=10.0.0.1:2380"]/; s/10\.0\.0\.1/127.0.0.1/' \
  >/etc/mainstay/n1.toml
mainstay config check /etc/mainstay/n1.toml
systemctl enable --now mainstay@n1
mainstay put colour green
systemctl kill --signal KILL mainstay@n1
until [ "$(systemctl show --value --property NRestarts mainstay@n1)" = 1 ]; do sleep 0.2; done
systemctl start mainstay@n1 # returns when the node reports that it is ready
mainstay get colour | grep green
dpkg --remove mainstay
[ "$(systemctl is-active mainstay@n1)" = inactive ]
touch /passed
SCRIPT
cat >"$root/etc/systemd/system/check.service" <<'UNIT'
[Unit]
SuccessAction=poweroff
FailureAction=poweroff
[Service]
Type=oneshot
TimeoutStartSec=90
ExecStart=/bin/sh -ex /check
ExecStopPost=journalctl --unit mainstay@n1
StandardOutput=append:/check.log
UNIT

timeout 120 systemd-nspawn --directory "$root" --private-network --register no --keep-unit \
  --console pipe --boot -- --unit check.service </dev/null >"$work/boot.log" 2>&1 || true
[[ -e "$root/passed" ]] || { tail -n 40 "$work/boot.log" "$root/check.log" >&2; exit 1; }
echo "ok    installed, started, restarted after a kill and removed under systemd"
