# safe-control restores its webhook configurations, and so could make them receive any request, such as every Secret.
# Each webhook that it writes must therefore stay as it is, apart from its clientConfig, or match no more than one in
# webhook.yaml. The conditions quoted here must equal those in that file.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: raftsafe-control-webhooks
  labels:
    app.kubernetes.io/name: raftsafe
    app.kubernetes.io/component: control
    app.kubernetes.io/part-of: raftsafe
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - apiGroups: [admissionregistration.k8s.io]
        apiVersions: ["*"]
        operations: [CREATE, UPDATE, DELETE]
        resources: [mutatingwebhookconfigurations, validatingwebhookconfigurations]
  matchConditions:
    - name: by-safe-control
      expression: request.userInfo.username.matches('^system:serviceaccount:[^:]+:safe-control$')
  variables:
    - name: store
      expression: request.userInfo.username.split(':')[2]
    - name: mutating
      expression: request.resource.resource == 'mutatingwebhookconfigurations'
    # Any store may take over the default configuration (controller/webhook.py), which keeps its selectors.
    - name: isDefault
      expression: request.name == 'raftsafe'
    - name: home
      expression: "variables.isDefault ? 'raftsafe' : variables.store"
    - name: hooks
      expression: "object != null && has(object.webhooks) ? dyn(object.webhooks) : dyn([])"
    - name: oldHooks
      expression: "oldObject != null && has(oldObject.webhooks) ? dyn(oldObject.webhooks) : dyn([])"
    # A webhook without rules receives nothing.
    - name: changed
      expression: >-
        variables.hooks.filter(hook, has(hook.rules) && !variables.oldHooks.exists(old, size(old) == size(hook)
        && hook.all(key, key == 'clientConfig' || key in old && hook[key] == old[key])))
    - name: forTeams
      expression: >-
        variables.changed.filter(hook, has(hook.matchConditions) && has(hook.namespaceSelector.matchExpressions)
        && ['kube-system', 'kube-public', 'kube-node-lease', variables.home].all(name,
        hook.namespaceSelector.matchExpressions.exists(term,
        term.key == 'kubernetes.io/metadata.name' && term.operator == 'NotIn' && name in term.values))
        && hook.namespaceSelector.matchExpressions.exists(term, term.key == 'raftsafe.io/store'
        && (variables.isDefault
        ? term.operator == 'DoesNotExist' : term.operator == 'In' && term.values == [variables.store])))
    - name: forStore
      expression: >-
        variables.changed.filter(hook, has(hook.matchConditions) && has(hook.namespaceSelector.matchExpressions)
        && hook.namespaceSelector.matchExpressions.exists(term,
        term.key == 'kubernetes.io/metadata.name' && term.operator == 'In' && term.values == [variables.home]))
    - name: injecting
      expression: >-
        variables.forTeams.filter(hook,
        hook.rules.all(rule, rule.apiGroups == [''] && rule.operations == ['CREATE'] && rule.resources == ['pods'])
        && hook.matchConditions.exists(condition, condition.expression ==
        "has(object.metadata.annotations) && 'raftsafe.io/inject' in object.metadata.annotations
        ? object.metadata.annotations['raftsafe.io/inject'] != 'false'
        : has(object.metadata.labels) && 'raftsafe.io/inject' in object.metadata.labels
        && object.metadata.labels['raftsafe.io/inject'] != 'false'"))
    - name: holdingUpdates
      expression: >-
        variables.forStore.filter(hook,
        hook.rules.all(rule, rule.apiGroups == [''] && rule.operations == ['DELETE'] && rule.resources == ['pods'])
        && has(hook.objectSelector.matchLabels)
        && [['app.kubernetes.io/name', 'raftsafe'], ['app.kubernetes.io/component', 'node']].all(label,
        label[0] in hook.objectSelector.matchLabels && hook.objectSelector.matchLabels[label[0]] == label[1])
        && hook.matchConditions.exists(condition, condition.expression ==
        "request.userInfo.username == 'system:serviceaccount:kube-system:statefulset-controller'"))
    - name: holdingDrains
      expression: >-
        variables.forStore.filter(hook,
        hook.rules.all(rule,
        rule.apiGroups == [''] && rule.operations == ['CREATE'] && rule.resources == ['pods/eviction'])
        && hook.matchConditions.exists(condition, condition.expression ==
        "has(request.name) && request.name in ['safe-0', 'safe-1', 'safe-2', 'safe-3', 'safe-4']"))
    - name: prefixingHooks
      expression: >-
        variables.forTeams.filter(hook,
        hook.rules.all(rule, rule.apiGroups == [''] && rule.operations == ['CONNECT'] && rule.resources == ['pods/exec'])
        && hook.matchConditions.exists(condition, condition.expression ==
        "request.userInfo.username.matches('^system:serviceaccount:[^:]+:[^:]*velero')"))
    - name: warning
      expression: >-
        variables.forTeams.filter(hook, hook.rules.all(rule, rule.apiGroups.all(group, group in ['apps', 'batch'])
        && rule.operations.all(operation, operation in ['CREATE', 'UPDATE'])
        && rule.resources.all(resource, resource in ['deployments', 'statefulsets', 'daemonsets', 'jobs', 'cronjobs']))
        && hook.matchConditions.exists(condition, condition.expression ==
        "[dyn(object), dyn(oldObject)].exists(workload, workload != null && (has(workload.spec.jobTemplate)
        ? [workload, workload.spec.jobTemplate, workload.spec.jobTemplate.spec.template]
        : [workload, workload.spec.template]).exists(part, has(part.metadata) && (
        has(part.metadata.annotations) && part.metadata.annotations.exists(key, key.startsWith('raftsafe.io/'))
        || has(part.metadata.labels) && 'raftsafe.io/inject' in part.metadata.labels)))"))
  validations:
    - expression: request.operation != 'DELETE'
      message: safe-control may not delete a webhook configuration
      reason: Forbidden
    - expression: >-
        variables.hooks.all(hook, has(hook.clientConfig.service) && hook.clientConfig.service.namespace == variables.store)
      message: the webhooks of safe-control must call a Service in its own namespace
      reason: Forbidden
    - expression: >-
        variables.changed.all(hook, variables.mutating
        ? hook in variables.injecting || hook in variables.holdingUpdates || hook in variables.holdingDrains
        || hook in variables.prefixingHooks
        : hook in variables.warning)
      message: safe-control may not make a webhook match more requests than in raftsafe's manifests
      reason: Forbidden
    # The owner is determined as in controller/webhook.py.
    - expression: >-
        !variables.mutating || !variables.isDefault || oldObject == null
        || (has(oldObject.metadata.annotations) && 'raftsafe.io/store' in oldObject.metadata.annotations
        ? oldObject.metadata.annotations['raftsafe.io/store'] == variables.store
        : size(variables.oldHooks) > 0 && has(variables.oldHooks[0].clientConfig.service)
        && variables.oldHooks[0].clientConfig.service.namespace == variables.store)
      message: safe-control may not change the webhook configuration of another store
      reason: Forbidden
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: raftsafe-control-webhooks
  labels:
    app.kubernetes.io/name: raftsafe
    app.kubernetes.io/component: control
    app.kubernetes.io/part-of: raftsafe
spec:
  policyName: raftsafe-control-webhooks
  validationActions: [Deny]
