#!/bin/sh
# Scales the cluster to the number of replicas in kubernetes.yaml, with one rebalance. Edit that number first.
# It is safe to interrupt and to repeat. It keeps the volumes of removed pods.
set -eu

file=${1:-kubernetes.yaml}
wanted=$(sed -n 's/^  replicas: \([1-9][0-9]*\) *$/\1/p' "$file")
case $wanted in
  '' | *[!0-9]*) echo "$file must have exactly one line '  replicas: N'" >&2 && exit 2 ;;
esac
current=$(kubectl get statefulset coterie --output 'jsonpath={.spec.replicas}')

coterie() {
  number=$1
  shift
  kubectl exec "coterie-$number" -- coterie "$@"
}

if [ "$wanted" -gt "$current" ]; then
  coterie 0 announce --nodes "$wanted"
elif [ "$wanted" -lt "$current" ]; then
  surplus=$(seq $((current - 1)) -1 "$wanted")
  coterie 0 announce --leaving $((current - wanted))
  for pod in $surplus; do coterie "$pod" drain --no-wait; done
  for pod in $surplus; do coterie "$pod" drain; done
  # Drained nodes still vote, so stopping many at once could cost the cluster its quorum.
  for pod in $surplus; do
    kubectl scale statefulset coterie --replicas "$pod"
    kubectl wait --for delete "pod/coterie-$pod" --timeout 5m
    coterie 0 status --wait healthy
  done
fi
kubectl apply --filename "$file"
coterie 0 status --wait balanced --deadline 24h
