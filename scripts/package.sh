#!/usr/bin/env bash
# Packs a built program: a tarball, a Debian package, two container images, an SBOM and checksums.
#
#   scripts/package.sh --binary PROGRAM --chaos SIMULATOR --into DIR
#
# scripts/build-dist.sh calls it with the shipped program. It needs no container engine: the images are
# written as an OCI layout that `docker load` and `podman load` read. The same commit, program and
# system give the same files. It needs Debian or Ubuntu with ca-certificates, jq and objdump, cargo for
# the SBOM, and the tools of scripts/manual.sh. scripts/check-packages.sh starts a node from each package.

set -euo pipefail

usage() {
  sed -n '2,11s/^# \{0,1\}//p' "$0" >&2
  exit 2
}

program="" chaos="" into=""
while (($#)); do
  case "$1" in
    --binary) program="$(realpath "${2:?--binary needs a program}")"; shift 2 ;;
    --chaos) chaos="$(realpath "${2:?--chaos needs a program}")"; shift 2 ;;
    --into) mkdir -p "${2:?--into needs a directory}"; into="$(realpath "$2")"; shift 2 ;;
    *) usage ;;
  esac
done
[[ -n "$program" && -n "$chaos" && -n "$into" ]] || usage

cd "$(dirname "$0")/.."
work="$(mktemp -d)"
trap 'rm -rf "$work"' EXIT
umask 022

version="$("$program" --version | awk '{ print $2 }')"
case "$(uname -m)" in
  x86_64) arch=amd64 ;;
  aarch64) arch=arm64 ;;
  *) echo "no package is defined for $(uname -m)" >&2; exit 2 ;;
esac
SOURCE_DATE_EPOCH="$(git log -1 --format=%ct)"
export SOURCE_DATE_EPOCH

pack() { # DIRECTORY: a tar archive on standard output that depends on the content only
  tar --create --directory "$1" --sort=name --format=gnu --mtime="@$SOURCE_DATE_EPOCH" \
    --owner=0 --group=0 --numeric-owner "${@:2}" .
}

# ---- what every package has ---------------------------------------------------------------------

files="$work/files"
mkdir -p "$files/man" "$files/completions"
install -m 755 "$program" "$files/mainstay"
install -m 755 "$chaos" "$files/mainstay-chaos"
ln -s mainstay-chaos "$files/chaos"
"$program" man "$files/man"
for shell in bash zsh fish; do "$program" completion "$shell" >"$files/completions/$shell"; done
cp LICENSE README.md "$files"
cp -r deploy "$files/deploy"
PATH="$(scripts/install-test-tools.sh manual):$PATH" scripts/manual.sh "$files/manual" >&2
"$program" config init >"$files/deploy/mainstay.toml"

# ---- the tarball --------------------------------------------------------------------------------

name="mainstay-$version-linux-$arch"
mkdir "$work/tarball"
cp -r "$files" "$work/tarball/$name"
pack "$work/tarball" | gzip -n >"$into/$name.tar.gz"

# ---- the Debian package -------------------------------------------------------------------------

