# Three replicas of an application that embeds its nodes, on three Kubernetes machines. The image is yours. Here it holds
# embedded-app.py as app.py, and paxoskv with the extra `certs`.
#
# The pods meet the Pod Security Standard "restricted". A ResourceQuota must leave them 5Gi of memory, backups included.
#
# Found the cluster, once only:
#   kubectl create secret generic app --from-literal=secret=$(openssl rand -hex 32)
#   kubectl create configmap app-cluster --from-literal=state=new
#   kubectl apply -f embedded-kubernetes.yaml && kubectl rollout status statefulset/app
#   kubectl patch configmap app-cluster -p '{"data": {"state": "existing"}}'
# After the last line, a pod with an empty volume never founds a second cluster.
#
# To grow, extend MEMBERS and raise `replicas`. A pod that a shrink has removed also needs `paxoskv member add ADDRESS`.
# To shrink, shorten MEMBERS, and wait for the rollout. In app-0, run `paxoskv member remove NODE` for each surplus pod,
# dead ones first, with its number from `paxoskv member list`. Only then lower `replicas`.
# Keep PAXOSKV_CLUSTER equal to MEMBERS. Only a restore reads it, and the loop of that restore must name every pod.
#
# The CronJob saves a backup every day, and keeps those of 14 days. Before you enforce permissions, give it a
# PAXOSKV_USER and a PAXOSKV_PASSWORD that may take backups.
# Create the claim for the backups yourself, so that `kubectl delete -f` leaves it alone. It needs 15 times the size of
# the data, so raise it if you raise the memory limit:
#   echo '{"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "app-backups"},
#     "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "10Gi"}}}}' | kubectl apply -f -
# To take a backup now, and to see that the CronJob works:
#   kubectl create job backup-now --from=cronjob/app-backup
#   kubectl wait --for=condition=complete --timeout=10m job/backup-now && kubectl delete job/backup-now
#
# Fetch the newest backup into a private file. This needs no running node:
#   kubectl scale deploy/app-backups --replicas=1 && kubectl rollout status deploy/app-backups
#   install -m 600 /dev/null monday.db
#   kubectl exec deploy/app-backups -c reader -- sh -c 'cat "$(ls /backups/*.db | tail -1)"' > monday.db
#   kubectl scale deploy/app-backups --replicas=0
#
# Restore monday.db. In a new Kubernetes cluster, found an empty cluster as above first. While the config map
# exists, the pods wait in their container `restore`. Any old data stays on the volumes, as /data/old-TIME:
#   token=$(openssl rand -hex 16)
#   kubectl create configmap app-restoring --from-literal=RESTORING=true && kubectl delete pod -l app=app
#   for n in 0 1 2; do
#     until kubectl exec app-$n -c restore -- true; do sleep 2; done
#     kubectl exec app-$n -c restore -- sh -c 'test ! -e /data/node || mv /data/node /data/old-$(date +%s)'
#     kubectl exec app-$n -c restore -i -- paxoskv restore - --node $((n + 1)) --cluster-token $token < monday.db
#   done
# When all restores have succeeded, start the pods:
#   kubectl delete configmap app-restoring && kubectl delete pod -l app=app
#   kubectl rollout status statefulset/app
#
# Prometheus needs the CA that follows from the secret. This command writes it to certs/ca.pem:
#   PAXOSKV_SECRET=$(kubectl get secret app -o 'jsonpath={.data.secret}' | base64 -d) paxoskv certs init --from-secret
# Install that file as the ca_file of this job, and replace `default` with the namespace of the pods:
#   scrape_configs:
#     - job_name: paxoskv
#       scheme: https
#       tls_config: {ca_file: /etc/prometheus/paxoskv-ca.pem}
#       static_configs:
#         - targets:
#             - app-0.app-peers.default.svc.cluster.local:7501
#             - app-1.app-peers.default.svc.cluster.local:7501
#             - app-2.app-peers.default.svc.cluster.local:7501

apiVersion: v1
kind: Service
metadata:
  name: app-peers
spec:
  clusterIP: None
  # A replica becomes ready only after the others have dialled it.
  publishNotReadyAddresses: true
  selector: {app: app}
  ports:
    - {name: peer, port: 7401}
    - {name: client, port: 7301}
    - {name: metrics, port: 7501}
---
# Users reach only the replicas that are ready.
apiVersion: v1
kind: Service
metadata:
  name: app
