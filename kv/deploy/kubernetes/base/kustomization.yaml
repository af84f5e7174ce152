# Three controllers, two groups of three and a spare, for Kubernetes 1.28 or newer: kubectl apply -k DIRECTORY
# It needs ../lasting.yaml, and the Secrets `cluster` (secret) and `admin` (password): see kv/docs/separate.md.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
# The servers' addresses and certificates name it too.
namespace: holdfast
resources:
  - cluster.yaml
  - ctrler.yaml
  - kv1.yaml
  - kv2.yaml
  - spare.yaml
  - join.yaml
  - backup.yaml
# The continuous backup:
# components: [../archive]
labels:
  - pairs: { app.kubernetes.io/name: holdfast }
    includeSelectors: true
images:
  # Build the Dockerfile, push the image, and name it here.
  - { name: holdfast, newName: holdfast, newTag: latest }
