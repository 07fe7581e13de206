# Deleting the CRD deletes every SafeSecret, and every store then removes those secrets from pods. So the CRD cannot be
# deleted while a store exists, whether manually or by removing another installation.
#
# A store exists while its nodes may read their root key. That ends with its RoleBinding, and so with its namespace.
# Deleting this policy is not enough for an uninstallation, because the API server notices that a second later.
# https://kubernetes.io/docs/reference/using-api/cel/#kubernetes-authorizer-library
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: raftsafe-definition
  labels:
    app.kubernetes.io/name: raftsafe
    app.kubernetes.io/component: control
    app.kubernetes.io/part-of: raftsafe
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - apiGroups: [apiextensions.k8s.io]
        apiVersions: ["*"]
        operations: [DELETE]
        resources: [customresourcedefinitions]
        resourceNames: [safesecrets.raftsafe.io]
  variables:
    - name: store
      expression: "'raftsafe'"
  validations:
    - expression: >-
        !authorizer.serviceAccount(variables.store, 'safe-node')
        .group('').resource('secrets').namespace(variables.store).name('raftsafe-identity').check('get').allowed()
      messageExpression: >-
        'deleting it would delete every SafeSecret, and the store in namespace ' + variables.store + ' needs it.
        Remove that store first'
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: raftsafe-definition
  labels:
    app.kubernetes.io/name: raftsafe
    app.kubernetes.io/component: control
    app.kubernetes.io/part-of: raftsafe
spec:
  policyName: raftsafe-definition
  validationActions: [Deny]
