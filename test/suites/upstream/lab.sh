# Shared by the judges. Source it after hack/lib/common.sh.
# shellcheck shell=bash
case ${1:-} in
    --help | -h) usage; exit 0 ;;
esac
export PYTHONDONTWRITEBYTECODE=1
programs=$PWD/build/upstream

# need_conda PROGRAM PACKAGE…: installs packages from conda-forge into $programs, unless it has the program.
need_conda() {
    local verb=create
    [ ! -x "$programs/bin/$1" ] || return 0
    command -v micromamba >/dev/null || die "micromamba is not on PATH: https://mamba.readthedocs.io/en/latest/installation"
    [ ! -d "$programs/conda-meta" ] || verb=install
    shift
    say "downloading $* (once)"
    micromamba "$verb" --quiet --yes --prefix "$programs" --override-channels --channel conda-forge "$@" >/dev/null
}

# Installs what the judges written in Python need.
python=$PWD/build/python/bin/python
need_judges() {
    need zstd zstd
    need_python
    "$python" -c 'import yaml' 2>/dev/null || build/python/bin/pip install --quiet --disable-pip-version-check pyyaml
}

# Builds Coracle unless BUILT is set or CORACLE_BINARY names the program under test, which it does afterwards.
need_build() {
    [ -n "${CORACLE_BINARY:-}${BUILT:-}" ] || build_bins coracle
    CORACLE_BINARY=$(realpath --canonicalize-existing "${CORACLE_BINARY:-$built/coracle}")
    export CORACLE_BINARY
}

# Afterwards, FAKE_KUBELET names the program of test/support/fake-kubelet.
need_fake_kubelet() {
    export FAKE_KUBELET=$built/fake-kubelet
    [[ -n ${BUILT:-} && -x $FAKE_KUBELET ]] || build_bins fake-kubelet
}

# in_lab [--three-servers] [--third PROGRAM] COMMAND…: runs the command beside a new cluster of two nodes, in namespaces of their own.
in_lab() {
    [ "$(id -u)" = 0 ] || die "the nodes run real containers and need root"
    need docker-registry docker-registry
    need skopeo skopeo
    need_judges
    need_node_packages
    hack/tools
    build_programs
    hack/images
    PATH=$PWD/build/tools:$PATH CORACLE_WORK_DIR=${CORACLE_WORK_DIR:-lab} "$built/e2e" lab "$@"
}

# Installs what test/suites/upstream/stock-cluster runs, and puts kubectl on the PATH.
need_stock_cluster() {
    [ -d /usr/lib/cni ] || missing_packages+=(containernetworking-plugins)
    need openssl openssl
    need_judges
    install_missing
    need_conda kubelet kubernetes-node
    need_conda kube-apiserver kubernetes-server etcd
    hack/tools
    PATH=$PWD/build/tools:$PATH
}
