#!/usr/bin/env bash
# Runs a real control plane of Kubernetes on Mainstay, on loopback; the scenarios are in
# tests/kubernetes.
#
#   scripts/check-kubernetes.sh PROGRAM [SCENARIO...] [OPTION...]
#   scripts/check-kubernetes.sh --help      lists the scenarios and their sizes
#
# It needs Python 3.10. Kubernetes, Helm and etcd are taken from PATH, or installed below the target
# directory by scripts/install-test-tools.sh.

set -euo pipefail
repository="$(dirname "$0")/.."

if [[ "${1:---help}" != --help ]]; then
  tools="$("$repository/scripts/install-test-tools.sh" kubernetes)"
  # Only some scenarios need an etcd, and they fail without one.
  "$repository/scripts/install-test-tools.sh" etcd >/dev/null || true
  PATH="$tools:$PATH"
fi
exec python3 -B "$repository/tests/kubernetes" "$@"
