apiVersion: v1
kind: List
items:
- {apiVersion: cert-manager.io/v1, kind: ClusterIssuer, metadata: {name: self}, spec: {selfSigned: {}}}
- apiVersion: cert-manager.io/v1
  kind: Certificate
  metadata: {name: root}
  spec: {isCA: true, commonName: root, secretName: root, privateKey: {algorithm: ECDSA}, issuerRef: {kind: ClusterIssuer, name: self}}
- {apiVersion: cert-manager.io/v1, kind: Issuer, metadata: {name: root}, spec: {ca: {secretName: root}}}
- apiVersion: networking.k8s.io/v1
  kind: Ingress
  metadata: {name: site, annotations: {cert-manager.io/issuer: root}}
  spec: {tls: [{hosts: [site.test], secretName: site}], rules: [{host: site.test}]}
