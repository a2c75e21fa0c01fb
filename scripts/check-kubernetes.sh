#!/usr/bin/env bash
# Checks the manifests against a real Kubernetes API server, which keeps its state in three nodes of
# Mainstay: they apply, and with a value missing they fail at `kubectl diff`.
#
#   scripts/check-kubernetes.sh PROGRAM [PORT]
#
# It uses 33 ports of loopback from PORT on (default: 26800), needs kube-apiserver, kubectl and
# openssl.

# shellcheck source=scripts/measuring.sh
source "$(dirname "$0")/measuring.sh"
mainstay="$(realpath "${1:?PROGRAM is the file mainstay}")"
MAINSTAY_PORT="${2:-26800}"
cd "$(dirname "$0")/.."

start_cluster

port=$((MAINSTAY_PORT + 32))
token="$(openssl rand -hex 16)"
echo "$token,admin,admin,system:masters" >"$work/tokens"
openssl genrsa -out "$work/key" 2>/dev/null
daemon "$work/apiserver.log" kube-apiserver \
  --etcd-servers "$(mainstay_endpoints | sed 's|[^,]*|http://&|g')" \
  --bind-address 127.0.0.1 --advertise-address 127.0.0.1 --secure-port "$port" \
  --endpoint-reconciler-type none --cert-dir "$work" --token-auth-file "$work/tokens" \
  --service-account-key-file "$work/key" --service-account-signing-key-file "$work/key" \
  --service-account-issuer https://localhost

kube() {
  kubectl --kubeconfig /dev/null --cache-dir "$work/cache" --server "https://127.0.0.1:$port" \
    --certificate-authority "$work/apiserver.crt" --token "$token" "$@"
}

is_refused() { # SCRIPT MESSAGE: `kubectl diff` says MESSAGE about the StatefulSet after sed's SCRIPT
  sed "$1" deploy/kubernetes/statefulset.yaml >"$work/kubernetes/statefulset.yaml"
  [[ "$(kube diff --kustomize "$work/kubernetes" 2>&1 >/dev/null)" == *"$2"* ]]
}

refuses() {
  wait_for is_refused "$@" # a new policy takes a moment to come into force
  echo "ok    kubectl diff: $2"
}

wait_for kube get namespace default
kube apply --filename deploy/kubernetes-policy.yaml >/dev/null
cp -r deploy/kubernetes "$work"
refuses '/name: MAINSTAY_NAME/d' "set MAINSTAY_NAME"
refuses 's|value: /data/node|value: ""|' "set MAINSTAY_DATA_DIR"
refuses '/podManagementPolicy/d' "set podManagementPolicy"
refuses 's/whenScaled: Retain/whenScaled: Delete/' "set whenScaled to Retain"
refuses '/MAINSTAY_BOOTSTRAP/,/MAINSTAY_JOIN/d' "set MAINSTAY_BOOTSTRAP or MAINSTAY_JOIN"

kube apply --kustomize deploy/kubernetes >/dev/null
echo "ok    the manifests apply to $(kube-apiserver --version)"
end_process "${mainstay_pids[$(mainstay_leader)]}" KILL
wait_for kube scale statefulset mainstay --replicas 5
echo "ok    the API server goes on without its store's leader"
