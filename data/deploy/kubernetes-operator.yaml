# A pod for the commands of an operator, which have to reach the servers of kubernetes.yaml. It gets a copy of your
# directory `certificates`, so fetch what the commands have changed, and delete the pod afterwards:
#
#   kubectl apply -f kubernetes-operator.yaml && kubectl wait --for=condition=Ready pod/bank-operator
#   tar c certificates | kubectl exec -i bank-operator -- tar x
#   kubectl exec -it bank-operator -- bank user remove shop --config /etc/bank/cluster.toml
#   kubectl exec bank-operator -- tar c certificates | tar x
#   kubectl delete pod bank-operator
apiVersion: v1
kind: Pod
metadata:
  name: bank-operator
spec:
  restartPolicy: Never
  securityContext:
    runAsNonRoot: true
    runAsUser: 999
    fsGroup: 999
    fsGroupChangePolicy: OnRootMismatch
  terminationGracePeriodSeconds: 1
  containers:
    - name: operator
      image: shardpaxosbank:latest
      imagePullPolicy: IfNotPresent
      command: ["sleep", "3600"]
      workingDir: /scratch
      env:
        - name: BANK_CERTIFICATES
          value: /scratch/certificates
      volumeMounts:
        - name: scratch
          mountPath: /scratch
        - name: config
          mountPath: /etc/bank
  volumes:
    - name: scratch
      emptyDir:
        medium: Memory
    - name: config
      configMap:
        name: bank
