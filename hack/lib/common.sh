# Shared by the scripts in hack/. Source it; it changes to the root of the repository.
# shellcheck shell=bash
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
export CARGO_TERM_COLOR=${CARGO_TERM_COLOR:-never}

say() { printf '\033[1m==>\033[0m %s\n' "$*" >&2; }
die() { printf 'error: %s\n' "$*" >&2; exit 1; }

# Prints the comment block at the top of the calling script.
usage() { sed -n '2,/^[^#]/{/^#/s/^# \{0,1\}//p}' "$0"; }

# help_if_asked ARGUMENT…: prints the usage and exits if one of the arguments asks for it.
help_if_asked() { [[ " $* " != *" --help "* && " $* " != *" -h "* ]] || { usage; exit 0; }; }

# need_root REASON: fails for other users. Its advice keeps Cargo on the PATH, which sudo resets by default.
need_root() { [ "$(id -u)" = 0 ] || die "$1. Run: sudo --preserve-env env \"PATH=\$PATH\" \"HOME=\$HOME\" $0"; }

# need COMMAND PACKAGE: installs the Debian package if the command is not on PATH.
missing_packages=()
package_lists=
need() {
    command -v "$1" >/dev/null 2>&1 || [ -x "/usr/sbin/$1" ] || missing_packages+=("$2")
}

# need_file FILE PACKAGE: the same for a package without a command.
need_file() { [ -e "$1" ] || missing_packages+=("$2"); }

install_missing() {
    [ "${#missing_packages[@]}" -gt 0 ] || return 0
    command -v apt-get >/dev/null || die "missing: ${missing_packages[*]}. Install them with your package manager and run this again."
    [ "$(id -u)" = 0 ] || die "missing: ${missing_packages[*]}. Run: sudo apt-get install ${missing_packages[*]}"
    say "installing ${missing_packages[*]}"
    [ -n "$package_lists" ] || apt-get update -qq
    package_lists=fresh
    DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${missing_packages[@]}" >/dev/null
    missing_packages=()
}

# Packages that a node needs to run containers.
need_node_packages() {
    need containerd containerd
    need runc runc
    need nft nftables
    need ip iproute2
    need conntrack conntrack
    need gcc gcc
    need make make
    # A compiler alone cannot link.
    need_file /usr/include/stdlib.h libc6-dev
    install_missing
}

# Further packages for the scenarios. They need kill from procps; the shell has a kill of its own, so look for ps.
need_scenario_packages() {
    need curl curl
    need script bsdutils
    need ps procps
    # Containers can grow its file systems.
    need mkfs.xfs xfsprogs
    need crun crun
    need docker-registry docker-registry
    need skopeo skopeo
    need wireguard-go wireguard-go
    need wg wireguard-tools
    need tcpdump tcpdump
    need pebble pebble
    need sysctl procps
    # They judge the backups of volumes.
    need restic restic
    need age age
    install_missing
}

# The hosts of a scenario reach no mirror, so this fills build/debian for them.
need_programs_of_full_archive() {
    local scratch
    scratch=$(mktemp -d)
    hack/package/programs "$(host_architecture)" "$scratch"
    rm -rf "$scratch"
}

need_rust() {
    command -v cargo >/dev/null 2>&1 || die "cargo is not on PATH. Install Rust 1.100 or newer: https://rustup.rs"
}

# Prints the architecture of this machine, by the name that Debian and container images have for it.
host_architecture() {
    case $(uname -m) in
    x86_64) echo amd64 ;;
    aarch64) echo arm64 ;;
    *) uname -m ;;
    esac
}

# architecture_of PROGRAM: prints the architecture that its ELF header names, or nothing if that is neither amd64 nor arm64.
architecture_of() {
    case $(od --address-radix=n --format=x1 --skip-bytes=18 --read-bytes=2 "$1" 2>/dev/null) in
    ' 3e 00') echo amd64 ;;
    ' b7 00') echo arm64 ;;
    esac
}

# rust_target ARCHITECTURE: Rust's name for this machine's architecture, or for arm64.
rust_target() {
    if [ "$1" = "$(host_architecture)" ]; then rustc -vV | sed -n 's/^host: //p'; else echo aarch64-unknown-linux-gnu; fi
}

# need_emulation ARCHITECTURE: lets the kernel start ARM64 programs with qemu, as the scripts of Debian's packages need it.
need_emulation() {
    local formats=/proc/sys/fs/binfmt_misc
    [ "$1" != "$(host_architecture)" ] || return 0
    need qemu-aarch64-static qemu-user-static
    install_missing
    [ -e $formats/register ] || mount -t binfmt_misc binfmt_misc $formats || die "programs for $1 need a kernel with binfmt_misc"
    # Where systemd runs, it has done this when the package was installed.
    [ ! -e $formats/qemu-aarch64 ] || return 0
    say "registering qemu for ARM64 programs in $formats, until the next boot"
    cat /usr/lib/binfmt.d/qemu-aarch64.conf >$formats/register
}

# need_rust_target TARGET: fails if the compiler lacks the standard library of the target.
need_rust_target() {
    compgen -G "$("${RUSTC:-rustc}" --print target-libdir --target "$1" 2>/dev/null)/libstd-*.rlib" >/dev/null ||
        die "Rust has no standard library for $1 here. Run: rustup target add $1"
}

# What the files of a release are made of, besides the manual.
product_paths=(Cargo.toml Cargo.lock api cmd pkg hack/dist hack/package hack/service ':!*.md' ':(exclude,glob)cmd/*/tests/**'
    ':(exclude,glob)pkg/*/*/tests/**')

