# The long suites. hack/prove runs them all, and hack/test the groups long and upstream.
# Source it after hack/lib/common.sh.
# shellcheck shell=bash disable=SC2016 # the variables in commands are expanded when they run

# The files that suites need, by the variable that names them. hack/prove sets those that begin with DIST.
declare -A inputs=(
    [OLD_RELEASE]="the archive of the last release"
    [OLD_FULL_RELEASE]="the full archive of the last release"
    [OLD_BINARY]="the program of the last release, or OLD_RELEASE for its archive"
    [E2E]="e2e.test of a Kubernetes release"
    [GINKGO]="ginkgo of the same release"
    [E2E_IMAGES]="the directory with the images of Kubernetes' tests"
    [CORACLE_OTHER_CONTAINERD]="a directory with the programs of containerd 2.1 or later"
    [CORPUS]="a directory with objects.jsonl.zst"
    [ADD_ONS]="the directory for test/suites/upstream/programs"
    [TRAEFIK_CHART]="the directory of Traefik's chart"
    [KUBE_PROMETHEUS]="the directory manifests of kube-prometheus"
    [DIST_ARCHIVE]="the archive of hack/dist"
    [DIST_FULL]="the full archive of hack/dist"
    [DIST_PACKAGE]="the Debian package of hack/dist"
    [DIST_IMAGE]="the container image of hack/dist"
    [DIST_ARM64]="the package of hack/dist --architecture arm64"
)

# A release needs these suites, which must end within four hours. The others run on main.
# shellcheck disable=SC2034 # for hack/prove
gate=(install-files upgrade-fleet last-release ci-scenarios long-hosts machine-debian chaos-histories chaos-simulation
    upstream-e2e-conformance bench-api)

suites=()
declare -A number_of subject_of minutes_of needs_of command_of

