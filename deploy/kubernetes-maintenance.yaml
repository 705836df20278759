# A pod with the volume of a stopped node, for inspect, recover and restore (docs/operations/disaster-recovery.md).
apiVersion: v1
kind: Pod
metadata:
  name: dqlite-maintenance
spec:
  terminationGracePeriodSeconds: 1
  securityContext:
    runAsNonRoot: true
    runAsUser: 1000
    runAsGroup: 1000
    fsGroup: 1000
    seccompProfile: { type: RuntimeDefault }
  containers:
    - name: dqlite
      image: dqlite-node:1.0.0-rc.6
      command: [sleep, infinity]
      envFrom:
        - secretRef: { name: dqlite-s3, optional: true }
      securityContext:
        allowPrivilegeEscalation: false
        capabilities: { drop: [ALL] }
      volumeMounts:
        - { name: data, mountPath: /data }
        - { name: secret, mountPath: /secret, readOnly: true }
  volumes:
    - name: data
      # The claim of the pod dqlite-0.
      persistentVolumeClaim: { claimName: data-dqlite-0 }
    - name: secret
      secret: { secretName: dqlite, defaultMode: 0440 }
