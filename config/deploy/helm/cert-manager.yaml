# Certificates from cert-manager for the release `meridian` of the region us-east, in the namespace `meridian`.
# Apply this file, and install the chart with secrets.clients=meridian-clients. Pods use renewed certificates by themselves.
#
# All regions must have the same authority for links. `meridian certify us-east` writes one; create its secret with:
#   kubectl create secret tls meridian-regions --cert meridian/authorities/regions.pem --key meridian/authorities/regions.key
# Whoever can read that secret can add a region. An issuer that keeps its key elsewhere, such as Vault, avoids that.
apiVersion: cert-manager.io/v1
kind: Issuer
metadata: { name: meridian-regions }
spec: { ca: { secretName: meridian-regions } }
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: { name: meridian-links }
spec:
  secretName: meridian-links
  issuerRef: { name: meridian-regions }
  dnsNames: [us-east.region.meridian]
  usages: [digital signature, server auth, client auth]
  privateKey: { algorithm: ECDSA }
---
# The bus and the clients have an authority of this region alone.
apiVersion: cert-manager.io/v1
kind: Issuer
metadata: { name: meridian-root }
spec: { selfSigned: {} }
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: { name: meridian-local }
spec:
  secretName: meridian-local
  issuerRef: { name: meridian-root }
  isCA: true
  commonName: Meridian us-east
  duration: 87600h
  # With a new key, nodes would stop trusting each other.
  privateKey: { algorithm: ECDSA, rotationPolicy: Never }
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata: { name: meridian-local }
spec: { ca: { secretName: meridian-local } }
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: { name: meridian-bus }
spec:
  secretName: meridian-bus
  issuerRef: { name: meridian-local }
  dnsNames: [us-east.region.meridian]
  usages: [digital signature, server auth, client auth]
  privateKey: { algorithm: ECDSA }
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: { name: meridian-clients }
spec:
  secretName: meridian-clients
  issuerRef: { name: meridian-local }
  dnsNames: [meridian.meridian.svc.cluster.local, "*.meridian-node.meridian.svc.cluster.local"]
  usages: [digital signature, server auth]
  privateKey: { algorithm: ECDSA }
