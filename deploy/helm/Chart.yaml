apiVersion: v2
name: mainstay
description: A Raft-replicated coordination store that serves the etcd v3 API
version: 0.2.0
appVersion: 0.2.0
# For the action `sleep` of preStop.
kubeVersion: ">=1.30.0-0"
