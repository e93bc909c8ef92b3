# The password is generated once, and again with `newPassword`. The programs of PostgreSQL come from the host.
{{- $stored := lookup "v1" "Secret" .Release.Namespace "shop" }}
{{- $password := randAlphaNum 16 }}
{{- if and $stored (not .Values.newPassword) }}{{ $password = b64dec $stored.data.PGPASSWORD }}{{ end }}
{{- define "pod" }}
      terminationGracePeriodSeconds: 2
      automountServiceAccountToken: false
      securityContext: {runAsUser: 65534}
      volumes:
      {{- if . }}
      - {name: uploads, persistentVolumeClaim: {claimName: uploads}}
      {{- end }}
      - {name: usr, hostPath: {path: /usr}}
      - {name: scripts, configMap: {name: shop, defaultMode: 0755}}
      containers:
      - name: main
        image: coracle.invalid/busybox:test
        envFrom: [{secretRef: {name: shop}}]
        volumeMounts:
        - {name: usr, mountPath: /usr, readOnly: true}
        - {name: usr, subPath: lib, mountPath: /lib, readOnly: true}
        - {name: usr, subPath: lib64, mountPath: /lib64, readOnly: true}
        - {name: scripts, mountPath: /www/cgi-bin}
{{- end }}
apiVersion: v1
kind: Secret
metadata: {name: shop}
data: {PGPASSWORD: {{ b64enc $password }}}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: banner}
data: {text: "{{ .Values.banner }}"}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: uploads}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: shop}
data:
  # Like most databases, it creates its files if there are none. Without the templates, its backups are small.
  database: |
    #!/bin/sh -e
    cd /usr/lib/postgresql/*/bin
    if [ ! -e /data/db ]; then
      mkdir -m 700 /tables/space
      ./initdb -D /data/new -X /wal/log -U admin -A trust -N --wal-segsize=1 --no-locale
      printf 'host all admin all trust\nhost all shop all password\n' >/data/new/pg_hba.conf
      ./postgres --single -F -D /data/new -c password_encryption=md5 postgres <<END
    create role shop login superuser password '$PGPASSWORD'
    create table schema as select 1 as version
    create tablespace large location '/tables/space'
    create table orders (id int primary key) tablespace large
    END
      rm -rf /data/new/base/1/* /data/new/base/4/*
      mv /data/new /data/db
    fi
    rm -f /data/db/postmaster.pid
    exec ./postgres -F -D /data/db -h 0.0.0.0 -k /tmp -c shared_buffers=8MB -c autovacuum=off -c password_encryption=md5
  # Adds the order in the query, if any. Answers with the version, all orders and all uploads only if password and schema fit.
  orders: |
    #!/bin/sh
    [ -z "$QUERY_STRING" ] || insert="insert into orders values ($QUERY_STRING) on conflict do nothing;"
    answer=$(PGCONNECT_TIMEOUT=2 /usr/lib/postgresql/*/bin/psql -U shop -d postgres -qAt -F ' ' -c "$insert
      select version, (select string_agg(id::text, ' ' order by id) from orders) from schema where version = $VERSION")
    if [ -n "$answer" ]; then
      [ -z "$QUERY_STRING" ] || echo >/uploads/$QUERY_STRING
      printf 'Content-Type: text/plain\r\n\r\n%s /\n' "$answer"
      /bin/ls /uploads | /bin/sort -n
    else printf 'Status: 503 Unavailable\r\n\r\n'; fi
---
apiVersion: v1
kind: Service
metadata: {name: db}
spec: {selector: {app: db}, ports: [{port: 5432}]}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {selector: {app: web}, ports: [{port: 8080}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  selector: {matchLabels: {app: db}}
  volumeClaimTemplates:
  {{- range list "data" "wal" "tables" }}
  - metadata: {name: {{ . }}}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: {{ $.Values.size | default "100Mi" }}}}}
  {{- end }}
  template:
    metadata: {labels: {app: db}}
    spec:
      affinity:
        nodeAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - {weight: 100, preference: {matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [agent-1]}]}}
      {{- template "pod" }}
        - {name: data, mountPath: /data}
        - {name: wal, mountPath: /wal}
        - {name: tables, mountPath: /tables}
        command: [/www/cgi-bin/database]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  strategy: {type: Recreate}
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}, annotations: {checksum: "{{ sha256sum $password }}"}}
    spec:
      nodeSelector: {kubernetes.io/hostname: server-1}
      {{- template "pod" "with uploads" }}
        - {name: uploads, mountPath: /uploads}
        env:
        - {name: VERSION, value: "{{ .Values.version }}"}
        - {name: PGHOST, value: db}
        command: [sh, -c, 'trap exit TERM; /bin/httpd -p 8080 -h /www; sleep 3600 & wait']
        readinessProbe:
          {httpGet: {path: /cgi-bin/orders, port: 8080}, periodSeconds: 2, timeoutSeconds: 10, failureThreshold: 1}
---
apiVersion: batch/v1
kind: Job
metadata: {name: migrate, annotations: {helm.sh/hook: pre-upgrade, helm.sh/hook-delete-policy: "before-hook-creation,hook-succeeded"}}
spec:
  backoffLimit: 0
  template:
    spec:
      restartPolicy: Never
      {{- template "pod" }}
        command:
        - sh
        - -ec
        - |
          sql() { /usr/lib/postgresql/*/bin/psql -h db -U admin -d postgres -qc "$1"; }
          until sql 'select 1'; do sleep 1; done
          sql 'update schema set version = {{ .Values.version }}'
          case {{ .Values.migration | default "good" }} in
          good) sql "alter role shop password '{{ $password }}'" ;;
          deletes-orders) sql 'delete from orders' ;;
          breaks-schema) sql 'drop table orders' ;;
          fails) sql 'delete from orders'; exit 1 ;;
          forgets-password) ;;
          esac
