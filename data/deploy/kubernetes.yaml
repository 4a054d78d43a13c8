# Nine servers as the pods of a StatefulSet, each with its own volume. A pod runs the server that has its host name in
# cluster.toml, so at first bank-0 is S1, and bank-8 is S9.
# Each pod needs a node of its own, so that no node takes a majority with it. All use the same ports.
# Create the configuration first:
#
#   bank init . --config-only $(for i in 0 1 2 3 4 5 6 7 8; do echo --host bank-$i.bank; done)
#   bank cert renew --host=bank-clients{,.default,.default.svc,.default.svc.cluster.local} --host=localhost
#   bank user add shop --role transfer --password --offline
#   kubectl create configmap bank --from-file=cluster.toml
#   kubectl create secret generic bank-certificates $(ls certificates/{ca.crt,S[0-9]*,users.toml} | sed s/^/--from-file=/)
#   kubectl apply -f kubernetes.yaml
#
# The bank is secured. The second command adds the names that clients verify: those of the Service bank-clients, here in
# the namespace "default", and localhost for `kubectl port-forward`.
#
# The pods become ready once you have founded the bank, in the pod of kubernetes-operator.yaml. Do that this once, and never
# from a Job or a script:
#
#   kubectl exec bank-operator -- bank found /etc/bank --wait 600
#
# --format has no effect on a volume that already holds a server. If a server later loses its volume, it gets a new one,
# catches up, and is readmitted by the others. If all volumes are missing, the servers wait.
#
# At 1,000 transfers a second, a volume of 20 GiB lasts a day and a half. To keep old history on cheaper volumes, enable the
# two blocks "cold" below, and add `--cold-dir /var/lib/bank-cold --cold-after-hours 6` to the command. For a bank that
# runs, `kubectl delete statefulset bank --cascade=orphan` first: it keeps the pods, and lets the volume claims change.
#
# A changed pod template takes effect when the pods are restarted. This stops each one only while all nine are ready:
#
#   for i in 0 1 2 3 4 5 6 7 8; do
#     kubectl wait --for=condition=Ready --timeout=1h pod/bank-{0..8} && kubectl delete pod bank-$i &&
#       kubectl wait --for=create --timeout=5m pod/bank-$i || break
#   done
#
# To add a cluster (docs/operating/growing.md):
#
#   bank add C4 --config-only --host bank-9.bank --host bank-10.bank --host bank-11.bank
#
# Repeat the two commands `kubectl create`, each followed by `--dry-run=client -o yaml | kubectl replace -f -`, and restart
# the nine pods as above. Then set `replicas` to 12, apply this file, and run `bank split /etc/bank C1 C4` in the
# operator's pod.
#
# To change a cluster's servers (docs/operating/resizing.md), name the next pods as hosts, in the operator's pod:
#
#   kubectl cp cluster.toml bank-operator:cluster.toml
#   kubectl exec -it bank-operator -- bank resize C2 --servers 5 --host bank-9.bank --host bank-10.bank
#
# `bank replace S4 --host bank-9.bank` works likewise. While the command waits, fetch its files from a second shell:
#
#   kubectl exec bank-operator -- tar c cluster.toml certificates | tar x
#
# Replace the ConfigMap and the Secret as above, raise `replicas`, and apply this file. No pod has to restart. When the
# command has succeeded, fetch cluster.toml and replace the ConfigMap once more.
#
# The pod of a retired server waits for a new one. It is not ready, so it uses up the budget for disruptions. If it is the
# last pod, lower `replicas`. Otherwise, delete it and its volume claim, and move the last pod's server into the gap first,
# as in `bank replace S10 --host bank-3.bank`. Always delete the claims of retired servers.
#
# The names of the servers resolve only inside Kubernetes, so commands such as `bank user remove` run in the pod of
# kubernetes-operator.yaml. kubernetes-restore.yaml fills the volumes from a backup.
apiVersion: v1
kind: Service
metadata:
  name: bank
  labels:
    app: bank
spec:
  # Every pod has a name even before it is ready, because the servers must find each other first.
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app: bank
  ports:
    - name: peer
      port: 7001
    - name: client
      port: 7101
    - name: admin
      port: 7201
---
apiVersion: v1
kind: Service
metadata:
  name: bank-clients
  labels:
    app: bank
spec:
  # For clients that can use any server: `redis-cli -h bank-clients -p 7101 --tls`. It selects only ready servers.
  selector:
    app: bank
  ports:
    - name: client
      port: 7101
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: bank
spec:
  # Maintenance stops one server at a time, so no cluster loses its majority.
  maxUnavailable: 1
  selector:
    matchLabels:
      app: bank
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: bank
spec:
  serviceName: bank
  replicas: 9
  podManagementPolicy: Parallel
  # A rolling update of such a set would stop a server although another one of its cluster is down.
  updateStrategy:
    type: OnDelete
  selector:
    matchLabels:
      app: bank
  template:
    metadata:
      labels:
        app: bank
    spec:
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 999
        fsGroup: 999
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app: bank
      containers:
        - name: bank
          image: shardpaxosbank:latest
          imagePullPolicy: IfNotPresent
          command: ["/bin/sh", "-c"]
          args:
            - |
              until server=$(grep -E "^S[0-9]+ = .*\"${HOSTNAME}[.:]" /etc/bank/cluster.toml); do
                echo "cluster.toml lists no server on $HOSTNAME" >&2
                sleep 10
              done
              exec bank node --config /etc/bank/cluster.toml --data-dir /var/lib/bank/server \
                --server "${server%% *}" --listen 0.0.0.0 --format
          ports:
            - name: peer
              containerPort: 7001
            - name: client
              containerPort: 7101
            - name: admin
              containerPort: 7201
          # A server answers only after it has read its log, which may take up to an hour here.
          startupProbe:
            httpGet:
              path: /livez
              port: admin
            periodSeconds: 2
            failureThreshold: 1800
          # A server is ready if it is in contact with its cluster's leader and has its whole journal. It is alive if its
          # event loop runs.
          readinessProbe:
            httpGet:
              path: /readyz
              port: admin
            periodSeconds: 2
          livenessProbe:
            httpGet:
              path: /livez
              port: admin
            periodSeconds: 10
            failureThreshold: 6
          env:
            - name: BANK_CERTIFICATES
              value: /etc/bank-certificates
          volumeMounts:
            - name: certificates
              mountPath: /etc/bank-certificates
              readOnly: true
            - name: data
              mountPath: /var/lib/bank
            # - name: cold
            #   mountPath: /var/lib/bank-cold
            - name: config
              mountPath: /etc/bank
          resources:
            requests:
              cpu: "1"
              memory: 512Mi
            limits:
              memory: 2Gi
      volumes:
        - name: config
          configMap:
            name: bank
        - name: certificates
          secret:
            secretName: bank-certificates
            # Only the servers' group may read them.
            defaultMode: 0440
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: ["ReadWriteOnce"]
        resources:
          requests:
            storage: 20Gi
    # - metadata:
    #     name: cold
    #   spec:
    #     accessModes: ["ReadWriteOnce"]
    #     storageClassName: YOUR-CHEAPER-CLASS
    #     resources:
    #       requests:
    #         storage: 500Gi
