# Provider: Kubernetes in Docker containers, with kind.

# Tests that need the provider `bare`, each with the reason. They fail here, so `run` skips them.
unsupported=(
    "a_machine_joins_through_host_ports: it adds a machine to the network of the nodes"
    "load_balancers_are_turned_on_and_off_without_losing_a_write: it adds a machine to the network of the nodes"
    "a_load_balancer_carries_hundreds_of_connections_from_one_address: it adds a machine to the network of the nodes"
    "coredns_with_the_documented_configuration_resolves_services: it runs CoreDNS on a node"
)

up() {
    local nodes=$1 node
    mkdir -p "$state"
    {
        printf 'kind: Cluster\napiVersion: kind.x-k8s.io/v1alpha4\nnodes:\n- role: control-plane\n'
        for ((node = 2; node <= nodes; node++)); do
            printf -- '- role: worker\n'
        done
        # How soon a changed Secret reaches a running pod. The default is a minute, and some tests wait for several changes.
        printf 'kubeadmConfigPatches:\n- |\n  kind: KubeletConfiguration\n  syncFrequency: 3s\n'
        printf '  failCgroupV1: false\n'
    } >"$state/kind.yaml"
    "$bin/kind" create cluster --name "$name" --config "$state/kind.yaml" --kubeconfig "$state/kubeconfig" --wait 5m \
        --image "${NODE_IMAGE:-kindest/node:v$kubernetes}" >&2
    docker cp --follow-link "$name-control-plane:/usr/bin/kubectl" "$bin/kubectl" >&2
    ((nodes == 1)) || use_all_nodes >&2
    echo "$state/kubeconfig"
}

# With several nodes, kind waits for the first one only, and reserves it for the control plane. A drain of the others then
# leaves a server without a node, because its volume is on the node where it started.
use_all_nodes() {
    export KUBECONFIG=$state/kubeconfig
    kubectl taint node "$name-control-plane" node-role.kubernetes.io/control-plane-
    kubectl wait node --all --for=condition=Ready --timeout=5m
}

build_image() {
    local tag=$1 archive=$2 dockerfile=$3 context=$4
    shift 4
    docker build --quiet -t "$tag" -f "$dockerfile" "$@" "$context" >/dev/null
    docker save -o "$archive" "$tag"
}

load() {
    local archive
    for archive in "$@"; do
        "$bin/kind" load image-archive --name "$name" "$archive"
    done
}

# Runs a command with access to the API server.
at_api() {
    "$@"
}

# node_ctr NODE ARGUMENT...: runs containerd's client `ctr` on a node, given by its Kubernetes name.
node_ctr() {
    local node=$1
    shift
    docker exec "$node" ctr "$@"
}

connect() {
    docker unpause "$1"
}

disconnect() {
    docker pause "$1"
}

run() {
    [[ -s $state/kubeconfig ]] || die "there is no cluster: create one with testbed up"
    export KUBECONFIG=$state/kubeconfig
    local test
    if [[ " $* " == *" --test"[\ =]"kube "* ]]; then
        [[ " $* " == *" -- "* ]] || set -- "$@" --
        for test in "${unsupported[@]}"; do
            echo "testbed: SKIPPED on kind, needs PROVIDER=bare: $test" >&2
            set -- "$@" "--skip=${test%%:*}"
        done
    fi
    exec "$@"
}

logs() {
    "$bin/kind" export logs --name "$name" "$state/log" >/dev/null
    echo "$state/log"
}

down() {
    [[ ! -x $bin/kind ]] || "$bin/kind" delete cluster --quiet --name "$name"
    rm -rf "$state"
}