# build_release PACKAGE [arm64]: builds the package's program as releases have it, and prints its path.
# PROFILE_FLAGS has further flags for the compiler: see hack/lib/profile.sh.
build_release() (
    architecture=${2:-$(host_architecture)}
    target=$(rust_target "$architecture")
    if [ "$architecture" != "$(host_architecture)" ]; then
        need_rust_target "$target"
        need aarch64-linux-gnu-gcc gcc-aarch64-linux-gnu
        need_file /usr/aarch64-linux-gnu/lib/libc.a libc6-dev-arm64-cross
        install_missing
        export CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-linux-gnu-gcc
    fi
    # Static, so that it runs on every distribution.
    export RUSTFLAGS="-C target-feature=+crt-static ${PROFILE_FLAGS:-}"
    case $architecture in
    # Equal functions share their code. Only Rust's own linker can do that; it is the default on this architecture alone.
    # Elsewhere a static program has a fixed address, and so no relocations to pack.
    amd64) RUSTFLAGS+=" -C link-arg=-Wl,-z,pack-relative-relocs -C link-arg=-Wl,--icf=all" ;;
    # jemalloc runs only on pages up to the size that it was built for. ARM kernels use 4, 16 or 64 KiB.
    arm64) export JEMALLOC_SYS_WITH_LG_PAGE=16 ;;
    esac
    # For the API's /version, and for hack/prove. A build with uncommitted changes is of no commit.
    if commit=$(git rev-parse HEAD 2>/dev/null); then
        [ -z "$(git status --porcelain -- "${product_paths[@]}")" ] || commit=changed
        export CORACLE_GIT_COMMIT=$commit
    fi
    # With huge pages for its memory, the compiler saves a twentieth of its time.
    MALLOC_CONF=thp:always cargo build --locked --release --target "$target" -p "$1" && realpath "${CARGO_TARGET_DIR:-target}/$target/release/$1"
)

# is_static PROGRAM: whether it takes no shared library, and so no preloaded one either.
is_static() { [[ $(ldd "$1" 2>&1) != *"=>"* ]]; }

# Removes the empty control groups of test hosts, which outlive their namespaces. A run that still goes on has locked its own.
remove_host_groups() {
    local top
    for top in $(host_groups); do
        flock --nonblock "$top" find "$top" -depth -type d -exec rmdir {} + 2>/dev/null || true
    done
}

# Removes what outlives the namespaces of test hosts: control groups and a mount point.
sweep_hosts() {
    remove_host_groups
    # Removing the mount point would unmount it on the hosts of a concurrent run.
    [ -n "$(host_groups)" ] || rmdir /etc/coracle 2>/dev/null || true
}

# Prints the top control groups of the tests' hosts.
host_groups() {
    local top
    for top in /sys/fs/cgroup/{,*/}coracle-e2e-*; do [ ! -d "$top" ] || echo "$top"; done
}

# need_python [DIRECTORY]: a Python environment for packages from the Python index, by default in build/python.
# shellcheck disable=SC2120 # only one caller names a directory
need_python() {
    local directory=${1:-build/python}
    [ ! -x "$directory/bin/pip" ] || return 0
    # Debian packages this module separately.
    python3 -c 'import ensurepip' 2>/dev/null || missing_packages+=(python3-venv)
    install_missing
    python3 -m venv "$directory"
}

# kubectl from the PATH, or the one that hack/tools downloads.
need_kubectl() {
    command -v kubectl >/dev/null 2>&1 && return 0
    hack/tools
    export PATH=$PWD/build/tools:$PATH
}

# from_conda DIRECTORY PACKAGE…: installs packages from conda-forge into a new directory. Fails on a machine without micromamba.
from_conda() {
    command -v micromamba >/dev/null 2>&1 || return
    say "downloading ${*:2} (once)"
    micromamba create --quiet --yes --prefix "$1" --override-channels --channel conda-forge "${@:2}" >/dev/null
}

# The test runner from the PATH, from conda-forge, or built from the crate registry. The newest version may need a newer Rust.
need_nextest() {
    export PATH=$PATH:$PWD/build/nextest/bin
    command -v cargo-nextest >/dev/null 2>&1 && return 0
    from_conda "$PWD/build/nextest" cargo-nextest && return 0
    say "building cargo-nextest (takes a few minutes, once)"
    # It only starts other programs, so it needs no optimisation, and no TLS for updates of itself.
    CARGO_PROFILE_DEV_DEBUG=0 cargo install --locked --quiet --debug --root build/nextest \
        --no-default-features --features default-no-update cargo-nextest@0.9.143
}

# cargo-deny from the PATH, from conda-forge, or built from the crate registry.
need_deny() {
    export PATH=$PATH:$PWD/build/deny/bin
    command -v cargo-deny >/dev/null 2>&1 && return 0
    from_conda "$PWD/build/deny" cargo-deny && return 0
    say "building cargo-deny (takes a few minutes, once)"
    cargo install --locked --quiet --root build/deny cargo-deny
}

# Prints the Debian mirror that this machine uses.
debian_mirror() {
    { cat /etc/apt/sources.list /etc/apt/sources.list.d/*.sources 2>/dev/null || true; } |
        sed -n 's/^URIs: *//p; s/^deb \(\[[^]]*\] \)\?\([^ ]*\) .*/\2/p' | grep -m 1 'debian/*$' ||
        die "/etc/apt names no Debian mirror"
}

. hack/lib/build.sh
