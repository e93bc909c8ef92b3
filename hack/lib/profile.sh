# Builds the release with a profile of real use. Source it after hack/lib/common.sh.
#
# A first build counts how often each branch runs while hack/training/run uses it. The second build takes the counts twice:
# the compiler optimises by them, and the linker puts the used functions side by side. The kernel maps 64 KiB of a program
# around each page in use, so scattered functions keep most of the unused ones in memory too.
# shellcheck shell=bash
profiles=$PWD/build/profile

# Prints an llvm-profdata that reads the counts of this compiler: that of rustup's llvm-tools, of the system, or of conda-forge.
find_profdata() {
    local major program
    major=$(rustc -vV | sed -n 's/^LLVM version: \([0-9]*\).*/\1/p')
    for program in "$(rustc --print target-libdir)/../bin/llvm-profdata" "llvm-profdata-$major" "$PWD/build/llvm-$major/bin/llvm-profdata"; do
        ! command -v "$program" || return 0
    done
    from_conda "$PWD/build/llvm-$major" "llvm-tools=$major" && echo "$program"
}

# profile_obstacle ARCHITECTURE: prints why this machine cannot make a profile, or nothing.
profile_obstacle() {
    if [ "$1 $(host_architecture)" != "amd64 amd64" ]; then
        echo "only Rust's linker for amd64 orders functions"
    elif [ "$(id -u)" != 0 ]; then
        echo "the training runs a cluster, which needs root"
    elif ! find_profdata >/dev/null; then
        echo "llvm-profdata is missing; run: rustup component add llvm-tools"
    fi
}

# Writes the counts of all phases into one file, and the used functions in the order of the phases that first ran them.
# It passes over damaged files: a node kills a worker on volumes once it has the result, often while that writes its counts.
merge_profiles() {
    local profdata phase
    profdata=$(find_profdata)
    for phase in "$profiles"/phases/*; do
        "$profdata" merge --failure-mode=all --sparse --output "$profiles/phase.profdata" "$phase"
        # A function that is local to its crate has the name of its file and a semicolon in front.
        "$profdata" show --covered "$profiles/phase.profdata" | sed 's/.*;//' | LC_ALL=C sort
    done | awk '!seen[$0]++' >"$profiles/order.txt"
    "$profdata" merge --failure-mode=all --output "$profiles/counts.profdata" "$profiles"/phases/*
    # They take several gigabytes.
    rm -r "$profiles/phases"
}

# Builds Coracle twice, with the training in between, and prints its path.
build_with_profile() (
    # A command substitution turns this off.
    set -e
    say "building a binary that counts its branches"
    # Each process has its own directory, so that a killed one cannot damage the counts of a server.
    counting=$(CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-target}/instrumented PROFILE_FLAGS="-C profile-generate=$profiles/raw/%p" build_release coracle)

    rm -rf "$profiles"
    hack/training/run "$counting" "$profiles" >&2
    merge_profiles

    say "building with the profile of $(wc -l <"$profiles/order.txt") functions"
    # The linker does not find the functions that the compiler has inlined.
    PROFILE_FLAGS="-C profile-use=$profiles/counts.profdata -C link-arg=-Wl,--symbol-ordering-file=$profiles/order.txt,--no-warn-symbol-ordering" \
        build_release coracle
)

build_without_profile() { build_release coracle "$1"; }

# build_coracle ARCHITECTURE: builds the release's binary, with a profile if this machine can make one, and prints its path.
build_coracle() {
    local obstacle
    obstacle=$(profile_obstacle "$1")
    [ -n "$obstacle" ] || { build_with_profile; return; }
    say "building without a profile: $obstacle"
    build_without_profile "$1"
}
