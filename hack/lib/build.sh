# The one build that hack/up, the tests and the lints share. hack/lib/common.sh sources it.
#
# Every command selects the whole workspace. With single packages, Cargo would choose other features and compile
# many crates again. test/suites/layers checks that the tests' dependencies add no feature.
# shellcheck shell=bash

# choose_build fast|debug: sets Cargo's profile and $built, the directory of the programs, also for the scripts that this one starts.
choose_build() {
    export CORACLE_BUILD=$1
    case $1 in
    fast) profile=fast ;;
    debug) profile=dev ;;
    *) die "CORACLE_BUILD is $1; give fast or debug" ;;
    esac
    built=$(realpath --canonicalize-missing "${CARGO_TARGET_DIR:-target}/$1")
}
choose_build "${CORACLE_BUILD:-fast}"

# Links jemalloc and zstd from Debian's packages, which saves four minutes of CPU time. Other machines, and all releases,
# compile the sources in their crates.
use_packaged_libraries() {
    local packaged copies=$PWD/build/libraries
    packaged=/usr/lib/$(uname -m)-linux-gnu
    if [ "$(id -u)" = 0 ] && command -v apt-get >/dev/null; then
        need_file "$packaged/libjemalloc_pic.a" libjemalloc-dev
        need_file "$packaged/libzstd.a" libzstd-dev
        need pkg-config pkg-config
        install_missing
    fi
    mkdir -p "$copies"

    if [ -e "$packaged/libjemalloc_pic.a" ]; then
        export JEMALLOC_OVERRIDE=$copies/libjemalloc.a
        [ -e "$JEMALLOC_OVERRIDE" ] || copy_jemalloc "$packaged/libjemalloc_pic.a" "$JEMALLOC_OVERRIDE"
    fi

    if [ -e "$packaged/libzstd.a" ] && command -v pkg-config >/dev/null; then
        export ZSTD_SYS_USE_PKG_CONFIG=1 PKG_CONFIG_PATH=$copies
        # A library in a directory of the system would be linked dynamically.
        [ -e "$copies/libzstd.a" ] || cp "$packaged/libzstd.a" "$copies"
        printf '%s\n' 'Name: zstd' 'Description: A copy of the static library' "Version: $(PKG_CONFIG_PATH='' pkg-config --modversion libzstd)" \
            "Libs: -L\"$copies\" -lzstd" >"$copies/libzstd.pc"
    fi
}

# copy_jemalloc FROM TO: gives the public names the crate's prefix, so that the C library keeps its own malloc, as in a release.
copy_jemalloc() {
    nm --defined-only --extern-only "$1" 2>/dev/null | awk 'NF == 3 && $3 !~ /^(je_|_Z|DW\.|__g)/ { print $3, "_rjem_" $3 }' | sort -u >"$2.names"
    objcopy --strip-debug --redefine-syms="$2.names" "$1" "$2.part"
    mv "$2.part" "$2"
}

# shared_cargo ARGUMENT…: Cargo with the settings of this build. They stay in the subshell, away from releases.
shared_cargo() (
    need_rust
    use_packaged_libraries
    [[ ${RUSTC_WRAPPER:-} = */hack/lib/rustc ]] || export OUTER_RUSTC_WRAPPER=${RUSTC_WRAPPER:-}
    RUSTC_WRAPPER=$PWD/hack/lib/rustc exec cargo "$@"
)

# build_bins NAME…: builds these programs into $built.
build_bins() { shared_cargo build --profile "$profile" --workspace "${@/#/--bin=}"; }

# Builds the programs that the tests with a cluster need, unless BUILT says that an outer script has done so.
# Afterwards, CORACLE_BINARY names the program under test. If it names one already, Coracle is not built.
build_programs() {
    local names=(e2e chaos csi-driver test-device-plugin test-dra-driver extension fake-kubelet simulation)
    [ -n "${CORACLE_BINARY:-}" ] || names+=(coracle)
    if [ -z "${BUILT:-}" ]; then
        need_node_packages
        build_bins "${names[@]}" || return
        shared_cargo build --quiet --profile "$profile" --package preload || return
    fi
    CORACLE_BINARY=$(realpath --canonicalize-existing "${CORACLE_BINARY:-$built/coracle}") || return
    export CORACLE_BINARY BUILT=yes
}
