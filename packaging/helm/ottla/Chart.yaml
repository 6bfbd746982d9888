apiVersion: v2
name: ottla
description: A cluster of Ottla, a Kafka-compatible broker
type: application
version: 0.2.1
appVersion: "0.2.1"
keywords: [kafka, streaming]
