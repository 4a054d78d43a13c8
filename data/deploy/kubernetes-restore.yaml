# Restores the backup of kubernetes-backup.yaml into the volumes of kubernetes.yaml. The pod below makes the new
# directories, for which its node needs room. The old ones stay on their volumes as `server.TIME`. kubernetes.yaml needs
# one replica for each server of the backup. Leave out the lines about bank-follow unless you use kubernetes-follow.yaml.
# To return to an earlier moment, add --until to `bank restore`. If numbered accounts have changed between the last image and
# that moment, or the end of a followed backup, the command refuses; see --numbered-from-image.
#
#   kubectl scale deployment bank-follow --replicas 0
#   kubectl patch cronjob bank-backup -p '{"spec":{"suspend":true}}'
#   kubectl patch statefulset bank -p '{"spec":{"template":{"spec":{"containers":[{"name":"bank","args":["sleep 3600"]}]}}}}'
#   kubectl delete pod -l app=bank
#   kubectl apply -f kubernetes-restore.yaml && kubectl wait --for=condition=Ready pod/bank-restore
#   kubectl exec bank-restore -- bank restore /backup/latest --to /scratch/new --new-authority
#   now=$(date +%s)
#   for i in $(kubectl exec bank-restore -- ls /scratch/new | sed -n 's/^S//p'); do
#     pod=$(kubectl exec bank-restore -- grep "^S$i =" /scratch/new/cluster.toml | grep -Eo 'bank-[0-9]+' | head -n 1)
#     kubectl exec bank-restore -- tar c -C /scratch/new/S$i . | kubectl exec -i $pod -- sh -ec \
#       "cd /var/lib/bank; test ! -e server || mv -T server server.$now; mkdir server; tar x -C server; sync" || echo "S$i FAILED"
#   done
#
# Go on only if no server has failed. If the servers have cold directories, empty them, or name new ones in --cold-dir. Then:
#
#   kubectl exec bank-restore -- cat /scratch/new/cluster.toml > cluster.toml
#   kubectl create configmap bank --from-file=cluster.toml --dry-run=client -o yaml | kubectl apply -f -
#   kubectl apply -f kubernetes.yaml && kubectl delete pod -l app=bank
#
# The new authority stays unused, because the servers keep their certificates. The new bank does not overwrite a backup of
# the old one, so move that aside:
#
#   kubectl exec bank-restore -- mv -T /backup/latest /backup/restored.$now && kubectl delete pod bank-restore
#   kubectl patch cronjob bank-backup -p '{"spec":{"suspend":false}}'
#   kubectl scale deployment bank-follow --replicas 1
#
# Then follow docs/operating/backups.md#after-a-restore.
apiVersion: v1
kind: Pod
metadata:
  name: bank-restore
spec:
  restartPolicy: Never
  securityContext:
    runAsNonRoot: true
    runAsUser: 999
    fsGroup: 999
    fsGroupChangePolicy: OnRootMismatch
  terminationGracePeriodSeconds: 1
  containers:
    - name: restore
      image: shardpaxosbank:latest
      imagePullPolicy: IfNotPresent
      command: ["sleep", "infinity"]
      volumeMounts:
        - name: scratch
          mountPath: /scratch
        - name: backup
          mountPath: /backup
  volumes:
    - name: scratch
      emptyDir: {}
    - name: backup
      persistentVolumeClaim:
        claimName: bank-backup
