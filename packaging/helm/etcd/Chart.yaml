apiVersion: v2
name: etcd
description: An etcd cluster with mutual TLS that mends and scales itself, without an operator
version: 1.3.0
appVersion: 3.7.5_1.3.0
