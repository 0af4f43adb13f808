# cert-manager writes the cluster's CA into the Secret cacerts, and renews it with a new key every 60 days.
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: cacerts, namespace: isthmus-system}
spec:
  secretName: cacerts
  isCA: true
  # Use the name of your cluster.
  commonName: us-east
  subject: {organizations: [Example]}
  duration: 2160h
  renewBefore: 720h
  privateKey: {algorithm: ECDSA}
  # Name an issuer of yours that honours isCA.
  issuerRef: {kind: ClusterIssuer, name: company}
