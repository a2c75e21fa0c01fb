# kubectl apply --kustomize deploy/kubernetes
#
# Settings that differ between clusters are patches of an overlay.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
labels:
  - {pairs: {app.kubernetes.io/name: mainstay}, includeSelectors: true}
resources:
  - services.yaml
  - disruption-budget.yaml
  - network-policy.yaml
  - statefulset.yaml
images:
  - {name: mainstay, newTag: 0.2.0}
