replicas: 2
version: v1
