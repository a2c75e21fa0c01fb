# Makes the API server refuse a StatefulSet of Mainstay whose pods could not start or would lose their
# data, so that `kubectl diff` reports the mistake. Apply it once per Kubernetes cluster; it is not
# part of the Kustomization, because it needs rights beyond one namespace.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: mainstay
spec:
  matchConstraints:
    objectSelector: {matchLabels: {app.kubernetes.io/name: mainstay}}
    resourceRules:
      - {apiGroups: [apps], apiVersions: [v1], resources: [statefulsets], operations: [CREATE, UPDATE]}
  matchConditions:
    # Options in flags, files or ConfigMaps cannot be checked here.
    - name: configured-by-variables
      expression: >-
        object.spec.template.spec.containers.exists(c, c.name == 'mainstay'
          && c.?args.orValue([]) == ['serve'] && !has(c.envFrom)
          && !c.?env.orValue([]).exists(e, e.name == 'MAINSTAY_CONFIG'))
  variables:
    - name: node
      expression: object.spec.template.spec.containers.filter(c, c.name == 'mainstay')[0]
    - name: given
      expression: >-
        variables.node.?env.orValue([]).filter(e, has(e.valueFrom) || e.?value.orValue('') != '').map(e, e.name)
    - name: missing
      expression: >-
        ['NAME', 'DATA_DIR', 'CLIENT_ADDR', 'PEER_ADDR', 'ADVERTISE_CLIENT_URLS', 'ADVERTISE_PEER_ADDR']
          .map(option, 'MAINSTAY_' + option).filter(name, !(name in variables.given))
  validations:
    - expression: variables.missing.size() == 0
      messageExpression: "'set ' + variables.missing[0] + ' in the container mainstay'"
    - expression: "'MAINSTAY_BOOTSTRAP' in variables.given || 'MAINSTAY_JOIN' in variables.given"
      message: set MAINSTAY_BOOTSTRAP or MAINSTAY_JOIN, or new pods find no cluster
    - expression: object.spec.podManagementPolicy == 'Parallel'
      message: set podManagementPolicy to Parallel, or the first pod waits for the others for ever
    - expression: object.spec.?volumeClaimTemplates.orValue([]).size() > 0
      message: add a volumeClaimTemplate, or the data is lost with the pods
    - expression: object.spec.?persistentVolumeClaimRetentionPolicy.?whenScaled.orValue('') != 'Delete'
      message: set whenScaled to Retain, or scaling to 0 deletes all data
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: mainstay
spec:
  policyName: mainstay
  validationActions: [Deny]
