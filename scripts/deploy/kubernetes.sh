# What an operator types. kubernetes.py has saved the blocks of each header as scripts, in a folder of their own.
set -euo pipefail
source "$(dirname "$0")/guest/checks.sh"
client() { paxoskv --timeout 60 "$@"; }

kubectl() {  # `kubectl exec POD -c CONTAINER ... -- COMMAND` needs a real kubelet
    [[ $1 == exec ]] || { command kubectl "$@"; return; }
    local uid=  # here, a deleted pod may still run after `kubectl delete` has returned
    [[ $2 == deploy/* ]] || uid=$(command kubectl get pod "$2" -o 'jsonpath={.metadata.uid}') || return
    local enter=("$HOME/enter-${2#deploy/}-"*"$uid-$4")
    while [[ $1 != -- ]]; do shift; done
    "${enter[0]}" "${@:2}"
}

refuses_a_pod() {  # words of the refusal, and the spec of a pod
    local printed
    printed=$(kubectl run probe --image=localhost/none --dry-run=server --overrides="{\"spec\": $2}" 2>&1) && return 1
    [[ $printed == *"$1"* ]] || { echo "$printed"; return 1; }
}

strict_namespace() {
    kubectl label namespace default pod-security.kubernetes.io/enforce=restricted
    kubectl create quota memory --hard=requests.memory=5Gi,limits.memory=5Gi
    local context='"runAsNonRoot": true, "allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}'
    local start='{"containers": [{"name": "probe", "image": "localhost/none", "securityContext": {'$context
    refuses_a_pod seccompProfile "$start}}]}"
    eventually refuses_a_pod "must specify limits.memory" "$start"', "seccompProfile": {"type": "RuntimeDefault"}}}]}'
    echo "ok  the namespace refuses a pod without a seccomp profile, and one without a memory limit"
}

back_up_and_restore() {  # the name of the StatefulSet
    client put greeting hello
    source claim.sh
    source backup.sh
    [[ $(client jobs) == *paxoskv-backup*waiting* ]]
    client put greeting later
    kubectl scale "statefulset/$1" --replicas=0
    kubectl delete pvc "data-$1-0" "data-$1-1"
    kubectl scale "statefulset/$1" --replicas=3
    source fetch.sh
    prints 600 stat -c %a monday.db
    source restore.sh
    local restored_us
    restored_us=$(date +%s)000000
    source start.sh
    prints hello client get greeting
    (($(client incr restores -o json | grep -oP '"revision": ?\K\d+') > restored_us))
    echo "ok  $1: a backup of the CronJob is restored on two new volumes and an old one"
}

ordinary_nodes() (
    cd kubernetes
    source certs.sh
    source found.sh
    export "$(<far.env)" PAXOSKV_CA=certs/ca.pem PAXOSKV_CERT=certs/client-admin.pem PAXOSKV_KEY=certs/client-admin.key
    kubectl get service "${PAXOSKV_ENDPOINTS%%.*}"
    local hosts=$(<../hosts)
    for address in 10.77.0.{1,2,3}; do
        printf '%s\n' "$hosts" "$address ${PAXOSKV_ENDPOINTS%:*}" >../hosts
        client put greeting "$address"
        prints "$address" client get greeting
    done
    echo "ok  a client in another namespace writes and reads, whichever pod the Service leads to"
    scrape
    back_up_and_restore paxoskv
    kubectl delete -f kubernetes.yaml
    prints "" kubectl get pvc paxoskv-backups -o 'jsonpath={.metadata.deletionTimestamp}'
    echo "ok  the claim of the backups outlasts the deployment"
)

embedded_nodes() (
    cd embedded-kubernetes
    source found.sh
    client() { kubectl exec app-0 -c app -- paxoskv --timeout 60 "$@"; }
    source ca.sh
    scrape
    back_up_and_restore app
)

strict_namespace
ordinary_nodes
embedded_nodes
