# The continuous backup. Turn it on in base/kustomization.yaml. It needs the Secret `archive`, whose entries become
# variables: KV_ARCHIVE, KV_ARCHIVE_KEY, and the credentials of the store.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - archiver.yaml
