# The long suites. hack/prove runs them all, and hack/test the groups long and upstream.
# Source it after hack/lib/common.sh.
# shellcheck shell=bash disable=SC2016 # the variables in commands are expanded when they run

# The files that suites need, by the variable that names them. hack/prove sets those that begin with DIST.
declare -A inputs=(
    [OLD_RELEASE]="the archive of the last release"
    [E2E]="e2e.test of a Kubernetes release"
    [GINKGO]="ginkgo of the same release"
    [E2E_IMAGES]="the directory with the images of Kubernetes' tests"
    [CORACLE_OTHER_CONTAINERD]="a directory with the programs of containerd 2.1 or later"
    [CORPUS]="a directory with objects.jsonl.zst"
    [ADD_ONS]="the directory for test/upstream/programs"
    [TRAEFIK_CHART]="the directory of Traefik's chart"
    [KUBE_PROMETHEUS]="the directory manifests of kube-prometheus"
    [DIST_ARCHIVE]="the archive of hack/dist"
    [DIST_PACKAGE]="the Debian package of hack/dist"
    [DIST_IMAGE]="the container image of hack/dist"
    [DIST_ARM64]="the package of hack/dist --architecture arm64"
)

# A release needs these suites, which take two hours. The others run in turn on main.
# shellcheck disable=SC2034 # for hack/prove
gate=(install-archive install-package upgrade-node upgrade-fleet ci-scenarios chaos-histories chaos-kills upstream-e2e-conformance bench-api)

suites=()
declare -A subject_of minutes_of needs_of command_of

# suite NAME SUBJECT MINUTES NEEDS COMMAND
#   NAME     its first word is its group
#   SUBJECT  what it tests under hack/prove: the release's files, the binary from its archive, or a build of the source
#   MINUTES  the expected time on two cores, without the build of the test programs
#   NEEDS    variables of the inputs, "programs" for the workspace's test programs, "micromamba" and "cgroup-v1"
# shellcheck disable=SC2034 # hack/prove reads the subject and the minutes
suite() {
    suites+=("$1")
    subject_of[$1]=$2 minutes_of[$1]=$3 needs_of[$1]=$4 command_of[$1]=$5
}

# These come first, because they must pass on a machine on which no other suite has installed anything.
suite readme-up source 25 '' 'test/released/from-source up'
suite readme-test source 40 '' 'test/released/from-source test'

suite install-archive files 1 DIST_ARCHIVE 'test/released/pod "$DIST_ARCHIVE"'
suite install-package files 1 DIST_PACKAGE 'test/released/pod "$DIST_PACKAGE"'
suite install-cargo source 35 '' 'test/released/from-source install'
suite upgrade-node files 1 'OLD_RELEASE DIST_ARCHIVE' 'test/released/pod --from "$OLD_RELEASE" "$DIST_ARCHIVE"'
suite upgrade-fleet binary 10 'OLD_RELEASE micromamba cgroup-v1 programs' \
    'CORACLE_PREVIOUS_BINARY=$OLD_BINARY test/cluster/fleet fleet_comes_from_one_file'

suite ci-scenarios binary 20 '' 'hack/test --e2e'
suite ci-verify source 25 '' 'hack/verify'

suite long-hosts binary 35 programs 'LIMIT=${LIMIT:-7200} test/cluster/run --long'
suite long-three-servers binary 20 '' 'hack/test --e2e --three-servers && hack/test --e2e conformance --three-servers'
suite long-faults binary 3 programs 'hack/test --e2e kill_loses_nothing && test/chaos/run clusters --seed 1 --untimed'

suite fleet-main binary 20 'micromamba cgroup-v1 programs' 'test/cluster/fleet fleet_ --skip fleet_is_monitored'
suite fleet-monitoring binary 2 'KUBE_PROMETHEUS micromamba cgroup-v1 programs' 'test/cluster/fleet fleet_is_monitored'

suite machine-amd64 files 70 'OLD_RELEASE DIST_PACKAGE DIST_IMAGE' \
    'test/machine/run --dist "$(dirname "$DIST_IMAGE")" --from "$OLD_RELEASE"'
suite machine-arm64 files 30 DIST_ARM64 'test/machine/arm64 --dist "$(dirname "$DIST_ARM64")"'

