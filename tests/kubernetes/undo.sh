# Part of run: `etcdctl undo` beside a running kube-controller-manager.
# shellcheck shell=bash disable=SC2154 # run sets the variables

deployments=300

start_controller_manager() {
  kube-controller-manager --kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port=0 --kube-api-qps=500 \
    --kube-api-burst=500 --root-ca-file /etc/kubernetes/pki/ca.crt \
    --service-account-private-key-file /etc/kubernetes/pki/sa.key 2>kube-controller-manager.log &
  controller_manager_pid=$!
  eventually "the controllers run" kubectl get serviceaccount default
}

deployment() { # NAME REPLICAS
  cat <<YAML
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: $1}
spec:
  replicas: $2
  selector: {matchLabels: {app: $1}}
  template:
    metadata: {labels: {app: $1}}
    spec: {containers: [{name: app, image: app}]}
YAML
}

has_objects() { # NAMESPACE KIND COUNT
  [ "$(kubectl --namespace "$1" get "$2" --output name | wc -l)" = "$3" ]
}

# Only the Deployments are restored, so each ReplicaSet shows that the controller has seen its Deployment.
undo_many_deployments() {
  local revision number
  kubectl create namespace many >>undo.log
  for number in $(seq $deployments); do deployment "app-$number" 0; done | kubectl --namespace many create -f - >>undo.log
  eventually "each Deployment has its ReplicaSet" has_objects many replicasets $deployments
  revision=$(etcdctl get any --write-out=fields | sed -n 's/^"Revision" : //p')
  kubectl delete --raw /apis/apps/v1/namespaces/many/deployments >/dev/null
  eventually "the ReplicaSets are collected" has_objects many replicasets 0
  etcdctl undo /registry/deployments/many/ --to-revision "$revision" --yes >>undo.log || fail "the undo of Deployments"
  eventually "the controller acts on all $deployments restored Deployments" has_objects many replicasets $deployments
}

fill_namespace() { # NAME
  kubectl create namespace "$1"
  deployment web 3 | kubectl --namespace "$1" create -f -
  kubectl --namespace "$1" create service clusterip web --tcp 80
  kubectl --namespace "$1" create secret generic login --from-literal password=secret
  kubectl --namespace "$1" create role reader --verb get --resource pods
  kubectl --namespace "$1" create -f - <<<'{"apiVersion": "example.com/v1", "kind": "Cart", "metadata": {"name": "first"}}'
}

define_carts() {
  kubectl create -f - <<'YAML'
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: carts.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {plural: carts, kind: Cart}
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]
YAML
  kubectl wait --for condition=established customresourcedefinition/carts.example.com
}

objects_of() { # NAMESPACE
  kubectl --namespace "$1" get deployments,replicasets,pods,services,secrets,configmaps,serviceaccounts,roles,carts \
    --output 'jsonpath={range .items[*]}{.kind} {.metadata.name} {.metadata.uid} {.metadata.deletionTimestamp}{"\n"}{end}'
  kubectl get namespace "$1" --output 'jsonpath={.metadata.uid} {.status.phase}'
}

is_as_before() { objects_of "$1" | diff "$1.before" -; } # NAMESPACE

# The runbook's command of this number.
recipe() { # NUMBER
  page=${self%/*}/../../docs/runbooks/deleted-data.md block "sh kubernetes" "$1"
}

delete_shop() {
  kubectl delete namespace shop >>undo.log
  kubectl --namespace shop2 create configmap "since-$1" >>undo.log
  objects_of shop2 >shop2.before
}

# Once the controller has scaled the Deployment, it has handled everything that was restored.
is_whole_again() { # HOW
  eventually "the namespace is back $1" is_as_before shop
  kubectl --namespace shop scale deployment web --replicas 4 >>undo.log
  eventually "its Deployment gets another pod" has_objects shop pods 4
  ! objects_of shop | diff shop.before - | grep '^<' || fail "the controllers have replaced restored objects"
  is_as_before shop2 || fail "the undo has changed another namespace"
  kubectl --namespace shop scale deployment web --replicas 3 >>undo.log
  eventually "and loses it again" has_objects shop pods 3
  objects_of shop >shop.before
}

is_archived() { # REVISION
  local newest
  newest=$(etcdctl archive list --archive /var/lib/etcd-archive --write-out=json | sed 's/.*"to":{"revision":\([0-9]*\).*/\1/')
  [ "$newest" -ge "$1" ]
}

undo_namespace() {
  local name time revision agent_pid
  etcdctl archive run --archive /var/lib/etcd-archive 2>archive.log &
  agent_pid=$!
  define_carts >>undo.log
  for name in shop shop2; do
    fill_namespace $name >>undo.log
    eventually "$name has its pods" has_objects $name pods 3
    eventually "$name has its CA" has_objects $name configmaps 1
  done
  objects_of shop >shop.before
  delete_shop first
  if etcdctl undo /registry/namespaces/shop --yes >>undo.log 2>&1; then fail "the namespace alone has been restored"; fi
  recipe 1 | bash -e >>undo.log 2>&1 || fail "the runbook's command"
  is_whole_again "from the history"

  revision=$(etcdctl put marker 1 --write-out=fields | sed -n 's/^"Revision" : //p')
  eventually "the archive has the namespace" is_archived "$revision"
  time=$(date -u +%FT%T.%NZ)
  delete_shop second
  revision=$(etcdctl put marker 2 --write-out=fields | sed -n 's/^"Revision" : //p')
  eventually "the archive has the deletion" is_archived "$revision"
  etcdctl compaction "$revision" >>undo.log
  recipe 2 | sed "s/10m ago/$time/" | bash -e >>undo.log 2>&1 || fail "the runbook's command with an archive"
  is_whole_again "from the archive"
  kill "$agent_pid"
}

undo_deletions() {
  start_controller_manager
  undo_many_deployments
  undo_namespace
  kill "$controller_manager_pid"
}
