# Lets the archiver log in. If base/kustomization.yaml turns the archive on, turn this on in secure/kustomization.yaml.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - path: archiver.yaml
