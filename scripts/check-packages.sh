#!/usr/bin/env bash
# Checks the packages that scripts/package.sh made: each is unpacked as its user would, and its program
# serves a write.
#
#   scripts/check-packages.sh DIR [PORT]
#
# It uses two ports from PORT on (default: 26950). The images are run with chroot, which needs root. It
# ends every process that it starts, by process id.

set -euo pipefail

packages="$(realpath "${1:?DIR has the packages}")"
port="${2:-26950}"
work="$(mktemp -d)"
node=""
clean_up() {
  [[ -z "$node" ]] || kill "$node" 2>/dev/null || true
  rm -rf "$work"
}
trap clean_up EXIT

serves() { # NAME COMMAND...: a node started with COMMAND takes a write and ends in good order
  local name="$1"
  shift
  env MAINSTAY_NAME=n1 MAINSTAY_CLIENT_ADDR="127.0.0.1:$port" \
    MAINSTAY_PEER_ADDR="127.0.0.1:$((port + 1))" MAINSTAY_BOOTSTRAP="n1=127.0.0.1:$((port + 1))" \
    "$@" >"$work/$name.log" 2>&1 &
  node=$!
  for _ in $(seq 300); do
    if curl -sf -X PUT --data "$name" "http://127.0.0.1:$port/v1/kv/packaged" >/dev/null; then
      kill "$node"
      wait "$node"
      node=""
      echo "ok    $name"
      return
    fi
    kill -0 "$node" 2>/dev/null || break
    sleep 0.1
  done
  echo "FAIL  $name does not serve:" >&2
  tail -5 "$work/$name.log" >&2
  exit 1
}

(cd "$packages" && sha256sum --quiet --check SHA256SUMS)
jq -e '.bomFormat == "CycloneDX" and (.components | length) > 50' "$packages"/*.cdx.json >/dev/null
jq -e 'any(.components[]; .name == "libc6")' "$packages"/*.cdx.json >/dev/null

mkdir "$work/tarball"
tar --extract --directory "$work/tarball" --strip-components 2 --file "$packages"/*.tar.gz
serves tarball env MAINSTAY_DATA_DIR="$work/tarball-data" "$work/tarball/mainstay" serve
"$work/tarball/mainstay" config check --options-only "$work/tarball/deploy/mainstay.toml" >/dev/null
"$work/tarball/mainstay-chaos" run --scenario lost-zone >/dev/null
"$work/tarball/chaos" list >/dev/null

dpkg-deb --extract "$packages"/*.deb "$work/deb"
for name in mainstay-chaos chaos; do "$work/deb/usr/bin/$name" list >/dev/null; done
test -s "$work/deb/usr/share/man/man1/mainstay.1.gz"
[[ "$(dpkg-deb --field "$packages"/*.deb Depends)" == *ca-certificates* ]]
serves deb env MAINSTAY_DATA_DIR="$work/deb-data" "$work/deb/usr/bin/mainstay" serve

mkdir "$work/image" "$work/root"
tar --extract --directory "$work/image" --file "$packages"/*.oci.tar
manifest="$(jq -r '.manifests[0].digest | sub(":"; "/")' "$work/image/index.json")"
layer="$(jq -r '.layers[0].digest | sub(":"; "/")' "$work/image/blobs/$manifest")"
tar --extract --directory "$work/root" --gunzip --same-permissions --file "$work/image/blobs/$layer"
[[ "$(stat -c %a "$work/root/tmp")" == 1777 ]]
if ((EUID == 0)); then
  # With an https collector, a node starts only if it finds the authorities of the image.
  serves image env -u SSL_CERT_FILE -u SSL_CERT_DIR MAINSTAY_DATA_DIR=/data/node \
    MAINSTAY_TRACE_URL="https://127.0.0.1:$port" \
    chroot --userspec=65532:65532 "$work/root" /usr/bin/mainstay serve
  # kubeadm's manifest names the program without a path.
  config="$(jq -r '.[] | select(.RepoTags[0] | startswith("mainstay-etcd:")).Config' "$work/image/manifest.json")"
  client="http://127.0.0.1:$port" peer="http://127.0.0.1:$((port + 1))"
  serves image-as-etcd env -i "$(jq -r '.config.Env[0]' "$work/image/$config")" \
    "$(command -v chroot)" --userspec="$(jq -r .config.User "$work/image/$config"):0" "$work/root" \
    etcd --listen-client-urls "$client" --advertise-client-urls "$client" \
    --listen-peer-urls "$peer" --initial-advertise-peer-urls "$peer"
else
  echo "skipped: running the images (chroot needs root)"
fi
