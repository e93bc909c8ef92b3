apiVersion: audit.k8s.io/v1
kind: Policy
rules:
- {level: Metadata, resources: [{group: "", resources: [secrets, serviceaccounts/token]}]}
- {level: None, verbs: [get], resources: [{group: "", resources: [configmaps], resourceNames: [quiet]}]}
- {level: Request, omitStages: [RequestReceived], resources: [{group: apps, resources: ["*/status"]}]}
- {level: Metadata, nonResourceURLs: [/.well-known/*]}
- {level: RequestResponse, namespaces: [twin], omitManagedFields: true}
- {level: Metadata, resources: [{group: "", resources: [namespaces, nodes]}]}
