# Runs upstream's kube-apiserver and etcd on loopback, or on API_ADDRESS. Source it after lab.sh.
# shellcheck shell=bash
port=${PORT:-16443}
api_address=${API_ADDRESS:-127.0.0.1}
. hack/lib/background.sh

# start_upstream [FLAG…]: starts both, and exports KUBECONFIG.
start_upstream() {
    need openssl openssl
    install_missing
    need_conda kube-apiserver kubernetes-server etcd
    etcd=http://127.0.0.1:$((port + 1)) peer=http://127.0.0.1:$((port + 2))
    start etcd "${programs:?}/bin/etcd" --data-dir "$folder/etcd" --listen-client-urls "$etcd" --advertise-client-urls "$etcd" \
        --listen-peer-urls "$peer" --initial-advertise-peer-urls "$peer" --initial-cluster "default=$peer"
    openssl genrsa -out "$folder/accounts.key" 2048 2>/dev/null
    token=$(openssl rand -hex 16)
    echo "$token,admin,admin,system:masters" >"$folder/tokens"
    start kube-apiserver "$programs/bin/kube-apiserver" --etcd-servers "$etcd" --secure-port "$port" --bind-address "$api_address" \
        --advertise-address "$api_address" --cert-dir "$folder/tls" --token-auth-file "$folder/tokens" --authorization-mode Node,RBAC \
        --service-account-issuer https://kubernetes.default.svc --service-account-key-file "$folder/accounts.key" \
        --service-account-signing-key-file "$folder/accounts.key" --service-cluster-ip-range 10.43.0.0/16 --endpoint-reconciler-type none "$@"
    cat >"$folder/kubeconfig" <<YAML
apiVersion: v1
kind: Config
clusters: [{name: upstream, cluster: {server: "https://$api_address:$port", certificate-authority: "$folder/tls/apiserver.crt"}}]
users: [{name: admin, user: {token: "$token"}}]
contexts: [{name: upstream, context: {cluster: upstream, user: admin}}]
current-context: upstream
YAML
    export KUBECONFIG=$folder/kubeconfig
    until_true "kube-apiserver is ready" kubectl get --raw /readyz
}
