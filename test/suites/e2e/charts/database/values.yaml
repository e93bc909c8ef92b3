image: coracle.invalid/busybox:test
replicas: 1
persistence:
  # Empty: the default class of the cluster.
  storageClass: ""
  size: 1Gi
  mountPath: /var/lib/database
# Neither is root, as published charts have it.
user: 1001
group: 1001