suite chaos-histories binary 10 programs 'test/chaos/run histories --count 20 --lanes 4'
suite chaos-kills binary 10 programs 'test/chaos/run kills'
suite chaos-clusters binary 25 programs 'test/chaos/run clusters --count 30 --lanes 4'
suite chaos-permits binary 7 programs 'test/chaos/run permits --count 10 --lanes 2'

# Wrong clocks and slow disks come from a preloaded library, which cannot reach the static binary of a release.
suite preload-scenarios source 15 programs 'test/cluster/run bad_joins certificates_follow an_administrators_year'
suite preload-chaos source 30 programs 'test/chaos/run histories --count 6 --lanes 2 &&
    test/chaos/run clusters --count 6 --lanes 2 --untimed && test/chaos/run permits --count 10 --lanes 2'

suite upstream-controllers binary 2 micromamba 'test/upstream/run'
suite upstream-stories binary 10 micromamba 'test/upstream/controller-twin'
suite upstream-reviews binary 2 micromamba 'test/upstream/reviews-twin'
suite upstream-api binary 10 'CORPUS micromamba' 'test/upstream/api-twin "$CORPUS"'
suite upstream-kubelet binary 35 'micromamba programs' 'test/upstream/kubelet-twin'
suite upstream-templates binary 60 'CORPUS micromamba programs' 'test/upstream/kubelet-twin --count 0 --corpus "$CORPUS"'
suite upstream-k3s binary 15 'micromamba programs' 'test/upstream/k3s-move import routes charts'
suite upstream-traefik binary 2 'TRAEFIK_CHART micromamba programs' 'test/upstream/k3s-move charts traefik'
suite upstream-programs binary 2 'micromamba programs' 'test/upstream/programs "" postgresql traefik javascript'
suite upstream-add-ons binary 6 'ADD_ONS micromamba programs' 'test/upstream/programs "$ADD_ONS"'

# e2e_suite NAME MINUTES OPTIONS: a part of Kubernetes' own test suite.
e2e_suite() {
    suite "upstream-e2e-$1" binary "$2" 'E2E GINKGO E2E_IMAGES CORACLE_OTHER_CONTAINERD programs' \
        'test/upstream/suite '"$3"' --e2e "$E2E" --ginkgo "$GINKGO" --images "$E2E_IMAGES"'
}
e2e_suite conformance 45 ''
e2e_suite three-servers 50 --three-servers
e2e_suite node 30 "--focus 'InPlace Resize|ContainerRestartRules|NodeLogQuery|\[DRA\]'"
e2e_suite csi 30 "--focus 'CSI Mock|Driver: csi-hostpath' --skip '[Ss]napshot|stress|performance'"
# The suite of Kubernetes 1.36 knows trust bundles and pod certificates only in this version.
e2e_suite certificates 5 "--flags --runtime-config=certificates.k8s.io/v1beta1 --focus 'ClusterTrustBundle|PodCertificate'"
e2e_suite block 7 "--focus 'LocalVolumeType: block\]'"
e2e_suite autoscaling 120 "--cpus 16 --focus '\[Feature:HPA\]'"

suite bench-api binary 10 OLD_RELEASE 'hack/bench compare "$OLD_BINARY" "$CORACLE_BINARY" -- \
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
        DIST_*) [ -e "${!need:-}" ] || lack+="; ${inputs[$need]}" ;;
        *) [ -e "${!need:-}" ] || lack+="; $need, ${inputs[$need]}" ;;
        esac
    done
    echo "${lack:+needs ${lack#; }}"
}

run_suite() {
    [[ ${needs_of[$1]} != *programs* ]] || build_programs || return
    eval "${command_of[$1]}" || return
}

# run_suites NAME…: runs these suites to the end, and names those that lack an input.
run_suites() {
    local chosen suite lack failed=''
    chosen=$(suites_named "$@")
    for suite in $chosen; do
        lack=$(lack_of "$suite")
        [ -z "$lack" ] || { say "SKIP $suite: $lack"; continue; }
        say "$suite"
        run_suite "$suite" || failed+=" $suite"
    done
    [ -z "$failed" ] || die "failed:$failed"
}
