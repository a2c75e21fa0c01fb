# Makes the API server refuse a StatefulSet of Mainstay whose pods could not start or would lose their
# data or their quorum, and the deletion of a pod while another is down. Apply it once per Kubernetes
# cluster; it is not part of the Kustomization, because it needs rights beyond one namespace.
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
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: mainstay-scale
spec:
  # Not the subresource `scale`: `kubectl scale` is the way on once the members are removed.
  matchConstraints:
    objectSelector: {matchLabels: {app.kubernetes.io/name: mainstay}}
    resourceRules:
      - {apiGroups: [apps], apiVersions: [v1], resources: [statefulsets], operations: [UPDATE]}
  validations:
    - expression: object.spec.replicas == 0 || 2 * object.spec.replicas > oldObject.spec.replicas
      messageExpression: >-
        string(object.spec.replicas) + ' of ' + string(oldObject.spec.replicas)
          + ' nodes are no quorum; remove the other members first, and scale the StatefulSet with kubectl'
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: mainstay-scale
spec:
  policyName: mainstay-scale
  validationActions: [Deny]
---
# A rolling update ignores the disruption budget, and with `Parallel` it deletes the highest pod
# whatever state the others are in. The controller repeats a refused deletion, so the update waits.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: mainstay-quorum
spec:
  # It is evaluated once for each other pod. Not with the StatefulSet's status: the API server stops
  # watching that kind for good when the last policy that uses it is deleted.
  paramKind: {apiVersion: v1, kind: Pod}
  matchConstraints:
    objectSelector: {matchLabels: {app.kubernetes.io/name: mainstay}}
    resourceRules:
      - {apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [DELETE]}
  matchConditions:
    # The kubelet, the scheduler and the garbage collector are not held up.
    - name: by-an-update-or-a-person
      expression: >-
        !request.userInfo.username.startsWith('system:') || request.userInfo.username in
          ['system:serviceaccount:kube-system:statefulset-controller', 'system:kube-controller-manager']
    - name: counts-towards-the-quorum
      expression: >-
        !has(oldObject.metadata.deletionTimestamp)
          && oldObject.status.?conditions.orValue([]).exists(c, c.type == 'Ready' && c.status == 'True')
    - name: not-released
      expression: "!('mainstay/may-stop' in oldObject.metadata.?annotations.orValue({}))"
  variables:
    - name: isSibling
      expression: >-
        params.metadata.uid != oldObject.metadata.uid
          && params.metadata.?ownerReferences.orValue([]).exists(theirs,
            oldObject.metadata.?ownerReferences.orValue([]).exists(ours, ours.uid == theirs.uid))
    - name: isReady
      expression: >-
        !has(params.metadata.deletionTimestamp)
          && params.status.?conditions.orValue([]).exists(c, c.type == 'Ready' && c.status == 'True')
  validations:
    - expression: "!variables.isSibling || variables.isReady"
      messageExpression: >-
        params.metadata.name + ' is not ready, so the quorum may need this pod; bring that one back
        first, or annotate this one with mainstay/may-stop=true'
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: mainstay-quorum
spec:
  policyName: mainstay-quorum
  # The pods in the namespace of the one that is deleted.
  paramRef:
    selector: {matchLabels: {app.kubernetes.io/name: mainstay}}
    parameterNotFoundAction: Allow
  validationActions: [Deny]
