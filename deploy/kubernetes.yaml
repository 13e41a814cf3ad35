# Three nodes with TLS on three Kubernetes machines. Give clients in the same namespace all three addresses, so that they
# can start while any pod is down:
#   PAXOSKV_ENDPOINTS=paxoskv-0.paxoskv:7300,paxoskv-1.paxoskv:7300,paxoskv-2.paxoskv:7300
#
# Build the image from a checkout. Copy it to the machines, or push it to your registry and change the name below:
#   podman build -t localhost/paxoskv -f deploy/Containerfile .
#
# Create the certificates in a private directory, and keep ca.key there. All nodes share one certificate:
#   paxoskv certs init --name paxoskv
#   paxoskv certs node any --host paxoskv-0.paxoskv --host paxoskv-1.paxoskv --host paxoskv-2.paxoskv
#   paxoskv certs client admin
#   kubectl create secret generic paxoskv-certs \
#     --from-file=certs/ca.pem --from-file=certs/node-any.pem --from-file=certs/node-any.key
#
# Bootstrap the cluster, once only:
#   kubectl create configmap paxoskv-founding --from-literal=PAXOSKV_BOOTSTRAP=true
#   kubectl apply -f kubernetes.yaml && kubectl rollout status statefulset/paxoskv
#   kubectl delete configmap paxoskv-founding
# Be sure to delete the config map. Otherwise nodes that lose their volumes create a second cluster instead of rejoining.
#
# A node that loses its volume rejoins automatically as a new member with a new number, provided that a majority is
# still running. To replace a volume on purpose, one node at a time:
#   kubectl delete pvc/data-paxoskv-1 pod/paxoskv-1
# Wait until that pod is ready before you replace the next volume.
#
# Take a backup. Once permissions are enforced, that also needs a login:
#   kubectl exec paxoskv-0 -- paxoskv backup - --endpoints paxoskv-0.paxoskv:7300 \
#     --ca /certs/ca.pem --cert /certs/node-any.pem --key /certs/node-any.key > monday.db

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
      securityContext: {runAsNonRoot: true, runAsUser: 10001, runAsGroup: 10001, fsGroup: 10001}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app: paxoskv}
      containers:
        - name: node
          # The prefix "localhost" prevents pulling from a public registry.
          image: localhost/paxoskv:latest
          imagePullPolicy: IfNotPresent
          command: [sh, -c]
          args:
            - exec paxoskv node --node $((${HOSTNAME##*-} + 1)) --advertise-client $HOSTNAME.paxoskv:7300
          env:
            - {name: PAXOSKV_CLUSTER, value: "1=paxoskv-0.paxoskv:7400,2=paxoskv-1.paxoskv:7400,3=paxoskv-2.paxoskv:7400"}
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
