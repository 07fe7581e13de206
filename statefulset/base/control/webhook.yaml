# Injects the sidecar. The API server checks whether a pod requests injection (matchConditions), so other pods never
# depend on the webhook, and pods that request it are never created without it (Fail). safe-control sets caBundle, and
# restores this object if it is deleted or modified.
#
# It is called up to twice. The API server keeps a connection for 90 s and never retries a call, so a call may go to a
# replica on a failed Kubernetes node, even one that is already NotReady. The first entry uses these connections and may
# fail. The second handles the pods that the first did not inject, always on a new connection, and has the final say.
# Change them together.
# https://kubernetes.io/docs/reference/access-authn-authz/extensible-admission-controllers/
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata:
  name: raftsafe
  labels:
    app.kubernetes.io/name: raftsafe
    app.kubernetes.io/component: control
    app.kubernetes.io/part-of: raftsafe
  annotations:
    # Otherwise AKS edits each namespaceSelector, which conflicts with the client that applies this.
    admissions.enforcer/disabled: "true"
webhooks:
  - name: first.inject.raftsafe.io
    admissionReviewVersions: [v1]
    clientConfig:
      service:
        name: safe-control
        namespace: raftsafe
        path: /mutate/first
        port: 443
    # It creates the ConfigMap raftsafe-ca for a namespace's first pod.
    sideEffects: NoneOnDryRun
    failurePolicy: Ignore
    # Containers that another webhook adds later get the mount too.
    reinvocationPolicy: IfNeeded
    timeoutSeconds: 2
    rules:
      - apiGroups: [""]
        apiVersions: [v1]
        operations: [CREATE]
        resources: [pods]
        scope: Namespaced
    namespaceSelector:
      matchExpressions:
        - key: kubernetes.io/metadata.name
          operator: NotIn
          values: [kube-system, kube-public, kube-node-lease, raftsafe]
        # Selects another store, which has its own webhook.
        - key: raftsafe.io/store
          operator: DoesNotExist
    matchConditions:
      - name: asks-for-it
        expression: >-
          has(object.metadata.annotations) && 'raftsafe.io/inject' in object.metadata.annotations
          ? object.metadata.annotations['raftsafe.io/inject'] != 'false'
          : has(object.metadata.labels) && 'raftsafe.io/inject' in object.metadata.labels
          && object.metadata.labels['raftsafe.io/inject'] != 'false'
  - name: inject.raftsafe.io
    admissionReviewVersions: [v1]
    clientConfig:
      service:
        name: safe-control
        namespace: raftsafe
        path: /mutate
        port: 443
    sideEffects: NoneOnDryRun
    failurePolicy: Fail
    reinvocationPolicy: IfNeeded
    # Long enough for a burst to queue at a replica that gets less CPU than it requests.
    timeoutSeconds: 10
    rules:
      - apiGroups: [""]
        apiVersions: [v1]
        operations: [CREATE]
        resources: [pods]
        scope: Namespaced
    namespaceSelector:
      matchExpressions:
        - key: kubernetes.io/metadata.name
          operator: NotIn
          values: [kube-system, kube-public, kube-node-lease, raftsafe]
        - key: raftsafe.io/store
          operator: DoesNotExist
    matchConditions:
      - name: asks-for-it
        expression: >-
          has(object.metadata.annotations) && 'raftsafe.io/inject' in object.metadata.annotations
          ? object.metadata.annotations['raftsafe.io/inject'] != 'false'
          : has(object.metadata.labels) && 'raftsafe.io/inject' in object.metadata.labels
          && object.metadata.labels['raftsafe.io/inject'] != 'false'
      - name: not-injected-yet
        expression: >-
          !(has(object.metadata.labels) && 'raftsafe.io/injected' in object.metadata.labels
          && has(object.spec.volumes) && object.spec.volumes.exists(each, each.name == 'raftsafe-identity'))
  # An update or a scale-down stops a running member only if safe-control has just confirmed that the others are a
  # caught-up majority. The StatefulSet controller itself waits only for the pods that it has already updated, and ignores
  # the disruption budget (kubernetes#96218). No other client is matched, so `kubectl delete` and uninstalling always work.
  - name: updates.raftsafe.io
    admissionReviewVersions: [v1]
    clientConfig:
      service:
        name: safe-control
        namespace: raftsafe
        path: /updates
        port: 443
    sideEffects: None
    failurePolicy: Fail
    timeoutSeconds: 10
    rules:
      - apiGroups: [""]
        apiVersions: [v1]
        operations: [DELETE]
        resources: [pods]
        scope: Namespaced
    namespaceSelector:
      matchExpressions:
        - key: kubernetes.io/metadata.name
          operator: In
          values: [raftsafe]
    objectSelector:
      matchLabels:
        app.kubernetes.io/name: raftsafe
        app.kubernetes.io/component: node
    matchConditions:
      - name: by-statefulset-controller
        expression: request.userInfo.username == 'system:serviceaccount:kube-system:statefulset-controller'
      # Any other pod is part of no quorum, and may be repaired without safe-control. A pod that is not Ready may vote.
      - name: member-runs
        expression: >-
          has(oldObject.status.phase) && !(oldObject.status.phase in ['Failed', 'Succeeded'])
          && has(oldObject.status.containerStatuses)
          && oldObject.status.containerStatuses.exists(c, c.name == 'node' && has(c.state.running))
  # The same check for a drain, because the disruption budget notices a failed member only seconds later. It is skipped
  # if it fails, so that a drain needs no safe-control. The budget is checked afterwards: if the call goes to a
  # replica that failed with the member, the other replica marks the member not ready before the timeout.
  - name: quorum.raftsafe.io
    admissionReviewVersions: [v1]
    clientConfig:
      service:
        name: safe-control
        namespace: raftsafe
        path: /disruptions
        port: 443
    sideEffects: None
    failurePolicy: Ignore
    timeoutSeconds: 10
    rules:
      - apiGroups: [""]
        apiVersions: [v1]
        operations: [CREATE]
        resources: [pods/eviction]
        scope: Namespaced
    namespaceSelector:
      matchExpressions:
        - key: kubernetes.io/metadata.name
          operator: In
          values: [raftsafe]
    matchConditions:
      # An Eviction has no labels to select by.
      - name: member-pod
        expression: has(request.name) && request.name in ['safe-0', 'safe-1', 'safe-2', 'safe-3', 'safe-4']
  # Velero executes the hooks of a Schedule past the launcher, and a dump without its password can succeed and be empty.
  # This puts the launcher before such a command. It is not skipped if it fails, so that Velero reports the failure. The
  # request does not show the pod's labels, so only the name of Velero's service account narrows it.
  - name: velero-hooks.raftsafe.io
    admissionReviewVersions: [v1]
    clientConfig:
      service:
        name: safe-control
        namespace: raftsafe
        path: /execs
        port: 443
    sideEffects: None
    failurePolicy: Fail
    timeoutSeconds: 10
    rules:
      - apiGroups: [""]
        apiVersions: [v1]
        operations: [CONNECT]
        resources: [pods/exec]
        scope: Namespaced
    namespaceSelector:
      matchExpressions:
        - key: kubernetes.io/metadata.name
          operator: NotIn
          values: [kube-system, kube-public, kube-node-lease, raftsafe]
        - key: raftsafe.io/store
          operator: DoesNotExist
    matchConditions:
      - name: by-velero
        expression: request.userInfo.username.matches('^system:serviceaccount:[^:]+:[^:]*velero')
      - name: not-prefixed-yet
        expression: has(object.command) && size(object.command) > 0 && !object.command[0].endsWith('/..safe-env')
