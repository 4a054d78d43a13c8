# Keeps the newest backup of kubernetes-backup.yaml complete up to the last seconds. It uses the volume and the secret of
# that file, so apply that one first:
#
#   kubectl apply -f kubernetes-follow.yaml
#
# Stop it before a restore, with `kubectl scale deployment bank-follow --replicas 0`.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: bank-follow
spec:
  replicas: 1
  # Only one command can follow into a directory.
  strategy:
    type: Recreate
  selector:
    matchLabels:
      app: bank-backup
      task: follow
  template:
    metadata:
      labels:
        app: bank-backup
        task: follow
    spec:
      # The volume is attached to one node at a time, so all pods that use it run on the same one.
      affinity:
        podAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app: bank-backup
      securityContext:
        runAsNonRoot: true
        runAsUser: 999
        fsGroup: 999
        fsGroupChangePolicy: OnRootMismatch
      containers:
        - name: backup
          image: shardpaxosbank:latest
          imagePullPolicy: IfNotPresent
          command: ["bank", "backup", "--config", "/etc/bank/cluster.toml", "--to", "/backup/latest", "--follow", "--no-report"]
          env:
            - name: BANK_USER
              value: backup
            - name: BANK_CERTIFICATES
              value: /etc/bank-certificates
          volumeMounts:
            - name: backup
              mountPath: /backup
            - name: config
              mountPath: /etc/bank
            - name: certificates
              mountPath: /etc/bank-certificates
              readOnly: true
          # While it renews the images, it holds the states of all shards in memory.
          resources:
            requests:
              cpu: 500m
              memory: 1Gi
            limits:
              memory: 6Gi
      volumes:
        - name: backup
          persistentVolumeClaim:
            claimName: bank-backup
        - name: config
          configMap:
            name: bank
        - name: certificates
          secret:
            secretName: bank-backup
            defaultMode: 0440
