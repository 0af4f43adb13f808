# A daily job has Vault sign the cluster's CA for a week, and writes it into the Secret cacerts.
# docs/security/issuers.md says how to prepare Vault and the ConfigMap vault-ca.
apiVersion: v1
kind: ServiceAccount
metadata: {name: vault-ca, namespace: isthmus-system}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: vault-ca, namespace: isthmus-system}
rules:
  - {apiGroups: [""], resources: [secrets], resourceNames: [cacerts], verbs: [get, create, patch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: vault-ca, namespace: isthmus-system}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: vault-ca}
subjects:
  - {kind: ServiceAccount, name: vault-ca, namespace: isthmus-system}
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: vault-ca, namespace: isthmus-system}
spec:
  schedule: "17 3 * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      # A job that hangs must not keep the next one from starting.
      activeDeadlineSeconds: 3600
      template:
        spec:
          serviceAccountName: vault-ca
          restartPolicy: Never
          securityContext:
            runAsNonRoot: true
            runAsUser: 65534
            seccompProfile: {type: RuntimeDefault}
          initContainers:
            - name: request
              image: docker.io/alpine/openssl:3.5.4
              workingDir: /work
              command: [sh, -euc]
              args:
                - |
                  # With the same key, the renewal needs no announcement to the other clusters.
                  if [ -e /cacerts/ca-key.pem ]; then
                    cp /cacerts/ca-key.pem .
                  else
                    openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256 -out ca-key.pem
                  fi
                  openssl req -new -key ca-key.pem -subj /CN=isthmus -out ca.csr
              securityContext: &restricted
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: {drop: [ALL]}
              volumeMounts:
                - {name: work, mountPath: /work}
                - {name: cacerts, mountPath: /cacerts}
            - name: sign
              image: docker.io/hashicorp/vault:2.0.1
              workingDir: /work
              command: [sh, -euc]
              args:
                - |
                  VAULT_TOKEN=$(vault write -field=token "auth/$CLUSTER/login" role=isthmus-ca jwt=@/login/token)
                  export VAULT_TOKEN
                  certificate=$(vault write -field=certificate pki/root/sign-intermediate \
                    csr=@ca.csr common_name="$CLUSTER" ttl=168h max_path_length=0)
                  above=$(vault read -field=certificate pki/cert/ca_chain)
                  # Vault's own certificate is often an intermediate one. The root is the last of its chain.
                  root=$(echo "$above" | awk '/-BEGIN/ { last = "" } { last = last $0 "\n" } END { print last }')
                  cat >secret.yaml <<END
                  apiVersion: v1
                  kind: Secret
                  metadata: {name: cacerts, namespace: isthmus-system}
                  data:
                    ca-key.pem: $(base64 -w0 ca-key.pem)
                    ca-cert.pem: $(echo "$certificate" | base64 -w0)
                    cert-chain.pem: $(printf '%s\n' "$certificate" "$above" | base64 -w0)
                    root-cert.pem: $(echo "$root" | base64 -w0)
                  END
              envFrom:
                - configMapRef: {name: vault-ca}
              securityContext: *restricted
              volumeMounts:
                - {name: work, mountPath: /work}
                - {name: login, mountPath: /login}
          containers:
            - name: store
              image: registry.k8s.io/kubectl:v1.34.1
              # This replaces the four entries at once, and keeps ca-crl.pem.
              args: [apply, --server-side, --force-conflicts, --field-manager=vault-ca, --filename=/work/secret.yaml]
              securityContext: *restricted
              volumeMounts:
                - {name: work, mountPath: /work}
          volumes:
            - {name: work, emptyDir: {medium: Memory}}
            - {name: cacerts, secret: {secretName: cacerts, optional: true}}
            - name: login
              projected:
                sources:
                  - serviceAccountToken: {path: token, audience: vault, expirationSeconds: 600}
