# The secure cluster, with certificates that cert-manager makes and renews. It needs the Secret `admin`.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: holdfast
resources:
  - ../secure
  - certificates.yaml
