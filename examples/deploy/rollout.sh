#!/bin/sh
# Restarts the pods of kubernetes.yaml that do not run its latest version, one at a time. Run it after kubectl apply.
# It stops a pod only while the cluster is healthy and all other pods are ready. It is safe to interrupt and to repeat.
set -eu

statefulset() { kubectl get statefulset coterie --output "jsonpath={$1}"; }

# Repeats a command until it succeeds, for about ten minutes.
retry() {
  for _ in $(seq 300); do
    if "$@"; then return; fi
    sleep 2
  done
  echo "gave up waiting for: $*" >&2
  exit 1
}

wait_until_healthy() { kubectl exec "$1" -- coterie status --wait healthy --deadline 10m; }

# Unlike kubectl delete, an eviction respects the disruption budget, even while a machine is being drained.
evict() {
  printf '{ "apiVersion": "policy/v1", "kind": "Eviction", "metadata": { "name": "%s" } }' "$1" |
    kubectl create --raw "/api/v1/namespaces/$namespace/pods/$1/eviction" --filename - > /dev/null
}

is_updated_and_ready() {
  state='{.metadata.labels.controller-revision-hash} {.status.conditions[?(@.type=="Ready")].status}'
  [ "$(kubectl get pod "$1" --ignore-not-found --output "jsonpath=$state")" = "$revision True" ]
}

is_change_observed() { [ "$(statefulset .status.observedGeneration)" = "$generation" ]; }

namespace=$(statefulset .metadata.namespace)
generation=$(statefulset .metadata.generation)
retry is_change_observed
revision=$(statefulset .status.updateRevision)
outdated=$(kubectl get pods --selector "app=coterie,controller-revision-hash!=$revision" --output 'jsonpath={.items[*].metadata.name}')

for pod in $outdated; do
  wait_until_healthy "$pod"
  echo "restarting $pod"
  retry evict "$pod"
  retry is_updated_and_ready "$pod"
done
wait_until_healthy coterie-0
