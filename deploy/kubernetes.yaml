# Three nodes, spread over the machines. First create the Secret "dqlite" (docs/operations/deployment.md).
apiVersion: v1
kind: Service
metadata:
  name: dqlite
  labels: { app: dqlite }
spec:
  clusterIP: None
  # Members must find each other before they are ready: without a majority, none of them is.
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
  # The first node is not ready before the others run.
  podManagementPolicy: Parallel
  # In a rolling update, a restarted member has this time to catch up before the next one stops.
  minReadySeconds: 15
  selector:
    matchLabels: { app: dqlite }
  template:
    metadata:
      labels: { app: dqlite }
    spec:
      terminationGracePeriodSeconds: 30
      securityContext: { runAsNonRoot: true, runAsUser: 1000, runAsGroup: 1000, fsGroup: 1000 }
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels: { app: dqlite }
      containers:
        - name: dqlite
          image: dqlite-node:0.3.0
          args:
            - serve
            - --address=$(POD).dqlite.$(NAMESPACE).svc:9001
            - --bind=0.0.0.0:9001
            - --join=dqlite-0.dqlite.$(NAMESPACE).svc:9001,dqlite-1.dqlite.$(NAMESPACE).svc:9001,dqlite-2.dqlite.$(NAMESPACE).svc:9001
            # Not the volume itself, which can hold "lost+found".
            - --dir=/data/dqlite
            - --secret-file=/secret/cluster.secret
            - --http=0.0.0.0:8081
            - --http-token-file=/secret/http.token
          env:
            - name: POD
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: NAMESPACE
              valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
          ports:
            - { name: dqlite, containerPort: 9001 }
            - { name: http, containerPort: 8081 }
          # A node answers when it has loaded its databases. Until then the other probes wait, for up to an hour.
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
          readinessProbe:
            httpGet: { path: /ready, port: http }
            periodSeconds: 5
            timeoutSeconds: 5
          # Enough for 700 MiB of databases: 2.2 times their size, and 400 MiB (docs/operations/running-a-cluster.md, "Memory and disk"). When
          # the process has 80 % of the limit, writes that need more are refused.
          resources:
            requests: { cpu: 500m, memory: 2Gi }
            limits: { memory: 2Gi }
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: secret, mountPath: /secret, readOnly: true }
      volumes:
        - name: secret
          secret: { secretName: dqlite, defaultMode: 0440 }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 10Gi }
