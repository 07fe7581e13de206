# Denies a SafeSecret whose hook annotations keep its values from the store. controller/safesecrets/hooks.py has the same
# rules.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: raftsafe-retain
  labels:
    app.kubernetes.io/name: raftsafe
    app.kubernetes.io/component: control
    app.kubernetes.io/part-of: raftsafe
spec:
  failurePolicy: Ignore
  matchConstraints:
    resourceRules:
      - apiGroups: [raftsafe.io]
        apiVersions: ["*"]
        operations: [CREATE, UPDATE]
        resources: [safesecrets]
  matchConditions:
    # An object that exists already must stay editable, or its finalizer could not be removed.
    - name: annotations-are-new
      expression: >-
        has(object.metadata.annotations) && (oldObject == null || !has(oldObject.metadata.annotations)
        || oldObject.metadata.annotations != object.metadata.annotations)
  variables:
    - name: events
      expression: object.metadata.annotations[?'helm.sh/hook'].orValue('')
    - name: isDeletedByHelm
      expression: object.metadata.annotations[?'helm.sh/hook-delete-policy'].orValue('').contains('hook-succeeded')
    - name: isDeletedByArgo
      expression: object.metadata.annotations[?'argocd.argoproj.io/hook-delete-policy'].orValue('').contains('HookSucceeded')
    # The secret of a Helm test, or the copy that serves the migration of a first installation.
    - name: isTemporary
      expression: variables.events.startsWith('test') || variables.events == 'pre-install' && variables.isDeletedByHelm
  validations:
    - expression: variables.isTemporary || !(variables.isDeletedByHelm || variables.isDeletedByArgo)
      message: >-
        this hook would be deleted once it has been created, possibly before its values are stored. Remove hook-succeeded
        or HookSucceeded from its hook-delete-policy
    - expression: >-
        variables.isTemporary || !has(object.spec.sealed) || !variables.events.matches('-install|-upgrade')
        || variables.events.contains('-upgrade') && variables.events.contains('-rollback')
      message: >-
        an upgrade or a rollback would skip this hook, so pods would keep another release's value. Make it an ordinary
        resource, as in "A chart with a migration" of docs/git.md
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: raftsafe-retain
  labels:
    app.kubernetes.io/name: raftsafe
    app.kubernetes.io/component: control
    app.kubernetes.io/part-of: raftsafe
spec:
  policyName: raftsafe-retain
  validationActions: [Deny]
---
# The finalizer `orphan` is the only trace of `kubectl delete --cascade=orphan`, and the garbage collector removes it at
# once. This makes the garbage collector retry until safe-control has seen it, and has left the secret in the store.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: raftsafe-orphan
  labels:
    app.kubernetes.io/name: raftsafe
    app.kubernetes.io/component: control
    app.kubernetes.io/part-of: raftsafe
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - apiGroups: [raftsafe.io]
        apiVersions: ["*"]
        operations: [UPDATE]
        resources: [safesecrets]
  validations:
    - expression: >-
        !has(oldObject.metadata.deletionTimestamp) || !has(oldObject.metadata.finalizers)
        || !('orphan' in oldObject.metadata.finalizers) || !has(object.metadata.finalizers)
        || 'orphan' in object.metadata.finalizers || !('raftsafe.io/store' in object.metadata.finalizers)
      message: the finalizer raftsafe.io/store must be removed first, or safe-control would delete the orphaned secret
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: raftsafe-orphan
  labels:
    app.kubernetes.io/name: raftsafe
    app.kubernetes.io/component: control
    app.kubernetes.io/part-of: raftsafe
spec:
  policyName: raftsafe-orphan
  validationActions: [Deny]
