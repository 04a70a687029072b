# Three identical nodes in Kubernetes: kubectl apply -f kubernetes.yaml
# After a change, apply the file again and run rollout.sh.
# First push the Dockerfile's image to your registry and set its name below. Clients in the cluster use the seed dns:coterie:7000.
# The pods wait for the cluster secret:
#   coterie secret | kubectl create secret generic coterie --from-file=secret=/dev/stdin

apiVersion: v1
kind: Service
metadata:
  name: coterie
  labels: { app: coterie }
spec:
  # Headless: the name resolves to the addresses of all nodes.
  clusterIP: None
  # Nodes have to find each other before they are ready.
  publishNotReadyAddresses: true
  selector: { app: coterie }
  ports:
    - { name: coterie, port: 7000 }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: coterie
  labels: { app: coterie }
spec:
  # With three replicas, every key stays available while one node is down.
  maxUnavailable: 1
  selector:
    matchLabels: { app: coterie }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: coterie
  labels: { app: coterie }
spec:
  serviceName: coterie
  # Scale by changing this number and running scale.sh. Applying a lower number yourself stops all surplus pods at once,
  # without draining them.
  replicas: 3
  # All pods start at once, because none is ready until a majority runs.
  podManagementPolicy: Parallel
  # With Parallel, a rolling update may stop a pod while another is down, and so make keys unavailable. A change to the pods
  # therefore takes effect only when you run rollout.sh. The null removes the settings of an earlier RollingUpdate strategy.
  updateStrategy: { type: OnDelete, rollingUpdate: null }
  selector:
    matchLabels: { app: coterie }
  template:
    metadata:
      labels: { app: coterie }
    spec:
      # The nodes find each other through DNS and do not need the service environment variables.
      enableServiceLinks: false
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        runAsGroup: 1000
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      # Spreads the pods evenly over at least three machines. A pod that would break the spread stays Pending, as it does
      # while one of three machines is drained. To run on fewer machines, remove minDomains.
      topologySpreadConstraints:
        - maxSkew: 1
          minDomains: 3
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: DoNotSchedule
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels: { app: coterie }
      containers:
        - name: coterie
          image: coterie
          imagePullPolicy: IfNotPresent
          args: ["start", "--expect", "3", "--seed", "dns:coterie:7000"]
          env:
            # Each pod has its own address, so only the zone tells Coterie which pods share a machine. It then keeps the
            # replicas of a partition on different machines, and coterie status warns if it cannot.
            - name: COTERIE_ZONE
              valueFrom: { fieldRef: { fieldPath: spec.nodeName } }
          ports:
            - { name: coterie, containerPort: 7000 }
          # A node opens its data directory before it listens. Allow up to ten minutes for that.
          startupProbe:
            httpGet: { path: /healthz, port: coterie }
            periodSeconds: 2
            failureThreshold: 300
          livenessProbe:
            httpGet: { path: /healthz, port: coterie }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: { path: /readyz, port: coterie }
            periodSeconds: 5
            timeoutSeconds: 5
            # A restarted node needs a moment to find out what it missed, so it must stay ready for ten seconds.
            # The disruption budget would ignore minReadySeconds.
            successThreshold: 3
          resources:
            requests: { cpu: 500m, memory: 1Gi }
            limits: { memory: 1Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: ["ALL"] }
          volumeMounts:
            - { name: data, mountPath: /var/lib/coterie }
            # The whole directory is mounted, because a file that is mounted with subPath would not follow a rotation.
            - { name: secret, mountPath: /etc/coterie, readOnly: true }
      volumes:
        - name: secret
          # 288 is the mode 0440.
          secret: { secretName: coterie, defaultMode: 288 }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: ["ReadWriteOnce"]
        resources:
          requests: { storage: 10Gi }
