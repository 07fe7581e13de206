# Warns of a SafeSecret that its tool will delete and recreate, which withdraws its secret unless it is retained.
# Also warns of a hook that its tool does not wait for, or removes. ownership.py and hooks.py in controller/safesecrets
# have the same rules.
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
  variables:
    # The copy that serves the migration of a first installation, and makes way for an ordinary SafeSecret.
    - name: isTemporaryCopy
      expression: >-
        has(object.metadata.annotations)
        && object.metadata.annotations.exists(key, key == 'helm.sh/hook' && object.metadata.annotations[key] == 'pre-install')
        && object.metadata.annotations.exists(key,
        key == 'helm.sh/hook-delete-policy' && object.metadata.annotations[key].contains('hook-succeeded'))
  validations:
    - expression: >-
        object.spec.deletionPolicy == 'Retain' || !has(object.metadata.annotations)
        || !object.metadata.annotations.exists(key,
        key == 'helm.sh/hook' && !object.metadata.annotations[key].matches('^[ ,]*(test[^ ,]*[ ,]*)*$')
        || key == 'argocd.argoproj.io/hook' && object.metadata.annotations[key] != 'Skip'
        || key == 'argocd.argoproj.io/sync-options' && object.metadata.annotations[key].contains('Force=true'))
      messageExpression: >-
        'the SafeSecret ' + object.metadata.name + ' needs `deletionPolicy: Retain`. Its tool deletes and recreates ' +
        'it; pods then lose the secret, and generated values change. `safe doctor` prints the remedy'
    - expression: >-
        variables.isTemporaryCopy || !has(object.spec.sealed) || !has(object.metadata.annotations)
        || !object.metadata.annotations.exists(key,
        key == 'helm.sh/hook' && object.metadata.annotations[key].matches('-install|-upgrade'))
      messageExpression: >-
        'the SafeSecret ' + object.metadata.name + ' is a hook. Helm does not wait for it, so a wrong value does not ' +
        'fail the upgrade. Make it an ordinary resource, as in "A chart with a migration" of docs/git.md'
    - expression: >-
        variables.isTemporaryCopy || !has(object.metadata.annotations)
        || object.metadata.annotations.exists(key, key == 'helm.sh/hook' && object.metadata.annotations[key].startsWith('test'))
        || !object.metadata.annotations.exists(key,
        key == 'helm.sh/hook-delete-policy' && object.metadata.annotations[key].contains('hook-succeeded')
        || key == 'argocd.argoproj.io/hook-delete-policy' && object.metadata.annotations[key].contains('HookSucceeded'))
      messageExpression: >-
        'the SafeSecret ' + object.metadata.name + ' must not have that `hook-delete-policy`. Its tool deletes it at ' +
        'once, possibly before its values are stored'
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
  validationActions: [Warn]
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