# suite NAME SUBJECT MINUTES NEEDS COMMAND
#   NAME     its first word is its group
#   SUBJECT  what it tests under hack/prove: the release's files, the binary from its archive, or a build of the source
#   MINUTES  the expected time on two cores, without the build of the test programs
#   NEEDS    variables of the inputs, "programs" for the workspace's test programs, "micromamba" and "cgroup-v1"
# shellcheck disable=SC2034 # hack/prove reads the subject and the minutes
suite() {
    suites+=("$1")
    number_of[$1]=${#suites[@]} subject_of[$1]=$2 minutes_of[$1]=$3 needs_of[$1]=$4 command_of[$1]=$5
}

# This comes first, because it must pass on a machine on which no other suite has installed anything.
suite readme-up source 25 '' 'test/released/from-source up'

suite install-files files 2 'OLD_RELEASE DIST_ARCHIVE DIST_PACKAGE' \
    'test/released/pod "$DIST_ARCHIVE" && test/released/pod "$DIST_PACKAGE" && test/released/pod --from "$OLD_RELEASE" "$DIST_ARCHIVE"'
suite install-cargo source 35 '' 'test/released/from-source install'
suite upgrade-fleet binary 10 'OLD_RELEASE micromamba cgroup-v1 programs' \
    'CORACLE_PREVIOUS_ARCHIVE=$OLD_RELEASE test/suites/e2e/fleet fleet_comes_from_one_file'
suite last-release binary 20 '' 'test/released/last-release'

suite ci-scenarios binary 12 '' 'hack/test --e2e'

suite long-hosts binary 40 'OLD_BINARY programs' 'CORACLE_PREVIOUS_BINARY=$OLD_BINARY LIMIT=${LIMIT:-7200} test/suites/e2e/run --long'
suite long-three-servers binary 20 '' 'hack/test --e2e --three-servers && hack/test --e2e conformance --three-servers'

suite fleet-main binary 15 'micromamba cgroup-v1 programs' 'test/suites/e2e/fleet fleet_ --skip fleet_comes_from_one_file --skip fleet_is_monitored'
suite fleet-monitoring binary 2 'KUBE_PROMETHEUS micromamba cgroup-v1 programs' 'test/suites/e2e/fleet fleet_is_monitored'

suite machine-debian files 55 'OLD_RELEASE OLD_FULL_RELEASE DIST_ARCHIVE DIST_FULL' \
    'test/suites/machine/debian --dist "$(dirname "$DIST_FULL")" --from "$OLD_RELEASE" --from-full "$OLD_FULL_RELEASE"'
suite machine-amd64 files 60 'DIST_ARCHIVE DIST_PACKAGE DIST_IMAGE' 'test/suites/machine/run --dist "$(dirname "$DIST_IMAGE")"'
suite machine-fedora binary 15 '' 'test/suites/machine/run --binary "$CORACLE_BINARY" --fedora'
suite machine-lxc binary 5 '' 'test/suites/machine/lxc --binary "$CORACLE_BINARY" && test/suites/machine/lxc --binary "$CORACLE_BINARY" --unprivileged'
suite machine-arm64 files 30 DIST_ARM64 'test/suites/machine/arm64 --dist "$(dirname "$DIST_ARM64")"'

suite chaos-histories binary 6 programs 'test/suites/chaos/run histories'
suite chaos-kills binary 10 programs 'test/suites/chaos/run kills'

# Wrong clocks and slow disks come from a preloaded library, which cannot reach the static binary of a release.
suite preload-scenarios source 10 programs 'test/suites/e2e/run --preloaded'

suite long-faults source 1 programs 'hack/test --e2e kill_loses_nothing'
# These seeds have each incident once. CI plays the tenth incident of permits.
suite chaos-clusters source 4 programs 'SEED=${SEED:-1-2} test/suites/chaos/run clusters --lanes 2'
suite chaos-permits source 6 programs 'SEED=${SEED:-7-15} test/suites/chaos/run permits --lanes 3'
suite chaos-simulation source 12 programs 'test/suites/simulation/run --seconds 600'
suite chaos-campaign source 40 programs \
    'SEED=1-20 test/suites/simulation/run --planted && SEED=1-10 test/suites/simulation/run --twice && SEED=${SEED:-1-100000} test/suites/simulation/run --seconds 1800'

suite upstream-controllers binary 2 micromamba 'test/suites/upstream/run'
suite upstream-stories binary 10 micromamba 'test/suites/upstream/controller-twin'
suite upstream-reviews binary 2 micromamba 'test/suites/upstream/reviews-twin'
suite upstream-api binary 10 'CORPUS micromamba' 'test/suites/upstream/api-twin "$CORPUS"'
suite upstream-kubelet binary 35 'micromamba programs' 'test/suites/upstream/kubelet-twin'
suite upstream-templates binary 60 'CORPUS micromamba programs' 'test/suites/upstream/kubelet-twin --corpus "$CORPUS"'
suite upstream-k3s binary 15 'micromamba programs' 'test/suites/upstream/k3s-move import routes charts'
suite upstream-traefik binary 2 'TRAEFIK_CHART micromamba programs' 'test/suites/upstream/k3s-move charts traefik'
suite upstream-programs binary 2 'micromamba programs' 'test/suites/upstream/programs'
suite upstream-add-ons binary 6 'ADD_ONS micromamba programs' 'test/suites/upstream/programs "$ADD_ONS"'

# e2e_suite NAME MINUTES OPTIONS: a part of Kubernetes' own test suite.
e2e_suite() {
    suite "upstream-e2e-$1" binary "$2" 'E2E GINKGO E2E_IMAGES CORACLE_OTHER_CONTAINERD programs' \
        'test/suites/upstream/suite '"$3"' --e2e "$E2E" --ginkgo "$GINKGO" --images "$E2E_IMAGES"'
}
e2e_suite conformance 40 ''
e2e_suite node 30 "--focus 'InPlace Resize|ContainerRestartRules|NodeLogQuery|\[DRA\]'"
e2e_suite csi 30 "--focus 'CSI Mock|Driver: csi-hostpath' --skip '[Ss]napshot|stress|performance'"
# The suite of Kubernetes 1.36 knows trust bundles and pod certificates only in this version.
e2e_suite certificates 5 "--flags --runtime-config=certificates.k8s.io/v1beta1 --focus 'ClusterTrustBundle|PodCertificate'"
e2e_suite block 7 "--focus 'LocalVolumeType: block\]'"
e2e_suite autoscaling 120 "--cpus 16 --focus '\[Feature:HPA\]'"

suite bench-api binary 5 'OLD_BINARY programs' 'hack/bench compare "$OLD_BINARY" "$CORACLE_BINARY" -- \
    api --quick --rows creates,gets,tools,custom,fan-out,pods,schedule'
suite bench-three-servers binary 10 'OLD_RELEASE DIST_ARCHIVE' 'hack/bench compare "$OLD_BINARY" "$CORACLE_BINARY" -- \
    api --quick --servers 3 --rows creates,gets'
suite bench-node binary 15 'OLD_RELEASE DIST_ARCHIVE' 'hack/bench compare "$OLD_BINARY" "$CORACLE_BINARY" -- node'

# suites_named [NAME…]: prints the suites with these names or first words, in the order above. Without names, all.
suites_named() {
    local name suite
    for name; do [[ " ${suites[*]/%/-}" = *" $name-"* ]] || die "no suite is named $name; see hack/prove --list"; done
    for suite in "${suites[@]}"; do
        for name in "${@:-$suite}"; do
            [[ $suite- != "$name"-* ]] || { echo "$suite"; break; }
        done
    done
}

# lack_of SUITE: prints what the suite needs and does not have here.
lack_of() {
    local need lack=''
    for need in ${needs_of[$1]}; do
        case $need in
        programs) ;;
        micromamba) command -v micromamba >/dev/null || lack+="; micromamba" ;;
        cgroup-v1) [ ! -e /sys/fs/cgroup/cgroup.controllers ] || lack+="; control groups of version 1" ;;
        OLD_BINARY) [ -e "${OLD_RELEASE:-${OLD_BINARY:-}}" ] || lack+="; $need, ${inputs[$need]}" ;;
        DIST_*) [ -e "${!need:-}" ] || lack+="; ${inputs[$need]}" ;;
        *) [ -e "${!need:-}" ] || lack+="; $need, ${inputs[$need]}" ;;
        esac
    done
    echo "${lack:+needs ${lack#; }}"
}