---
# Receives only workloads with annotations or the label of raftsafe. safe-control sets caBundle, and restores this object
# if it is deleted or modified.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata:
  name: raftsafe
  labels:
    app.kubernetes.io/name: raftsafe
    app.kubernetes.io/component: control
    app.kubernetes.io/part-of: raftsafe
  annotations:
    admissions.enforcer/disabled: "true"
webhooks:
  # Denies the request that gives a workload annotations that cannot work, and returns the warnings that its pods would
  # get. It is skipped if it fails.
  - name: workloads.raftsafe.io
    admissionReviewVersions: [v1]
    clientConfig:
      service:
        name: safe-control
        namespace: raftsafe
        path: /validate
        port: 443
    sideEffects: None
    failurePolicy: Ignore
    timeoutSeconds: 2
    rules:
      - apiGroups: [apps]
        apiVersions: [v1]
        operations: [CREATE, UPDATE]
        resources: [deployments, statefulsets, daemonsets]
        scope: Namespaced
      - apiGroups: [batch]
        apiVersions: [v1]
        operations: [CREATE, UPDATE]
        resources: [jobs, cronjobs]
        scope: Namespaced
    namespaceSelector:
      matchExpressions:
        - key: kubernetes.io/metadata.name
          operator: NotIn
          values: [kube-system, kube-public, kube-node-lease, raftsafe]
        - key: raftsafe.io/store
          operator: DoesNotExist
    matchConditions:
      # The workload or one of its templates has an annotation of raftsafe, or the label, before or after the request.
      - name: mentions-raftsafe
        expression: >-
          [dyn(object), dyn(oldObject)].exists(workload, workload != null && (has(workload.spec.jobTemplate)
          ? [workload, workload.spec.jobTemplate, workload.spec.jobTemplate.spec.template]
          : [workload, workload.spec.template]).exists(part, has(part.metadata) && (
          has(part.metadata.annotations) && part.metadata.annotations.exists(key, key.startsWith('raftsafe.io/'))
          || has(part.metadata.labels) && 'raftsafe.io/inject' in part.metadata.labels)))
  # Denies the update that would send pods back to an outdated Secret unasked, as a rollback or a revert can. It is not
  # skipped if it fails, because the running pods have the right values.
  - name: omissions.raftsafe.io
    admissionReviewVersions: [v1]
    clientConfig:
      service:
        name: safe-control
        namespace: raftsafe
        path: /omissions
        port: 443
    sideEffects: None
    failurePolicy: Fail
    timeoutSeconds: 10
    rules:
      - apiGroups: [apps]
        apiVersions: [v1]
        operations: [UPDATE]
        resources: [deployments, statefulsets, daemonsets]
        scope: Namespaced
      - apiGroups: [batch]
        apiVersions: [v1]
        operations: [UPDATE]
        resources: [jobs, cronjobs]
        scope: Namespaced
    namespaceSelector:
      matchExpressions:
        - key: kubernetes.io/metadata.name
          operator: NotIn
          values: [kube-system, kube-public, kube-node-lease, raftsafe]
        - key: raftsafe.io/store
          operator: DoesNotExist
    matchConditions:
      # webhook-limits.yaml requires this condition.
      - name: mentions-raftsafe
        expression: >-
          [dyn(object), dyn(oldObject)].exists(workload, workload != null && (has(workload.spec.jobTemplate)
          ? [workload, workload.spec.jobTemplate, workload.spec.jobTemplate.spec.template]
          : [workload, workload.spec.template]).exists(part, has(part.metadata) && (
          has(part.metadata.annotations) && part.metadata.annotations.exists(key, key.startsWith('raftsafe.io/'))
          || has(part.metadata.labels) && 'raftsafe.io/inject' in part.metadata.labels)))
      # The pair has the old and the new template, each as its `inject` and `replace-secrets`. A label counts too.
      - name: changes-replaced-secrets
        expression: >-
          [[dyn(oldObject), dyn(object)]
          .map(workload, has(workload.spec.jobTemplate) ? workload.spec.jobTemplate.spec.template : workload.spec.template)
          .map(template, has(template.metadata) ? template.metadata : {})
          .map(metadata, [has(metadata.annotations) ? metadata.annotations : {}, has(metadata.labels) ? metadata.labels : {}])
          .map(maps, ['raftsafe.io/inject', 'raftsafe.io/replace-secrets']
          .map(key, key in maps[0] ? maps[0][key] : key in maps[1] ? maps[1][key] : ''))]
          .exists(pair, pair[0][1] != '' && pair[0][0] != 'false' && pair[1] != pair[0]
          && (pair[1][0] != 'false' || pair[1][1] != pair[0][1]))
  # The same check for an update that sets `inject: "false"` and keeps the list. That is the way out of an outage, so it
  # is skipped if it fails. Change the two together.
  - name: switch-off.raftsafe.io
    admissionReviewVersions: [v1]
    clientConfig:
      service:
        name: safe-control
        namespace: raftsafe
        path: /switch-off
        port: 443
    sideEffects: None
    failurePolicy: Ignore
    timeoutSeconds: 10
    rules:
      - apiGroups: [apps]
        apiVersions: [v1]
        operations: [UPDATE]
        resources: [deployments, statefulsets, daemonsets]
        scope: Namespaced
      - apiGroups: [batch]
        apiVersions: [v1]
        operations: [UPDATE]
        resources: [jobs, cronjobs]
        scope: Namespaced
    namespaceSelector:
      matchExpressions:
        - key: kubernetes.io/metadata.name
          operator: NotIn
          values: [kube-system, kube-public, kube-node-lease, raftsafe]
        - key: raftsafe.io/store
          operator: DoesNotExist
    matchConditions:
      - name: mentions-raftsafe
        expression: >-
          [dyn(object), dyn(oldObject)].exists(workload, workload != null && (has(workload.spec.jobTemplate)
          ? [workload, workload.spec.jobTemplate, workload.spec.jobTemplate.spec.template]
          : [workload, workload.spec.template]).exists(part, has(part.metadata) && (
          has(part.metadata.annotations) && part.metadata.annotations.exists(key, key.startsWith('raftsafe.io/'))
          || has(part.metadata.labels) && 'raftsafe.io/inject' in part.metadata.labels)))
      - name: switches-off
        expression: >-
          [[dyn(oldObject), dyn(object)]
          .map(workload, has(workload.spec.jobTemplate) ? workload.spec.jobTemplate.spec.template : workload.spec.template)
          .map(template, has(template.metadata) ? template.metadata : {})
          .map(metadata, [has(metadata.annotations) ? metadata.annotations : {}, has(metadata.labels) ? metadata.labels : {}])
          .map(maps, ['raftsafe.io/inject', 'raftsafe.io/replace-secrets']
          .map(key, key in maps[0] ? maps[0][key] : key in maps[1] ? maps[1][key] : ''))]
          .exists(pair, pair[0][1] != '' && pair[0][0] != 'false' && pair[1][0] == 'false' && pair[1][1] == pair[0][1])
