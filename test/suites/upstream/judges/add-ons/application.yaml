apiVersion: v1
kind: List
items:
- apiVersion: argoproj.io/v1alpha1
  kind: AppProject
  metadata: {name: lab, namespace: argocd}
  spec: {sourceRepos: ["$repository"], destinations: [{server: "*", namespace: synced}], clusterResourceWhitelist: [{group: "", kind: Namespace}]}
- apiVersion: argoproj.io/v1alpha1
  kind: Application
  metadata: {name: app, namespace: argocd}
  spec:
    project: lab
    source: {repoURL: "$repository", path: .}
    destination: {server: "https://kubernetes.default.svc", namespace: synced}
    syncPolicy: {automated: {prune: true, selfHeal: true}, syncOptions: [CreateNamespace=true]}
