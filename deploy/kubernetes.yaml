# Three nodes with TLS on three Kubernetes machines. Give clients in the same namespace all three addresses, so that they
# can start while any pod is down:
#   PAXOSKV_ENDPOINTS=paxoskv-0.paxoskv:7300,paxoskv-1.paxoskv:7300,paxoskv-2.paxoskv:7300
# Clients in other namespaces use a Service. Replace `default` with the namespace of the nodes, here and below:
#   PAXOSKV_ENDPOINTS=paxoskv-client.default.svc:7300
#
# The pods meet the Pod Security Standard "restricted". A ResourceQuota must leave them 5Gi of memory, backups included.
#
# Build the image from a checkout. Copy it to the machines, or push it to your registry and change the name below:
#   podman build -t localhost/paxoskv -f deploy/Containerfile .
#
# Create the certificates in a private directory, and keep ca.key there. All nodes share one certificate:
#   paxoskv certs init --name paxoskv
#   paxoskv certs node any --host={paxoskv-client,paxoskv-{0,1,2}.paxoskv}{,.default.svc,.default.svc.cluster.local}
#   paxoskv certs client admin
#   paxoskv certs client backup
#   kubectl create secret generic paxoskv-certs \
#     --from-file=certs/ca.pem --from-file=certs/node-any.pem --from-file=certs/node-any.key
#   kubectl create secret generic paxoskv-backup-certs \
#     --from-file=certs/ca.pem --from-file=certs/client-backup.pem --from-file=certs/client-backup.key
#
# Bootstrap the cluster, once only:
#   kubectl create secret generic paxoskv-token --from-literal=PAXOSKV_CLUSTER_TOKEN=$(openssl rand -hex 16)
#   kubectl create configmap paxoskv-founding --from-literal=PAXOSKV_BOOTSTRAP=true
#   kubectl apply -f kubernetes.yaml && kubectl rollout status statefulset/paxoskv
#   kubectl delete configmap paxoskv-founding
# Be sure to delete the config map. Otherwise nodes that lose their volumes create a second cluster instead of rejoining.
# If you wipe all nodes to begin again, delete the secret paxoskv-token too.
#
# A node that loses its volume rejoins automatically as a new member with a new number, provided that a majority is
# still running. To replace a volume on purpose, one node at a time:
#   kubectl delete pvc/data-paxoskv-1 pod/paxoskv-1
# Wait until that pod is ready before you replace the next volume.
#
# The CronJob saves a backup every day, and keeps those of 14 days. Before you enforce permissions, create the user
# `backup` as `paxoskv docs backup` shows.
# Create the claim for the backups yourself, so that `kubectl delete -f` leaves it alone. It needs 15 times the size of
# the data, so raise it if you raise the memory limit:
#   echo '{"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "paxoskv-backups"},
#     "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "10Gi"}}}}' | kubectl apply -f -
# To take a backup now, and to see that the CronJob works:
#   kubectl create job backup-now --from=cronjob/paxoskv-backup
#   kubectl wait --for=condition=complete --timeout=10m job/backup-now && kubectl delete job/backup-now
#
# Fetch the newest backup into a private file. This needs no running node:
#   kubectl scale deploy/paxoskv-backups --replicas=1 && kubectl rollout status deploy/paxoskv-backups
#   install -m 600 /dev/null monday.db
#   kubectl exec deploy/paxoskv-backups -c reader -- sh -c 'cat "$(ls /backups/*.db | tail -1)"' > monday.db
#   kubectl scale deploy/paxoskv-backups --replicas=0
#
# Restore monday.db. In a new Kubernetes cluster, create the secrets and apply this file first. While the config map
# exists, the pods wait in their container `restore`. Any old data stays on the volumes, as /data/old-TIME:
#   kubectl delete secret paxoskv-token --ignore-not-found
#   kubectl create secret generic paxoskv-token --from-literal=PAXOSKV_CLUSTER_TOKEN=$(openssl rand -hex 16)
#   kubectl create configmap paxoskv-restoring --from-literal=RESTORING=true && kubectl delete pod -l app=paxoskv
#   for n in 0 1 2; do
#     until kubectl exec paxoskv-$n -c restore -- true; do sleep 2; done
#     kubectl exec paxoskv-$n -c restore -- sh -c 'test ! -e /data/node || mv /data/node /data/old-$(date +%s)'
#     kubectl exec paxoskv-$n -c restore -i -- paxoskv restore - --node $((n + 1)) < monday.db
#   done
# When all three restores have succeeded, start the pods:
#   kubectl delete configmap paxoskv-restoring && kubectl delete pod -l app=paxoskv
#   kubectl rollout status statefulset/paxoskv
#
# Prometheus scrapes the nodes from any namespace, with certs/ca.pem as its ca_file:
#   scrape_configs:
#     - job_name: paxoskv
#       scheme: https
#       tls_config: {ca_file: /etc/prometheus/paxoskv-ca.pem}
#       static_configs:
#         - targets:
#             - paxoskv-0.paxoskv.default.svc:7500
#             - paxoskv-1.paxoskv.default.svc:7500
#             - paxoskv-2.paxoskv.default.svc:7500

