#!/usr/bin/env bash
# Builds the shipped program: the dist profile with profile-guided optimization (PGO).
#
#   scripts/build-dist.sh [--seconds N] [--packages DIR]
#
# First an instrumented program is built. Three nodes of it run under load for about three minutes (N
# seconds for each load, default: 12), through the native API, the Rust client and etcd's API. Then the
# program is compiled again with the collected profile. At the end the directory that contains the
# program is printed. With --packages, scripts/package.sh also makes a tarball, a Debian package, a
# container image, an SBOM and checksums.
#
# It needs llvm-profdata of the toolchain (rustup component add llvm-tools), and takes three times
# as long as `cargo build --profile dist`, which builds the same program without PGO.

# shellcheck source=scripts/measuring.sh
source "$(dirname "$0")/measuring.sh"
seconds=12 packages=""
read_options "$@"
use_ports 26990

host="$(rustc -vV | sed -n 's/^host: //p')"
profdata="${LLVM_PROFDATA:-$(rustc --print target-libdir)/../bin/llvm-profdata}"
if [[ ! -x "$profdata" ]]; then
  echo "llvm-profdata is missing: rustup component add llvm-tools, or set LLVM_PROFDATA" >&2
  exit 2
fi
target="$(realpath -m "${CARGO_TARGET_DIR:-target}")"
counts="$target/counts"

build_dist() { # DIRECTORY FLAGS: with an explicit target, so that the flags do not apply to build scripts
  CARGO_TARGET_DIR="$1" RUSTFLAGS="--cfg tokio_unstable $2" cargo build --quiet --locked \
    --profile dist --target "$host" -p mainstay-cli --bin mainstay
}

echo "building a program that counts" >&2
rm -rf "$counts"
build_dist "$target/counting" "-Cprofile-generate=$counts"
mainstay="$target/counting/$host/dist/mainstay"

scripts/etcd-client.sh build --quiet --release --bin mainstay-etcd-client-load
ordinary_client="$target/etcd-client/release/mainstay-etcd-client-load"

echo "counting" >&2
# Code that does not run here is optimised for size, so the loads include the archive and TLS.
MAINSTAY_ARCHIVE="$work/archive" start_cluster
for options in "put --clients 256 --preload" "get --clients 256" "mixed --clients 256" \
  "put --clients 256 --api rust" "get --clients 256 --api rust" \
  "put --clients 1" "watch --clients 32" "put --clients 256 --api etcd" \
  "get --clients 256 --api etcd" "watch --clients 100 --writers 256 --api etcd" \
  "renew --clients 16 --keys 1 --api etcd"; do
  # shellcheck disable=SC2086
  bench --seconds "$seconds" --mode $options >/dev/null
done
# A gRPC library sends other frames and headers than our generator, on a connection for each client.
for options in put get "watch --clients 1"; do
  # shellcheck disable=SC2086
  "$ordinary_client" --endpoints "$MAINSTAY_ENDPOINTS" --seconds "$seconds" --mode $options >/dev/null
done
# The profile is written when a process exits normally.
for n in 0 1 2; do end_process "${mainstay_pids[$n]}"; done
daemon "$work/tls.log" "$mainstay" dev --tls --base-port "$MAINSTAY_PORT" --data-dir "$work/tls"
dev=$!
over_tls=(--endpoints "https://${MAINSTAY_ENDPOINTS//,/,https://}" --cacert "$work/tls/tls/ca.crt")
wait_for "$mainstay" health "${over_tls[@]}"
bench "${over_tls[@]}" --clients 256 --seconds "$seconds" --mode put --preload >/dev/null
bench "${over_tls[@]}" --clients 256 --seconds "$seconds" --mode get >/dev/null
end_process "$dev"
"$profdata" merge -o "$counts/merged.profdata" "$counts"/*.profraw

echo "building the program" >&2
# cargo does not detect changes of the profile, so the last build is removed.
rm -rf "$target/profiled"
build_dist "$target/profiled" "-Cprofile-use=$counts/merged.profdata"
if [[ -n "$packages" ]]; then
  echo "packaging" >&2
  cargo build --quiet --locked --release -p mainstay-chaos
  scripts/package.sh --binary "$target/profiled/$host/dist/mainstay" --chaos "$target/release/chaos" \
    --into "$packages" >&2
fi
echo "$target/profiled/$host/dist"
