# A three-node cluster, which needs three hosts. Create the Secret "dqlite" first (docs/operations/deployment.md).
apiVersion: v1
kind: Service
metadata:
  name: dqlite
  labels: { app: dqlite }
spec:
  clusterIP: None
  # No pod is ready without a quorum, so members must be able to find each other before they are ready.
  publishNotReadyAddresses: true
  selector: { app: dqlite }
  ports:
    - { name: dqlite, port: 9001 }
    - { name: http, port: 8081 }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: dqlite
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app: dqlite }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: dqlite
spec:
  serviceName: dqlite
  replicas: 3
  # Start all pods at once, because the first cannot become ready without the others.
  podManagementPolicy: Parallel
  # A margin for rolling updates. Node drains ignore it, and so does Kubernetes before 1.34 with parallel pods.
  minReadySeconds: 15
  selector:
    matchLabels: { app: dqlite }
  template:
    metadata:
      labels: { app: dqlite }
    spec:
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        runAsGroup: 1000
        fsGroup: 1000
        seccompProfile: { type: RuntimeDefault }
      affinity:
        podAntiAffinity:
          # A host with two voters would take the quorum with it. To try this manifest on fewer hosts, delete this rule.
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: { app: dqlite }
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: topology.kubernetes.io/zone
                labelSelector:
                  matchLabels: { app: dqlite }
      containers:
        - name: dqlite
          image: dqlite-node:1.0.0-rc.6
          args:
            - serve
            - --address=$(POD).dqlite.$(NAMESPACE).svc:9001
            # [::] accepts both IPv4 and IPv6.
            - --bind=[::]:9001
            - --join=dqlite-0.dqlite.$(NAMESPACE).svc:9001,dqlite-1.dqlite.$(NAMESPACE).svc:9001,dqlite-2.dqlite.$(NAMESPACE).svc:9001
            # Use a subdirectory, because the root of the volume can contain "lost+found".
            - --dir=/data/dqlite
            - --secret-file=/secret/cluster.secret
            - --http=[::]:8081
            - --http-token-file=/secret/http.token
            # The backup. Put the bucket's credentials into the Secret "dqlite-s3" (docs/operations/backup.md).
            # - --archive=s3://BUCKET/PATH
            # - --auto-restore
          envFrom:
            - secretRef: { name: dqlite-s3, optional: true }
          env:
            - name: POD
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: NAMESPACE
              valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
          ports:
            - { name: dqlite, containerPort: 9001 }
            - { name: http, containerPort: 8081 }
          # A node does not respond until it has loaded its databases. The other probes wait up to an hour for that.
          startupProbe:
            httpGet: { path: /health, port: http }
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 720
          livenessProbe:
            httpGet: { path: /health, port: http }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # Drains and rolling updates stop the next pod once this one is ready, so it must have its data and its role.
          readinessProbe:
            httpGet: { path: /caught-up, port: http }
            periodSeconds: 5
            timeoutSeconds: 10
          # The node sizes its page cache from this limit, and the databases can be larger (docs/reference/limits.md).
          resources:
            requests: { cpu: 500m, memory: 2Gi }
            limits: { memory: 2Gi }
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: { drop: [ALL] }
            readOnlyRootFilesystem: true
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: secret, mountPath: /secret, readOnly: true }
            # For commands such as fork and restore.
            - { name: tmp, mountPath: /tmp }
      volumes:
        - { name: tmp, emptyDir: {} }
        - name: secret
          secret: { secretName: dqlite, defaultMode: 0440 }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 10Gi }
