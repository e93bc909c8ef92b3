# The kinds of k3s' Helm controller. The fields of HelmChartConfig are those of the anchor `shared`.
- apiVersion: apiextensions.k8s.io/v1
  kind: CustomResourceDefinition
  metadata:
    name: helmchartconfigs.helm.cattle.io
    labels: {app.kubernetes.io/managed-by: coracle}
  spec:
    group: helm.cattle.io
    scope: Namespaced
    names: {kind: HelmChartConfig, plural: helmchartconfigs, shortNames: [hcc]}
    versions:
    - name: v1
      served: true
      storage: true
      schema:
        openAPIV3Schema:
          description: Overrides the values of the HelmChart with the same namespace and name.
          type: object
          properties:
            spec:
              type: object
              properties: &shared
                valuesContent: {type: string, description: Values as YAML text.}
                values: {x-kubernetes-preserve-unknown-fields: true, description: Values that override valuesContent.}
                valuesSecrets:
                  description: Secrets of this namespace with values that override both.
                  type: array
                  items:
                    type: object
                    properties:
                      name: {type: string}
                      keys: {type: array, items: {type: string}}
                      ignoreUpdates: {type: boolean, description: The Secret is optional and its changes start no upgrade.}
                failurePolicy:
                  description: After a failure, retry (the default) upgrades the release again, abort leaves it, and reinstall uninstalls it first.
                  type: string
                  enum: [abort, reinstall, retry]
                serverSide: {type: string, enum: ["true", "false", auto], description: Helm's --server-side.}
                forceConflicts: {type: boolean, description: Helm's --force-conflicts.}
- apiVersion: apiextensions.k8s.io/v1
  kind: CustomResourceDefinition
  metadata:
    name: helmcharts.helm.cattle.io
    labels: {app.kubernetes.io/managed-by: coracle}
  spec:
    group: helm.cattle.io
    scope: Namespaced
    names: {kind: HelmChart, plural: helmcharts, shortNames: [hc]}
    versions:
    - name: v1
      served: true
      storage: true
      subresources: {status: {}}
      additionalPrinterColumns:
      - {name: Repo, type: string, jsonPath: .spec.repo}
      - {name: Chart, type: string, jsonPath: .spec.chart}
      - {name: Version, type: string, jsonPath: .spec.version}
      - {name: TargetNamespace, type: string, jsonPath: .spec.targetNamespace}
      - {name: Bootstrap, type: boolean, jsonPath: .spec.bootstrap}
      - {name: Failed, type: string, jsonPath: ".status.conditions[?(@.type=='Failed')].status"}
      - {name: Ready, type: string, jsonPath: ".status.conditions[?(@.type=='Ready')].status"}
      - {name: Job, type: string, jsonPath: .status.jobName, priority: 10}
      schema:
        openAPIV3Schema:
          description: A Helm release, which a Job installs, upgrades and uninstalls as cluster-admin.
          type: object
          properties:
            spec:
              type: object
              properties:
                <<: *shared
                chart: {type: string, description: "A name in repo, or an https:// or oci:// URL."}
                chartContent: {type: string, description: The chart's archive in base64. It replaces chart and version.}
                repo: {type: string}
                version: {type: string}
                targetNamespace: {type: string, description: The namespace of the release. The default is the object's own.}
                createNamespace: {type: boolean}
                takeOwnership: {type: boolean}
                set:
                  description: Values that override all others.
                  type: object
                  additionalProperties: {x-kubernetes-int-or-string: true}
                repoCA: {type: string, description: Certificates of the repository's CA in PEM form.}
                repoCAConfigMap: &reference {type: object, properties: {name: {type: string}}}
                authSecret: *reference
                dockerRegistrySecret: *reference
                authPassCredentials: {type: boolean}
                insecureSkipTLSVerify: {type: boolean}
                plainHTTP: {type: boolean}
                helmVersion: {type: string, description: Only v3 is accepted.}
                bootstrap: {type: boolean, description: Runs the Job in the network of a server that need not be Ready.}
                jobImage: {type: string}
                backOffLimit: {type: integer, format: int32, description: The Job's retries. The default is 1000.}
                timeout: {type: string, description: Helm's --timeout.}
                podSecurityContext: {type: object, x-kubernetes-preserve-unknown-fields: true}
                securityContext: {type: object, x-kubernetes-preserve-unknown-fields: true}
                driver:
                  description: The kind of the objects in which Helm records the release.
                  type: string
                  enum: [secret, configmap]
                  default: secret
                  x-kubernetes-validations: [{rule: self == oldSelf, message: driver is immutable after creation}]
            status:
              type: object
              properties:
                jobName: {type: string}
                conditions:
                  type: array
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys: [type]
                  items:
                    type: object
                    required: [type, status]
                    properties: {type: {type: string}, status: {type: string}, reason: {type: string}, message: {type: string}, observedGeneration: {type: integer}}
