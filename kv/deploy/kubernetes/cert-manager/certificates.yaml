# An authority for this cluster alone: whoever gets a server's certificate from it has all rights.
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: self-signed
spec:
  selfSigned: {}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: authority
spec:
  isCA: true
  commonName: Holdfast authority
  secretName: authority
  duration: 87600h
  privateKey: { algorithm: ECDSA, size: 256, rotationPolicy: Never }
  issuerRef: { name: self-signed }
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: authority
spec:
  ca: { secretName: authority }
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: ctrler
spec:
  commonName: ctrler
  secretName: ctrler-tls
  dnsNames: ["*.ctrler.holdfast.svc"]
  uris: ["urn:holdfast:group:0"]
  usages: [digital signature, server auth, client auth]
  privateKey: { algorithm: ECDSA, size: 256 }
  issuerRef: { name: authority }
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: kv1
spec:
  commonName: kv1
  secretName: kv1-tls
  dnsNames: ["*.kv1.holdfast.svc", holdfast.holdfast.svc, holdfast.holdfast.svc.cluster.local]
  uris: ["urn:holdfast:group:1"]
  usages: [digital signature, server auth, client auth]
  privateKey: { algorithm: ECDSA, size: 256 }
  issuerRef: { name: authority }
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: kv2
spec:
  commonName: kv2
  secretName: kv2-tls
  dnsNames: ["*.kv2.holdfast.svc", holdfast.holdfast.svc, holdfast.holdfast.svc.cluster.local]
  uris: ["urn:holdfast:group:2"]
  usages: [digital signature, server auth, client auth]
  privateKey: { algorithm: ECDSA, size: 256 }
  issuerRef: { name: authority }
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: spare
spec:
  commonName: spare
  secretName: spare-tls
  # It names no group, so it serves for any.
  dnsNames: ["*.spare.holdfast.svc"]
  usages: [digital signature, server auth, client auth]
  privateKey: { algorithm: ECDSA, size: 256 }
  issuerRef: { name: authority }
