apiVersion: v2
name: isthmus
description: A service mesh across clusters that share no private keys.
type: application
# The chart has the version of the program, because CRDs, RBAC and configuration files must match it.
version: 0.6.0
appVersion: 0.6.0
# Native sidecars and CEL rules in CRDs are enabled since 1.29, ValidatingAdmissionPolicy since 1.30.
kubeVersion: ">=1.30.0-0"
keywords: [service-mesh, multi-cluster, failover, mtls, sidecar]
