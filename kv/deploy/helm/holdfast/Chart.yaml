apiVersion: v2
name: holdfast
description: A replicated store for Redis clients, with failover behind one address
type: application
# Both are the version in Cargo.toml.
version: 0.6.0
appVersion: 0.6.0
kubeVersion: ">=1.28.0-0"
