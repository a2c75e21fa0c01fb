#!/usr/bin/env bash
# Validates the manifests for Kubernetes without a cluster.
#
#   scripts/check-manifests.sh [OVERLAY]
#
# It builds OVERLAY (default: deploy/kubernetes), and checks the result against the schemas of the
# oldest and the newest supported version, and that every selector finds the pods. It needs kubectl,
# and kubernetes-validate in the environment of python3 (pip install kubernetes-validate).

set -euo pipefail

for tool in kubectl kubernetes-validate; do
  command -v "$tool" >/dev/null || { echo "$tool is missing" >&2; exit 2; }
done
built="$(mktemp --suffix .yaml)"
trap 'rm -f "$built"' EXIT
kubectl kustomize "${1:-$(dirname "$0")/../deploy/kubernetes}" >"$built"

# The preStop action `sleep` is enabled from 1.30 on.
for version in 1.30 1.37; do
  kubernetes-validate --strict --quiet --kubernetes-version "$version" "$built"
  echo "ok    the schemas of Kubernetes $version"
done

# A missing selector is valid, and selects nothing.
python3 - "$built" <<'PYTHON'
import sys, yaml

objects = list(yaml.safe_load_all(open(sys.argv[1])))
pods = next(one for one in objects if one["kind"] == "StatefulSet")["spec"]["template"]
for one in objects:
    if one["kind"] in ("Service", "StatefulSet", "PodDisruptionBudget", "NetworkPolicy"):
        selector = one["spec"].get("selector") or one["spec"].get("podSelector") or {}
        labels = selector.get("matchLabels", selector)
        if not labels or not labels.items() <= pods["metadata"]["labels"].items():
            sys.exit(f"FAIL  the {one['kind']} {one['metadata']['name']} does not select the pods")
print("ok    every selector finds the pods")

spec = next(one for one in objects if one["kind"] == "StatefulSet")["spec"]
if spec.get("persistentVolumeClaimRetentionPolicy", {}).get("whenScaled") == "Delete":
    sys.exit("FAIL  scaling to 0 would delete all data; set whenScaled to Retain")
print("ok    scaling keeps the volumes")
PYTHON
