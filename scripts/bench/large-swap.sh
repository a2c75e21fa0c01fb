# Measures the pause of writes and the peak memory of each node when three members of etcd are
# replaced.
#
#   scripts/bench.sh large-swap [--mib SIZE] [--value-size BYTES] [--binary MAINSTAY] [--etcd FILE]
#
# etcd gets SIZE MiB of random values. One member is replaced first, as the guide says; when it has
# read its data, the others are killed together and replaced. The pause is the longest time between
# two acknowledged writes of a client that tries all members. The peak is VmHWM of the process.
# `mainstay check-etcd` estimates the pause beforehand.

# shellcheck shell=bash disable=SC2034,SC2154 # the harness reads and sets variables

mib=1024 value_size=12000 etcd="$(command -v etcd || true)"
read_options "$@"
[[ -x "$etcd" ]] || fail "There is no etcd; scripts/install-test-tools.sh installs one, and --etcd names it."
use_ports 27650
build_mainstay

echo "$(machine); $("$etcd" --version | sed -n 1p)"
python3 -B scripts/bench/swap.py "$etcd" "$mainstay" "$work" "$MAINSTAY_PORT" "$mib" "$value_size"
