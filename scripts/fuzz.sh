#!/usr/bin/env bash
# Coverage-guided fuzzing of the parsers with libFuzzer.
#
#   scripts/fuzz.sh [SECONDS [TARGET...]]   runs each target for SECONDS (default: all, 60 each)
#   scripts/fuzz.sh 0                       only builds
#
# FUZZ_OPT_LEVEL (default 2) trades build time for executions. Needs a C++ compiler.
#
# To replay a failing input of the target `log`, for example:
#
#   FUZZ_TARGET=log tests/fuzz/target/*/debug/mainstay-fuzz tests/fuzz/target/findings/log-crash-*
set -euo pipefail
cd "$(dirname "$0")/../tests/fuzz"

seconds=${1:-60}
targets=("${@:2}")
if [ ${#targets[@]} = 0 ]; then
  targets=(hpack peer log snapshot saved-snapshot archive encrypted bbolt txn)
fi

# The instrumentation of `cargo fuzz`, which the stable compiler accepts without a sanitizer.
# `--target` keeps it out of build scripts.
host=$(rustc -vV | sed -n 's/^host: //p')
flags="--cfg tokio_unstable -Cpasses=sancov-module"
for option in level=4 inline-8bit-counters pc-table trace-compares; do
  flags+=" -Cllvm-args=-sanitizer-coverage-$option"
done
# Starts from the versions that the program is built with, except for the checksum.
if [ ! Cargo.lock -nt ../../Cargo.lock ]; then
  sed '/^name = "crc32c"/,/^checksum/ { /^source/d; /^checksum/d; s/^version.*/version = "0.6.99"/; }' \
    ../../Cargo.lock >Cargo.lock
fi
RUSTFLAGS=$flags CARGO_PROFILE_DEV_OPT_LEVEL=${FUZZ_OPT_LEVEL:-2} \
  cargo build --target "$host" --target-dir target
[ "$seconds" != 0 ] || exit 0

mkdir -p target/examples target/findings
tar -xzf ../tests/cluster/released/format-3.tar.gz -C target/examples archive
status=0
for target in "${targets[@]}"; do
  corpus=target/corpus/$target log=target/$target.log
  mkdir -p "$corpus"
  if FUZZ_TARGET=$target FUZZ_CORPUS=$corpus FUZZ_EXAMPLES=target/examples \
    "target/$host/debug/mainstay-fuzz" "$corpus" -max_total_time="$seconds" -timeout=10 \
    -rss_limit_mb=1024 -artifact_prefix="target/findings/$target-" >"$log" 2>&1; then
    awk -v target="$target" '$2 == "INITED" { seeded = $4 }
      $2 == "DONE" { print target ": " substr($1, 2) " executions, " seeded " to " $4 " edges" }' "$log"
    # A seed that is refused leaves most of its parser unvisited.
    if grep '^invalid seed' "$log"; then status=1; fi
  else
    echo "$target: failed, see tests/fuzz/$log"
    status=1
  fi
done
exit $status