# Sets the directory for unpacked releases.
make_scratch() {
    mkdir -p build
    scratch=$(mktemp --directory "$PWD/build/prove-XXXXXX")
    # Some scenarios run the binary as another user.
    chmod 0755 "$scratch"
}

# unpack ARCHIVE DIRECTORY
unpack() {
    mkdir "$2"
    tar --extract --file "$1" --directory "$2" --strip-components 1 && [ -x "$2/coracle" ] || die "$1 is no release archive"
    (cd "$2" && sha256sum --check --quiet SHA256SUMS) || die "$1 is damaged"
}

open_old_release() {
    [ -n "${OLD_RELEASE:-}" ] || return 0
    unpack "$OLD_RELEASE" "$scratch/old"
    export OLD_BINARY=$scratch/old/coracle
}

# work_dir_of SUITE: the start of its directories' names in build/. It is short, because the path of a socket has only 107 bytes.
work_dir_of() { printf 'r%02d' "${number_of[$1]}"; }

# Each suite has its own directories and ports on loopback, so that several can run at once.
run_suite() {
    local -x CORACLE_WORK_DIR PORT=${PORT:-$((16443 + 10 * ${number_of[$1]}))}
    CORACLE_WORK_DIR=$(work_dir_of "$1")
    [[ ${needs_of[$1]} != *programs* ]] || build_programs || return
    eval "${command_of[$1]}" || return
}
