apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: toys.toys.example}
spec:
  group: toys.example
  scope: Namespaced
  names: {plural: toys, kind: Toy}
  versions:
  - name: v1
    served: true
    storage: true
    schema:
      openAPIV3Schema:
        type: object
        properties:
          spec:
            type: object
            properties:
              free: {x-kubernetes-preserve-unknown-fields: true}
              word: {type: string, pattern: '^[\p{L}\p{N}]*$'}
              set: {type: array, items: {type: string}, x-kubernetes-list-type: set}
              keyed:
                type: array
                items: {type: object, required: [name], properties: {name: {type: string}}}
                x-kubernetes-list-type: map
                x-kubernetes-list-map-keys: [name]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec: {containers: [{name: main, image: 'coracle.invalid/web:v1'}]}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {clusterIP: 10.43.0.80, selector: {app: web}, ports: [{port: 80, targetPort: 8080}]}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web}
spec: {defaultBackend: {service: {name: web, port: {number: 80}}}}
