apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: orders.shop.example}
spec:
  group: shop.example
  scope: Namespaced
  names: {kind: Order, plural: orders}
  versions:
  - name: v1
    served: true
    storage: true
    subresources: {status: {}}
    additionalPrinterColumns: [{name: Count, type: integer, jsonPath: .spec.count}]
    schema:
      openAPIV3Schema:
        type: object
        properties:
          spec:
            type: object
            x-kubernetes-validations: [{rule: "self.count >= 0"}]
            properties:
              count: {type: integer}
              state: {type: string, default: New, enum: [New, Paid]}
              items: {type: array, items: {type: string, pattern: "^[a-z0-9]+$"}}
          status: {type: object, x-kubernetes-preserve-unknown-fields: true}