deb="$work/deb"
install -D -m 755 "$program" "$deb/usr/bin/mainstay"
install -D -m 755 "$chaos" "$deb/usr/bin/mainstay-chaos"
ln -s mainstay-chaos "$deb/usr/bin/chaos"
install -D -m 644 deploy/systemd/mainstay@.service "$deb/usr/lib/systemd/system/mainstay@.service"
install -D -m 644 "$files/deploy/mainstay.toml" "$deb/usr/share/doc/mainstay/examples/n1.toml"
install -D -m 644 LICENSE "$deb/usr/share/doc/mainstay/copyright"
cp -r "$files/manual" "$deb/usr/share/doc/mainstay/manual"
install -D -m 644 "$files/completions/bash" "$deb/usr/share/bash-completion/completions/mainstay"
install -D -m 644 "$files/completions/zsh" "$deb/usr/share/zsh/vendor-completions/_mainstay"
install -D -m 644 "$files/completions/fish" "$deb/usr/share/fish/vendor_completions.d/mainstay.fish"
install -d -m 755 "$deb/etc/mainstay" "$deb/usr/share/man/man1" "$deb/DEBIAN"
for page in "$files"/man/*.1; do gzip -n <"$page" >"$deb/usr/share/man/man1/${page##*/}.gz"; done
# The newest symbols of glibc that the program needs.
glibc="$(objdump -T "$program" "$chaos" | grep -o 'GLIBC_[0-9.]*' | sort -V | tail -1)"
cat >"$deb/DEBIAN/control" <<CONTROL
Package: mainstay
Version: $version
Architecture: $arch
Maintainer: The Mainstay developers <mainstay@localhost>
Section: database
Priority: optional
Installed-Size: $(du -sk --exclude DEBIAN "$deb" | cut -f 1)
Depends: libc6 (>= ${glibc#GLIBC_}), libgcc-s1, passwd, ca-certificates
Description: Raft-replicated coordination store
 Keys, leases, locks, watches and transactions on three or five nodes. Clients of
 etcd use it unchanged.
CONTROL
cat >"$deb/DEBIAN/postinst" <<'SCRIPT'
#!/bin/sh
# Nodes that run go on with the old program until they are restarted, one after the other:
# docs/operate/members.md#restarts-and-upgrades
set -e
if [ "$1" = configure ]; then
  getent passwd mainstay >/dev/null ||
    useradd --system --user-group --home-dir /var/lib/mainstay --shell /usr/sbin/nologin mainstay
  install -d -o mainstay -g mainstay -m 750 /var/lib/mainstay
  [ ! -d /run/systemd/system ] || systemctl daemon-reload
fi
SCRIPT
cat >"$deb/DEBIAN/prerm" <<'SCRIPT'
#!/bin/sh
set -e
if [ "$1" = remove ] && [ -d /run/systemd/system ]; then
  systemctl stop 'mainstay@*.service'
fi
SCRIPT
chmod 755 "$deb/DEBIAN/postinst" "$deb/DEBIAN/prerm"
dpkg-deb --root-owner-group -Zgzip --build "$deb" "$into/mainstay_${version}_$arch.deb" >/dev/null

# ---- the container images -----------------------------------------------------------------------

# The program, the libraries that it needs, the public certificate authorities, a temporary directory,
# and a directory for data that its user owns.
root="$work/root"
install -D -m 755 "$program" "$root/usr/bin/mainstay"
ldd "$program" | grep -o '/[^ ]*' | sort -u | while read -r library; do
  install -D -m 755 "$(realpath "$library")" "$root$library"
done
mkdir -p "$root/etc/ssl/certs" "$root/data" "$root/usr/local/bin"
ln -s ../../bin/mainstay "$root/usr/local/bin/etcd"
install -d -m 1777 "$root/tmp"
# Not the bundle in /etc/ssl, which also has the authorities that were added on this machine.
LC_ALL=C awk 1 /usr/share/ca-certificates/mozilla/*.crt >"$root/etc/ssl/certs/ca-certificates.crt"
echo "mainstay:x:65532:65532::/data:/usr/bin/mainstay" >"$root/etc/passwd"
echo "mainstay:x:65532:" >"$root/etc/group"
echo "hosts: files dns" >"$root/etc/nsswitch.conf"

image="$work/image"
mkdir -p "$image/blobs/sha256"
blob() { # stores standard input; prints its digest and size
  local file="$work/blob" digest
  cat >"$file"
  digest="$(sha256sum "$file" | cut -d ' ' -f 1)"
  mv "$file" "$image/blobs/sha256/$digest"
  echo "$digest $(stat -c %s "$image/blobs/sha256/$digest")"
}
pack "$root" --exclude ./data >"$work/layer.tar"
mkdir -p "$work/data/data"
tar --create --directory "$work/data" --format=gnu --mtime="@$SOURCE_DATE_EPOCH" \
  --owner=65532 --group=65532 --numeric-owner ./data >"$work/data.tar"
tar --concatenate --file "$work/layer.tar" "$work/data.tar"
diff_id="$(sha256sum "$work/layer.tar" | cut -d ' ' -f 1)"
read -r layer layer_size < <(gzip -n <"$work/layer.tar" | blob)
# Adds an image of that layer to the layout, and to the list for versions of `docker load` that do not
# read OCI layouts.
add_image() { # NAME CONFIGURATION
  local config config_size manifest manifest_size
  read -r config config_size < <(
    jq -n --arg arch "$arch" --arg diff "sha256:$diff_id" --arg version "$version" --arg name "$1" \
      --argjson own "$2" --arg created "$(date -u -d "@$SOURCE_DATE_EPOCH" +%Y-%m-%dT%H:%M:%SZ)" '{
        created: $created, architecture: $arch, os: "linux",
        config: ($own + {
          Env: ["PATH=/usr/local/bin:/usr/bin"],
          ExposedPorts: {"2379/tcp": {}, "2380/tcp": {}}, StopSignal: "SIGTERM",
          Labels: {"org.opencontainers.image.title": $name,
            "org.opencontainers.image.version": $version,
            "org.opencontainers.image.licenses": "Apache-2.0"}}),
        rootfs: {type: "layers", diff_ids: [$diff]}}' | blob)
  read -r manifest manifest_size < <(
    jq -n --arg config "sha256:$config" --argjson config_size "$config_size" \
      --arg layer "sha256:$layer" --argjson layer_size "$layer_size" '{
        schemaVersion: 2, mediaType: "application/vnd.oci.image.manifest.v1+json",
        config: {mediaType: "application/vnd.oci.image.config.v1+json", digest: $config,
          size: $config_size},
        layers: [{mediaType: "application/vnd.oci.image.layer.v1.tar+gzip", digest: $layer,
          size: $layer_size}]}' | blob)
  jq -n --arg digest "sha256:$manifest" --argjson size "$manifest_size" --arg arch "$arch" \
    --arg name "$1:$version" --arg reference "$version${1#mainstay}" '{
      mediaType: "application/vnd.oci.image.manifest.v1+json", digest: $digest, size: $size,
      platform: {architecture: $arch, os: "linux"},
      annotations: {"org.opencontainers.image.ref.name": $reference,
        "io.containerd.image.name": "docker.io/library/\($name)"}}' >>"$work/index"
  jq -n --arg config "blobs/sha256/$config" --arg layer "blobs/sha256/$layer" --arg tag "$1:$version" \
    '{Config: $config, RepoTags: [$tag], Layers: [$layer]}' >>"$work/list"
}
add_image mainstay '{"User": "65532:65532", "WorkingDir": "/data", "Volumes": {"/data": {}},
  "Entrypoint": ["/usr/bin/mainstay"], "Cmd": ["serve"]}'
# As etcd's image: no entry point, and root, who owns the files that kubeadm mounts.
add_image mainstay-etcd '{"User": "0", "WorkingDir": "/", "Cmd": ["/usr/local/bin/etcd"]}'
echo '{"imageLayoutVersion": "1.0.0"}' >"$image/oci-layout"
jq --slurp '{schemaVersion: 2, manifests: .}' "$work/index" >"$image/index.json"
jq --slurp . "$work/list" >"$image/manifest.json"
pack "$image" >"$into/mainstay-$version-$arch.oci.tar"

# ---- what it consists of ------------------------------------------------------------------------

# CycloneDX, from the crates that are linked into the program and the packages that the image copies.
system="$(dpkg-query --show --showformat '${Package} ${Version}\n' \
  ca-certificates "libc6:$arch" "libgcc-s1:$arch")"
# shellcheck source=/dev/null
vendor="$(source /etc/os-release && echo "$ID")"
cargo tree --locked --quiet -p mainstay-cli -p mainstay-chaos --edges normal --prefix none --format '{p}|{l}' |
  sed 's/ (\*)//; s/ (proc-macro)//; s/ (\/[^)]*)//' | sort -u |
  jq --raw-input --slurp --arg version "$version" --arg system "$system" --arg vendor "$vendor" '{
    bomFormat: "CycloneDX", specVersion: "1.5", version: 1,
    metadata: {component: {type: "application", name: "mainstay", version: $version,
      licenses: [{expression: "Apache-2.0"}]}},
    components: ([split("\n")[] | select(length > 0) | split("|") as [$crate, $license]
      | ($crate | split(" ")) as [$name, $tagged] | ($tagged | ltrimstr("v")) as $number
      | {type: "library", name: $name, version: $number, purl: "pkg:cargo/\($name)@\($number)"}
        + (if $license == "" or $license == null then {}
           else {licenses: [{expression: ($license | gsub("/"; " OR "))}]} end)]
      + [$system | split("\n")[] | split(" ") as [$name, $number]
        | {type: "library", name: $name, version: $number,
           purl: "pkg:deb/\($vendor)/\($name)@\($number | @uri)"}])}' \
  >"$into/mainstay-$version.cdx.json"

(cd "$into" && find . -maxdepth 1 -type f ! -name SHA256SUMS -printf '%P\n' | sort | xargs sha256sum >SHA256SUMS)
echo "$into"
