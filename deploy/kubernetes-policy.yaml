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
  # Not the subresource `scale`, whose objects have no labels: `kubectl scale` is not refused.
  matchConstraints:
    objectSelector: {matchLabels: {app.kubernetes.io/name: mainstay}}
    resourceRules:
      - {apiGroups: [apps], apiVersions: [v1], resources: [statefulsets], operations: [UPDATE]}
  validations:
    # The annotation names the generation, so the next change of the spec makes it void.
    - expression: >-
        object.spec.replicas == 0 || 2 * object.spec.replicas > oldObject.spec.replicas
          || object.metadata.?annotations[?'mainstay/may-scale-down'].orValue('')
            == string(oldObject.metadata.generation)
      messageExpression: >-
        string(object.spec.replicas) + ' of ' + string(oldObject.spec.replicas)
          + ' nodes are no quorum; remove the other members first, then allow this change with:'
          + ' kubectl annotate statefulset ' + request.name + ' --namespace ' + request.namespace
          + ' --overwrite mainstay/may-scale-down=' + string(oldObject.metadata.generation)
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
  # It is evaluated once for each pod that exists; mainstay-replicas notices a missing one.
  paramKind: {apiVersion: v1, kind: Pod}
  matchConstraints:
    objectSelector: {matchLabels: {app.kubernetes.io/name: mainstay}}
    resourceRules:
      - {apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [DELETE]}
  matchConditions:
    # These clean up after a decision that is already made. The node controller also acts on taints.
    - name: not-by-kubernetes-itself
      expression: >-
        !request.userInfo.username.startsWith('system:node:')
          && request.userInfo.username != 'system:kube-scheduler'
          && !['generic-garbage-collector', 'pod-garbage-collector', 'namespace-controller', 'node-controller']
            .exists(name, request.userInfo.username == 'system:serviceaccount:kube-system:' + name)
    # Without --use-service-account-credentials all controllers have one name. The garbage collector
    # and the namespace controller set a propagation policy; that of StatefulSets does not.
    - name: not-garbage
      expression: >-
        request.userInfo.username != 'system:kube-controller-manager'
          || !has(request.options.propagationPolicy)
    # Preemption, a taint and the loss of a node set this condition first, under whatever name.
    - name: not-a-disruption-target
      expression: >-
        !oldObject.status.?conditions.orValue([]).exists(c, c.type == 'DisruptionTarget' && c.status == 'True')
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
---
# Counts a pod that does not exist as down, by the status of the StatefulSet. That status lags behind
# the pods and counts those that terminate as ready, so mainstay-quorum is needed as well.
#
# When the last binding with this kind of parameter is deleted, the API server stops watching
# StatefulSets until it restarts. Update this file with `kubectl apply`; do not delete it first.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: mainstay-replicas
spec:
  paramKind: {apiVersion: apps/v1, kind: StatefulSet}
  matchConstraints:
    objectSelector: {matchLabels: {app.kubernetes.io/name: mainstay}}
    resourceRules:
      - {apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [DELETE]}
  # The same as in mainstay-quorum.
  matchConditions:
    - name: not-by-kubernetes-itself
      expression: >-
        !request.userInfo.username.startsWith('system:node:')
          && request.userInfo.username != 'system:kube-scheduler'
          && !['generic-garbage-collector', 'pod-garbage-collector', 'namespace-controller', 'node-controller']
            .exists(name, request.userInfo.username == 'system:serviceaccount:kube-system:' + name)
    - name: not-garbage
      expression: >-
        request.userInfo.username != 'system:kube-controller-manager'
          || !has(request.options.propagationPolicy)
    - name: not-a-disruption-target
      expression: >-
        !oldObject.status.?conditions.orValue([]).exists(c, c.type == 'DisruptionTarget' && c.status == 'True')
    - name: counts-towards-the-quorum
      expression: >-
        !has(oldObject.metadata.deletionTimestamp)
          && oldObject.status.?conditions.orValue([]).exists(c, c.type == 'Ready' && c.status == 'True')
    - name: not-released
      expression: "!('mainstay/may-stop' in oldObject.metadata.?annotations.orValue({}))"
  variables:
    - name: hasSiblings
      expression: >-
        params.spec.replicas > 1
          && oldObject.metadata.?ownerReferences.orValue([]).exists(owner, owner.uid == params.metadata.uid)
    - name: ready
      expression: params.?status.?readyReplicas.orValue(0)
    # The API server itself sets 0 for a pod without a node or without a grace period.
    - name: isForced
      expression: >-
        request.options.?gracePeriodSeconds.orValue(1) == 0
          && has(oldObject.spec.nodeName) && oldObject.spec.terminationGracePeriodSeconds > 0
  validations:
    - expression: "!variables.hasSiblings || variables.ready >= params.spec.replicas"
      messageExpression: >-
        string(variables.ready) + ' of ' + string(params.spec.replicas) + ' pods of ' + params.metadata.name
          + ' are ready, so the quorum may need this pod; bring the others back first, or annotate this'
          + ' one with mainstay/may-stop=true'
    # These two would delete the next pod before the parameters show that the first is gone.
    # A request for a collection has no name.
    - expression: "!variables.hasSiblings || request.?name.orValue('') != ''"
      message: delete ready pods one at a time, or annotate them with mainstay/may-stop=true
    - expression: "!variables.hasSiblings || !variables.isForced"
      message: delete a ready pod without --force, or annotate it with mainstay/may-stop=true
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: mainstay-replicas
spec:
  policyName: mainstay-replicas
  paramRef:
    selector: {matchLabels: {app.kubernetes.io/name: mainstay}}
    parameterNotFoundAction: Allow
  validationActions: [Deny]
