# Three replicas of an application that embeds its nodes, on three Kubernetes machines. The image is yours. Here it holds
# the FastAPI example of `paxoskv docs frameworks`, and paxoskv with the extra `certs`.
#
# Found the cluster, once only:
#   kubectl create secret generic app --from-literal=secret=$(openssl rand -hex 32)
#   kubectl create configmap app-cluster --from-literal=state=new
#   kubectl apply -f embedded-kubernetes.yaml && kubectl rollout status statefulset/app
#   kubectl patch configmap app-cluster -p '{"data": {"state": "existing"}}'
# After the last line, a pod with an empty volume never founds a second cluster.
#
# To grow, extend MEMBERS and raise `replicas`.
# To shrink, apply twice: shorten MEMBERS, wait for the rollout, and only then lower `replicas`.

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
      # A replica waits up to 25 s while the quorum needs it. Add the time that your application takes to stop.
      terminationGracePeriodSeconds: 30
      securityContext: {runAsNonRoot: true, runAsUser: 10001, runAsGroup: 10001, fsGroup: 10001}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app: app}
      containers:
        - name: app
          # The prefix "localhost" prevents pulling from a public registry.
          image: localhost/app:latest
          imagePullPolicy: IfNotPresent
          command: [uvicorn, "app:app", --host, 0.0.0.0, --port, "8000"]
          env:
            - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            # A pod finds its full name in /etc/hosts, even while a name server still has its former address.
            - {name: DOMAIN, value: "app-peers.$(NAMESPACE).svc.cluster.local"}
            - {name: ME, value: "$(POD).$(DOMAIN):7401"}
            - {name: MEMBERS, value: "app-0.$(DOMAIN):7401,app-1.$(DOMAIN):7401,app-2.$(DOMAIN):7401"}
            - {name: DATA, value: /data/node}
            - {name: CLUSTER_STATE, valueFrom: {configMapKeyRef: {name: app-cluster, key: state}}}
            - {name: PAXOSKV_SECRET, valueFrom: {secretKeyRef: {name: app, key: secret}}}
          ports:
            - {name: http, containerPort: 8000}
            - {name: peer, containerPort: 7401}
            - {name: client, containerPort: 7301}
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
