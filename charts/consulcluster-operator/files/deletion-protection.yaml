# Enforces spec.deletionProtection of all ConsulClusters. Needs Kubernetes 1.30 or later.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: consulcluster-deletion-protection
  labels:
    app.kubernetes.io/component: consulcluster-deletion-protection
spec:
  failurePolicy: Fail
  # The API server replaces matchConstraints as a whole. Without its defaults, Argo CD would always find a difference.
  matchConstraints:
    matchPolicy: Equivalent
    namespaceSelector: {}
    objectSelector: {}
    resourceRules:
      - apiGroups: [consulcluster.dev]
        apiVersions: ["*"]
        resources: [consulclusters]
        operations: [DELETE]
        scope: "*"
      - apiGroups: [consulcluster.dev]
        apiVersions: ["*"]
        resources: [consulclusters/status]
        operations: [UPDATE]
        scope: "*"
  matchConditions:
    - name: protected
      expression: has(oldObject.spec.deletionProtection) && oldObject.spec.deletionProtection
  validations:
    # A deleted namespace loses its pods and volumes anyway. A refusal would only keep it terminating.
    - expression: request.operation != 'DELETE' || namespaceObject.status.phase == 'Terminating'
      message: "this ConsulCluster is protected: to delete it, first set spec.deletionProtection to false"
      reason: Forbidden
    # The operator sends this status as a dry run, to find out whether the policy is in force.
    - expression: request.operation != 'UPDATE' || object.?status.?message.orValue('') != 'deletion-protection-probe'
      message: deletion-protection-probe
      reason: Forbidden
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: consulcluster-deletion-protection
  labels:
    app.kubernetes.io/component: consulcluster-deletion-protection
spec:
  policyName: consulcluster-deletion-protection
  validationActions: [Deny]
