apiVersion: v1
kind: Pod
metadata: {name: pod-limit, namespace: fields}
spec:
  restartPolicy: Never
  resources: {limits: {memory: 64Mi, cpu: 500m}}
  containers:
  - {name: main, image: "coracle.invalid/busybox:test", command: [dd, if=/dev/zero, of=/dev/null, bs=200M, count=1]}
---
apiVersion: v1
kind: Pod
metadata: {name: restarts, namespace: fields}
spec:
  restartPolicy: Never
  volumes: [{name: scratch, emptyDir: {}}]
  initContainers:
  - name: count
    image: coracle.invalid/busybox:test
    command: [sh, -c, 'echo >>/scratch/rounds; echo "ROUND=''$(wc -l </scratch/rounds)''" >/scratch/env']
    volumeMounts: [{name: scratch, mountPath: /scratch}]
  containers:
  - name: idle
    image: coracle.invalid/busybox:test
    command: [sh, -c, 'test $ROUND = 2 || sleep 999']
    env: [{name: ROUND, valueFrom: {fileKeyRef: {volumeName: scratch, path: env, key: ROUND}}}]
  - name: trigger
    image: coracle.invalid/busybox:test
    command: [sh, -c, 'test $ROUND = 2 || exit 7']
    env: [{name: ROUND, valueFrom: {fileKeyRef: {volumeName: scratch, path: env, key: ROUND}}}]
    restartPolicy: Never
    restartPolicyRules: [{action: RestartAllContainers, exitCodes: {operator: In, values: [7]}}]
---
apiVersion: v1
kind: Pod
metadata: {name: probes, namespace: fields}
spec:
  terminationGracePeriodSeconds: 300
  containers:
  - name: variable
    image: coracle.invalid/busybox:test
    command: [sh, -c, "touch /ready; trap 'rm /ready' TERM; while :; do sleep 1; done"]
    env: [{name: FILE, value: /ready}]
    readinessProbe: {exec: {command: [test, -e, $(FILE)]}, periodSeconds: 1, timeoutSeconds: 30, failureThreshold: 1}
  - name: space
    image: coracle.invalid/busybox:test
    command: [sh, -c, "touch '/a b'; exec httpd -f -h /"]
    readinessProbe: {httpGet: {port: 80, path: /a b}, periodSeconds: 1, timeoutSeconds: 30}
---
apiVersion: v1
kind: Pod
metadata: {name: orphan, namespace: fields}
spec:
  restartPolicy: Never
  shareProcessNamespace: true
  containers:
  - name: main
    image: coracle.invalid/busybox:test
    command:
    - sh
    - -ec
    - |
      grep -x pause /proc/1/comm
      sh -c 'sleep 999 & echo $! >/tmp/orphan'
      read orphan </tmp/orphan
      grep -x 'PPid:.1' /proc/$orphan/status
      kill -KILL $orphan
      while test -e /proc/$orphan; do sleep 0.1; done
