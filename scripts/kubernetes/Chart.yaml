apiVersion: v2
name: kraft
description: A self-coordinating message log for Kafka clients and for HTTP
type: application
version: 0.18.0
appVersion: "0.18.0"
kubeVersion: ">=1.27.0-0"
