apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: volumeoperations.coracle.io
  labels: {app.kubernetes.io/managed-by: coracle}
spec:
  group: coracle.io
  scope: Namespaced
  names: {kind: VolumeOperation, plural: volumeoperations, singular: volumeoperation, shortNames: [volop]}
  versions:
  - name: v1
    served: true
    storage: true
    subresources: {status: {}}
    additionalPrinterColumns:
    - {name: Action, type: string, jsonPath: .spec.action}
    - {name: Claims, type: string, jsonPath: .spec.claims}
    - {name: Step, type: string, jsonPath: .status.step}
    - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
    - {name: Message, type: string, jsonPath: .status.message}
    schema:
      openAPIV3Schema:
        description: Backs up, restores or moves the local volumes of claims in its namespace, once. All claims get their new data, or none does.
        type: object
        required: [spec]
        properties:
          spec:
            type: object
            required: [action, claims]
            x-kubernetes-validations:
            - message: only cancel and ttlSecondsAfterFinished may change
              rule: >-
                self.action == oldSelf.action && self.claims == oldSelf.claims
                && has(self.node) == has(oldSelf.node) && (!has(self.node) || self.node == oldSelf.node)
                && has(self.time) == has(oldSelf.time) && (!has(self.time) || self.time == oldSelf.time)
                && has(self.fromVolume) == has(oldSelf.fromVolume) && (!has(self.fromVolume) || self.fromVolume == oldSelf.fromVolume)
                && has(self.newClaim) == has(oldSelf.newClaim) && (!has(self.newClaim) || self.newClaim == oldSelf.newClaim)
                && self.replace == oldSelf.replace && self.alone == oldSelf.alone && self.salvage == oldSelf.salvage
                && self.machineIsOff == oldSelf.machineIsOff
            - message: only Restore and Recover take time, fromVolume, newClaim, replace, alone and salvage
              rule: >-
                self.action in ['Restore', 'Recover']
                || !(has(self.time) || has(self.fromVolume) || has(self.newClaim) || self.replace || self.alone || self.salvage)
            - message: Backup and Promote take no node
              rule: "!has(self.node) || !(self.action in ['Backup', 'Promote'])"
            - message: Backup and Move do not take machineIsOff
              rule: "!self.machineIsOff || !(self.action in ['Backup', 'Move'])"
            - message: Choose needs a node
              rule: self.action != 'Choose' || has(self.node)
            - message: newClaim and fromVolume take one claim
              rule: size(self.claims) == 1 || !(has(self.newClaim) || has(self.fromVolume))
            properties:
              action:
                description: >-
                  Restore takes a backup, Promote the standby copy, and Recover the newest source of any kind.
                  Choose takes the directory on the given node, if the volume has two versions.
                type: string
                enum: [Backup, Move, Restore, Promote, Recover, Choose]
              claims:
                description: The names of the claims. The other local claims of their pods come along.
                type: array
                minItems: 1
                maxItems: 256
                items: {type: string, maxLength: 253, pattern: '^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$'}
              node:
                description: The node that gets the volumes. By default, Coracle chooses one that suits their pods.
                type: string
                minLength: 1
                maxLength: 253
              time:
                description: Takes the last backup up to this time.
                type: string
                format: date-time
                pattern: '^[12]\d{3}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d{1,9})?(Z|[+-][01]\d:[0-5]\d)$'
              fromVolume:
                description: >-
                  Takes only backups of this PersistentVolume, if the claim has had several.
                  The form version:ID takes one version of any kind, as `coracle backup ls` lists them.
                type: string
                maxLength: 253
              newClaim:
                description: Creates a claim of this name for the backup, and leaves the original alone.
                type: string
                maxLength: 253
                pattern: '^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$'
              replace:
                description: Restarts the pods, and sets their present data aside.
                type: boolean
                default: false
              alone:
                description: Leaves out the other claims of the same pods, which then show another instant.
                type: boolean
                default: false
              salvage:
                description: Restores the intact files of a damaged backup, and lists the others.
                type: boolean
                default: false
              machineIsOff:
                description: Declares that the volumes' lost node runs no pod.
                type: boolean
                default: false
              cancel:
                description: Rolls the operation back. Deleting it does the same.
                type: boolean
              ttlSecondsAfterFinished:
                description: Deletes this object so long after its end. By default, it stays.
                type: integer
                minimum: 0
                maximum: 2147483647
          status:
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              step:
                description: Preparing, Copying, Stopping, Activating, Arriving or RollingBack, and finally Complete or Failed.
                type: string
              message:
                description: The result, or the reason for a delay.
                type: string
              claims:
                description: The plan, with the volume, the source and the node of each claim.
                type: array
                items: {type: object, x-kubernetes-preserve-unknown-fields: true}
              conditions:
                description: Complete or Failed, after the end.
                type: array
                items: {type: object, x-kubernetes-preserve-unknown-fields: true}
