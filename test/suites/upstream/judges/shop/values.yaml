replicas: 1
version: v1
