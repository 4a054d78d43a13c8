# An hourly backup of the bank of kubernetes.yaml, on a volume of its own. Once the bank runs, add its user with
# `bank user add backup --role operator` in the pod of kubernetes-operator.yaml. Then:
#
#   kubectl create secret generic bank-backup $(ls certificates/{ca.crt,backup.*} | sed s/^/--from-file=/)
#   kubectl apply -f kubernetes-backup.yaml
#
# Choose a storage class that outlives the servers' volumes. It needs hard links, by which the volume keeps the
# backups of the last 24 hours and 7 days. For a longer interval, also change the alert BankBackupOld in alerts.yaml.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: bank-backup
spec:
  accessModes: ["ReadWriteOnce"]
  resources:
    requests:
      storage: 60Gi
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: bank-backup
spec:
  schedule: "0 * * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      # A job that hangs would keep all later ones from starting. The next one keeps the journal files that it has fetched.
      activeDeadlineSeconds: 3300
      template:
        metadata:
          # With the servers' label, their Services would select this pod.
          labels:
            app: bank-backup
        spec:
          restartPolicy: Never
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
              command: ["bank-backup.sh", "/etc/bank/cluster.toml", "/backup"]
              env:
                - name: KEEP_HOURLY
                  value: "24"
                - name: KEEP_DAILY
                  value: "7"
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
              # The job holds the states of all shards in memory.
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
