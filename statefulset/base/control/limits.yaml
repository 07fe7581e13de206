# RBAC cannot limit a patch to one field, a deletion to pods with a label, or a creation to one name. These policies do,
# for the service account safe-control of any namespace, so that they still hold if Kustomize moves the store. They are
# installed even if restarts are off, because a RoleBinding can grant that role too. They must allow what the
# previous release does: another store may still run it, and a rollback with kubectl leaves them in place.
# https://kubernetes.io/docs/reference/access-authn-authz/validating-admission-policy/
#
# No policy of raftsafe may have a paramKind. Every extension API server of the cluster would watch all objects of that
# kind, and one that may not would stay unready. A policy keeps its name, because `kubectl apply` deletes no old one.
#
# Objects are compared as maps, so that fields of later Kubernetes versions are covered.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: raftsafe-control-workloads
  labels:
    app.kubernetes.io/name: raftsafe
    app.kubernetes.io/component: control
    app.kubernetes.io/part-of: raftsafe
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - apiGroups: [apps]
        apiVersions: ["*"]
        operations: [UPDATE]
        resources: [deployments, statefulsets, daemonsets]
  matchConditions:
    - name: by-safe-control
      expression: request.userInfo.username.matches('^system:serviceaccount:[^:]+:safe-control$')
  variables:
    # Each part of the workload after and before the request, and the keys in it that may differ. A key that holds
    # another part is compared there. Releases up to 0.11.0 restart workloads with the annotation of kubectl.
    - name: parts
      expression: >-
        [[dyn(object.metadata), dyn(oldObject.metadata), dyn(['annotations', 'labels', 'generation', 'managedFields'])],
        [dyn(object.spec), dyn(oldObject.spec), dyn(['template'])],
        [dyn(object.spec.template), dyn(oldObject.spec.template), dyn(['metadata'])],
        [dyn(object.spec.template.metadata), dyn(oldObject.spec.template.metadata), dyn(['annotations'])],
        [object.spec.template, oldObject.spec.template]
        .map(each, has(each.metadata.annotations) ? dyn(each.metadata.annotations) : dyn({}))
        + [dyn(['control.raftsafe.io/restarted-at', 'kubectl.kubernetes.io/restartedAt'])]]
    # The workload's own annotations and labels, after and before. Pods do not inherit them. They may differ, because
    # other webhooks add theirs to the request, and a policy cannot tell who made a change.
    - name: own
      expression: >-
        [[object, oldObject].map(each, has(each.metadata.annotations) ? dyn(each.metadata.annotations) : dyn({})),
        [object, oldObject].map(each, has(each.metadata.labels) ? dyn(each.metadata.labels) : dyn({}))]
    # The exceptions, by prefix. With these keys, the Deployment controller brings back an earlier template, the next
    # `kubectl apply` removes fields, OpenShift and Keel change an image, and Jaeger's operator adds a container.
    - name: protected
      expression: >-
        ['deprecated.deployment.rollback.to', 'kubectl.kubernetes.io/last-applied-configuration',
        'image.openshift.io/triggers', 'keel.sh/', 'sidecar.jaegertracing.io/inject']
  validations:
    - expression: >-
        variables.parts.all(part, part[0] == part[1]
        || part[0].all(key, key in part[2] || key in part[1] && part[0][key] == part[1][key])
        && part[1].all(key, key in part[2] || key in part[0]))
      message: >-
        safe-control may change only the annotation control.raftsafe.io/restarted-at of a pod template. If a mutating
        webhook changed more in this request, exempt safe-control from it
      reason: Forbidden
    - expression: >-
        variables.own.all(pair, pair.all(side, side.all(key,
        key in pair[0] && key in pair[1] && pair[0][key] == pair[1][key]
        || !variables.protected.exists(prefix, key.startsWith(prefix)))))
      messageExpression: >-
        'safe-control may not change these annotations or labels of a workload: ' + variables.protected.join(', ')
      reason: Forbidden
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: raftsafe-control-workloads
  labels:
    app.kubernetes.io/name: raftsafe
    app.kubernetes.io/component: control
    app.kubernetes.io/part-of: raftsafe
spec:
  policyName: raftsafe-control-workloads
  validationActions: [Deny]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: raftsafe-control-pods
  labels:
    app.kubernetes.io/name: raftsafe
    app.kubernetes.io/component: control
    app.kubernetes.io/part-of: raftsafe
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - apiGroups: [""]
        apiVersions: [v1]
        operations: [DELETE]
        resources: [pods]
  matchConditions:
    - name: by-safe-control
      expression: request.userInfo.username.matches('^system:serviceaccount:[^:]+:safe-control$')
  variables:
    - name: store
      expression: request.userInfo.username.split(':')[2]
  validations:
    - expression: >-
        has(oldObject.metadata.labels) && 'raftsafe.io/injected' in oldObject.metadata.labels
        || request.namespace == variables.store && oldObject.metadata.name.matches('^safe-[0-4]$')
      message: safe-control may delete only injected pods and the members of its store
      reason: Forbidden
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: raftsafe-control-pods
  labels:
    app.kubernetes.io/name: raftsafe
    app.kubernetes.io/component: control
    app.kubernetes.io/part-of: raftsafe
spec:
  policyName: raftsafe-control-pods
  validationActions: [Deny]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: raftsafe-control-objects
  labels:
    app.kubernetes.io/name: raftsafe
    app.kubernetes.io/component: control
    app.kubernetes.io/part-of: raftsafe
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - apiGroups: [""]
        apiVersions: [v1]
        operations: [CREATE]
        resources: [configmaps, secrets, services]
      - apiGroups: [coordination.k8s.io]
        apiVersions: ["*"]
        operations: [CREATE]
        resources: [leases]
  matchConditions:
    - name: by-safe-control
      expression: request.userInfo.username.matches('^system:serviceaccount:[^:]+:safe-control$')
  variables:
    - name: store
      expression: request.userInfo.username.split(':')[2]
    - name: created
      expression: request.resource.resource + '/' + object.metadata.name
  validations:
    - expression: >-
        variables.created == 'configmaps/raftsafe-ca' || request.namespace == variables.store
        && variables.created in ['configmaps/safe-replacement', 'configmaps/safe-namespaces',
        'secrets/raftsafe-webhook', 'leases/safe-control',
        'services/safe-peers', 'services/safe-delivery', 'services/safe-admin', 'services/safe-control']
      message: >-
        safe-control may create only the ConfigMap raftsafe-ca and, in its own namespace, the ConfigMaps
        safe-replacement and safe-namespaces, the Secret raftsafe-webhook, the Lease safe-control and the store's
        Services
      reason: Forbidden
    # Kubernetes would fill a Secret of another type with the token of any service account, such as safe-node.
    - expression: request.resource.resource != 'secrets' || dyn(object).type == 'Opaque'
      message: safe-control may create only an Opaque Secret
      reason: Forbidden
    # Another Service could expose the store, or attract the traffic of any address.
    - expression: >-
        request.resource.resource != 'services' || dyn(object).spec.type == 'ClusterIP'
        && !has(dyn(object).spec.externalIPs)
      message: safe-control may create only a Service of the type ClusterIP, without externalIPs
      reason: Forbidden
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: raftsafe-control-objects
  labels:
    app.kubernetes.io/name: raftsafe
    app.kubernetes.io/component: control
    app.kubernetes.io/part-of: raftsafe
spec:
  policyName: raftsafe-control-objects
  validationActions: [Deny]
