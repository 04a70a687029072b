#!/bin/sh
# Restarts the pods of kubernetes.yaml that do not run its latest version, one at a time. Run it after kubectl apply.
# It stops a pod only while all other pods are ready and have complete replicas. It is safe to interrupt and to repeat.
set -eu

statefulset() { kubectl get statefulset coterie --output "jsonpath={$1}"; }

# Repeats a command until it succeeds, for at least ten minutes.
retry() {
  for _ in $(seq 300); do
    if "$@"; then return; fi
    sleep 2
  done
  echo "gave up waiting for: $*" >&2
  exit 1
}

# Reads the output of coterie status, and prints true if a pod can stop. A node that is short of CPU keeps the cluster
# degraded, and the rollout may be its cure. So the cluster need not be healthy if its problems are of one of two sorts:
#   own: the pod itself is slow or lags behind, and nothing else is wrong
#   cpu: nodes are short of CPU, but any one of them can fail
CAN_STOP='
  const [tolerated, ip] = process.argv.slice(1)
  const { ok, health, nodes } = JSON.parse(require("node:fs").readFileSync(0, "utf8") || "{}")
  if (!ok || nodes.some(({ state, epoch }) => state !== "ready" || epoch !== nodes[0].epoch)) process.exit()
  const isPod = address => address.replace(/^\[|\]?:\d+$/g, "") === ip
  const isTolerated = ({ kind, nodes: affected }) =>
    tolerated === "own"
      ? ["slow", "stalled", "incomplete"].includes(kind) && affected.every(isPod) && health.partitions.replicas >= 3
      : kind === "slow" && !nodes.some(({ hungDisk }) => hungDisk) && health.faultTolerance?.nodes >= 1
  const problems = health.findings.filter(({ severity }) => severity === "problem")
  console.log(String(health.state === "healthy" || (health.state === "degraded" && problems.every(isTolerated))))
'

can_stop() {
  ip=$(kubectl get pod "$1" --output 'jsonpath={.status.podIP}') || return
  verdict=$(kubectl exec "$1" -- coterie status --all --json | kubectl exec --stdin "$1" -- node --eval "$CAN_STOP" "$2" "$ip")
  [ "$verdict" = true ]
}

# Unlike kubectl delete, an eviction respects the disruption budget, even while a machine is being drained.
evict() {
  printf '{ "apiVersion": "policy/v1", "kind": "Eviction", "metadata": { "name": "%s" } }' "$1" |
    kubectl create --raw "/api/v1/namespaces/$namespace/pods/$1/eviction" --filename - > /dev/null
}

# Evicts one of the given pods, and sets pod to its name. A slow pod goes first, so that no majority depends on it.
evict_one_of() {
  for tolerated in own cpu; do
    for pod in "$@"; do
      if can_stop "$pod" "$tolerated" && evict "$pod"; then return; fi
    done
  done
  return 1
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

# The status explains why the script has given up, or what is left to do.
trap 'kubectl exec coterie-0 -- coterie status || true' EXIT
while [ -n "$outdated" ]; do
  retry evict_one_of $outdated
  echo "restarting $pod"
  retry is_updated_and_ready "$pod"
  outdated=$(for other in $outdated; do [ "$other" = "$pod" ] || echo "$other"; done)
done
retry can_stop coterie-0 cpu