spec:
  selector: {app: app}
  ports:
    - {name: http, port: 80, targetPort: http}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: app
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: app}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: app
spec:
  serviceName: app-peers
  replicas: 3
  # Start all pods at once, because no replica is ready without the others.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app: app}
  template:
    metadata:
      labels: {app: app}
    spec:
      # uvicorn waits up to 10 s for open requests. The replica then waits up to 25 s while the quorum needs it.
      # Add the time that your application takes to stop.
      terminationGracePeriodSeconds: 40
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
                matchLabels: {app: app}
      initContainers:
        # This container ends at once, except during a restore. Then it keeps the pod from starting.
        - name: restore
          image: localhost/app:latest
          imagePullPolicy: IfNotPresent
          command: [sh, -c, '[ -z "$RESTORING" ] || { trap "exit 1" TERM; sleep infinity & wait; }']
          env:
            - {name: NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            - {name: DOMAIN, value: "app-peers.$(NAMESPACE).svc.cluster.local"}
            - {name: PAXOSKV_CLUSTER, value: "1=app-0.$(DOMAIN):7401,2=app-1.$(DOMAIN):7401,3=app-2.$(DOMAIN):7401"}
            - {name: PAXOSKV_DIR, value: /data/node}
            # `restore -` keeps a copy of its input here.
            - {name: TMPDIR, value: /data}
          envFrom:
            - configMapRef: {name: app-restoring, optional: true}
          # Keep this equal to the memory of a replica, because a restore holds all leases in memory.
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
        - name: app
          # The prefix "localhost" prevents pulling from a public registry.
          image: localhost/app:latest
          imagePullPolicy: IfNotPresent
          command: [uvicorn, "app:app", --timeout-graceful-shutdown, "10", --host, 0.0.0.0, --port, "8000"]
          env:
            - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            # A pod finds its full name in /etc/hosts, even while a name server still has its former address.
            - {name: DOMAIN, value: "app-peers.$(NAMESPACE).svc.cluster.local"}
            - {name: ME, value: "$(POD).$(DOMAIN):7401"}
            - {name: MEMBERS, value: "app-0.$(DOMAIN):7401,app-1.$(DOMAIN):7401,app-2.$(DOMAIN):7401"}
            - {name: LISTEN_HTTP, value: "0.0.0.0:7501"}
            - {name: PAXOSKV_ENDPOINTS, value: "$(POD).$(DOMAIN):7301"}
            - {name: DATA, value: /data/node}
            - {name: CLUSTER_STATE, valueFrom: {configMapKeyRef: {name: app-cluster, key: state}}}
            - {name: PAXOSKV_SECRET, valueFrom: {secretKeyRef: {name: app, key: secret}}}
          ports:
            - {name: http, containerPort: 8000}
            - {name: peer, containerPort: 7401}
            - {name: client, containerPort: 7301}
            - {name: metrics, containerPort: 7501}
          # The port opens when the node has loaded its data.
          startupProbe:
            tcpSocket: {port: http}
            periodSeconds: 2
            failureThreshold: 150
          # Do not use /ready here. Without a quorum, that would restart every replica.
          livenessProbe:
            tcpSocket: {port: http}
            periodSeconds: 10
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /ready, port: http}
            periodSeconds: 2
            timeoutSeconds: 3
          resources:
            requests: {cpu: "1", memory: 1Gi}
            limits: {memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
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
  name: app-backup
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
              image: localhost/app:latest
              imagePullPolicy: IfNotPresent
              command: [paxoskv, backup, --timeout, "60", --keep-days, "14", /backups]
              env:
                - {name: PAXOSKV_ENDPOINTS, value: "app-0.app-peers:7301,app-1.app-peers:7301,app-2.app-peers:7301"}
                - {name: PAXOSKV_SECRET, valueFrom: {secretKeyRef: {name: app, key: secret}}}
              # Keep this equal to the memory of a replica, because a backup holds all leases in memory.
              resources:
                requests: {cpu: 100m, memory: 1Gi}
                limits: {memory: 1Gi}
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: {drop: [ALL]}
              volumeMounts:
                - {name: backups, mountPath: /backups}
          volumes:
            - {name: backups, persistentVolumeClaim: {claimName: app-backups}}
---
# This pod runs only while you fetch a backup, because the volume can be attached to one machine at a time.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: app-backups
spec:
  replicas: 0
  selector:
    matchLabels: {app: app-backups}
  template:
    metadata:
      labels: {app: app-backups}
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
          image: localhost/app:latest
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
        - {name: backups, persistentVolumeClaim: {claimName: app-backups}}