apiVersion: v1
kind: Service
metadata:
  name: paxoskv
  labels: {app: paxoskv}
spec:
  clusterIP: None
  # The nodes have to find each other before any of them is ready.
  publishNotReadyAddresses: true
  selector: {app: paxoskv}
  ports:
    - {name: client, port: 7300}
    - {name: peer, port: 7400}
    - {name: http, port: 7500}
---
# This Service leads to any node that is ready. A node passes writes on to the leader.
apiVersion: v1
kind: Service
metadata:
  name: paxoskv-client
spec:
  selector: {app: paxoskv}
  ports:
    - {name: client, port: 7300}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: paxoskv
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: paxoskv}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: paxoskv
spec:
  serviceName: paxoskv
  # This must match PAXOSKV_CLUSTER. Additional replicas do not become members.
  replicas: 3
  # Start all pods at once, because no node is ready without a quorum.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app: paxoskv}
  template:
    metadata:
      labels: {app: paxoskv}
    spec:
      # Otherwise Kubernetes adds variables called PAXOSKV_..., which look like settings.
      enableServiceLinks: false
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app: paxoskv}
      initContainers:
        # This container ends at once, except during a restore. Then it keeps the pod from starting.
        - name: restore
          image: localhost/paxoskv:latest
          imagePullPolicy: IfNotPresent
          command: [sh, -c, '[ -z "$RESTORING" ] || { trap "exit 1" TERM; sleep infinity & wait; }']
          env:
            - &cluster
              {name: PAXOSKV_CLUSTER, value: "1=paxoskv-0.paxoskv:7400,2=paxoskv-1.paxoskv:7400,3=paxoskv-2.paxoskv:7400"}
            - {name: PAXOSKV_DIR, value: /data/node}
            # `restore -` keeps a copy of its input here.
            - {name: TMPDIR, value: /data}
          envFrom:
            - configMapRef: {name: paxoskv-restoring, optional: true}
            - secretRef: {name: paxoskv-token, optional: true}
          # Keep this equal to the memory of a node, because a restore holds all leases in memory.
          resources:
            requests: {cpu: 100m, memory: 1Gi}
            limits: {memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
      containers:
        - name: node
          # The prefix "localhost" prevents pulling from a public registry.
          image: localhost/paxoskv:latest
          imagePullPolicy: IfNotPresent
          command: [sh, -c]
          args:
            - exec paxoskv node --node $((${HOSTNAME##*-} + 1)) --advertise-client $HOSTNAME.paxoskv:7300
              --http-hosts $HOSTNAME.paxoskv.$NAMESPACE.svc,$HOSTNAME.paxoskv.$NAMESPACE.svc.cluster.local
          env:
            - *cluster
            - {name: NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            - {name: PAXOSKV_DIR, value: /data/node}
            - {name: PAXOSKV_LISTEN_CLIENT, value: "0.0.0.0:7300"}
            - {name: PAXOSKV_LISTEN_PEER, value: "0.0.0.0:7400"}
            - {name: PAXOSKV_LISTEN_HTTP, value: "0.0.0.0:7500"}
            - {name: PAXOSKV_TLS_CA, value: /certs/ca.pem}
            - {name: PAXOSKV_TLS_CERT, value: /certs/node-any.pem}
            - {name: PAXOSKV_TLS_KEY, value: /certs/node-any.key}
            - {name: PAXOSKV_REJOIN, value: "true"}
            - {name: PAXOSKV_LOG_FORMAT, value: json}
          envFrom:
            - configMapRef: {name: paxoskv-founding, optional: true}
            # A cluster that was founded without this secret gets it with its first restore.
            - secretRef: {name: paxoskv-token, optional: true}
          ports:
            - {name: client, containerPort: 7300}
            - {name: peer, containerPort: 7400}
            - {name: http, containerPort: 7500}
          # /livez also succeeds while a node loads its state or waits to join.
          livenessProbe:
            httpGet: {path: /livez, port: http, scheme: HTTPS}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: http, scheme: HTTPS}
            periodSeconds: 5
            timeoutSeconds: 3
          resources:
            requests: {cpu: "1", memory: 1Gi}
            # The quota follows this limit. Without one, it would follow the memory of the host.
            limits: {memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: certs, mountPath: /certs, readOnly: true}
            # `backup -` builds and verifies its file here before it prints it.
            - {name: tmp, mountPath: /tmp}
      volumes:
        - {name: tmp, emptyDir: {}}
        - name: certs
          secret: {secretName: paxoskv-certs, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: paxoskv-backup
spec:
  schedule: "0 3 * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      activeDeadlineSeconds: 3600
      template:
        spec:
          restartPolicy: Never
          enableServiceLinks: false
          securityContext:
            runAsNonRoot: true
            runAsUser: 10001
            runAsGroup: 10001
            fsGroup: 10001
            seccompProfile: {type: RuntimeDefault}
          containers:
            - name: backup
              image: localhost/paxoskv:latest
              imagePullPolicy: IfNotPresent
              command: [paxoskv, backup, --timeout, "60", --keep-days, "14", /backups]
              env:
                - {name: PAXOSKV_ENDPOINTS, value: "paxoskv-0.paxoskv:7300,paxoskv-1.paxoskv:7300,paxoskv-2.paxoskv:7300"}
                - {name: PAXOSKV_CA, value: /certs/ca.pem}
                - {name: PAXOSKV_CERT, value: /certs/client-backup.pem}
                - {name: PAXOSKV_KEY, value: /certs/client-backup.key}
              # Keep this equal to the memory of a node, because a backup holds all leases in memory.
              resources:
                requests: {cpu: 100m, memory: 1Gi}
                limits: {memory: 1Gi}
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: {drop: [ALL]}
              volumeMounts:
                - {name: backups, mountPath: /backups}
                - {name: certs, mountPath: /certs, readOnly: true}
          volumes:
            - {name: backups, persistentVolumeClaim: {claimName: paxoskv-backups}}
            - {name: certs, secret: {secretName: paxoskv-backup-certs, defaultMode: 0440}}
---
# This pod runs only while you fetch a backup, because the volume can be attached to one machine at a time.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: paxoskv-backups
spec:
  replicas: 0
  selector:
    matchLabels: {app: paxoskv-backups}
  template:
    metadata:
      labels: {app: paxoskv-backups}
    spec:
      terminationGracePeriodSeconds: 1
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: reader
          image: localhost/paxoskv:latest
          imagePullPolicy: IfNotPresent
          command: [sleep, infinity]
          resources:
            requests: {cpu: 10m, memory: 64Mi}
            limits: {memory: 64Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: backups, mountPath: /backups, readOnly: true}
      volumes:
        - {name: backups, persistentVolumeClaim: {claimName: paxoskv-backups}}
