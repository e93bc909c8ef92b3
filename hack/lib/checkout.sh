# The checkout in which hack/prove runs its rows. Source it after hack/lib/proof.sh.
# shellcheck shell=bash disable=SC2154 # hack/lib/proof.sh sets the paths

# The name is short, because the path of a socket has only 107 bytes.
own_checkout=$PWD/build/gate
# A run writes these files, so they may differ from the commit.
not_results=(":!$results" ":!$table" :!docs/reference/conformance.md)
# They would make a row test another program than the chosen one.
foreign_variables=(CI CORACLE_BUILD CORACLE_BINARY CORACLE_PREVIOUS_BINARY CORACLE_PREVIOUS_ARCHIVE)

refuse_uncommitted_changes() {
    local changes
    changes=$(git status --porcelain --untracked-files=no -- . "${not_results[@]}")
    [ -z "$changes" ] || die "only commits are tested, so commit these changes first:"$'\n'"$changes"
}

# product_changes_since COMMIT: prints the files of the product that differ in the checkout.
product_changes_since() {
    git -C "$own_checkout" diff --name-only "$1" HEAD -- "${product_paths[@]}" 2>/dev/null || echo "this clone lacks that commit"
}

refuse_changed_product() {
    local changes
    changes=$(product_changes_since "$1")
    [ -z "$changes" ] || die "the release is of $1, but the product has changed since. Run hack/dist again, or check out $1:"$'\n'"$changes"
}

# Moves the checkout to the last commit, and sets its name. Descriptor 7 holds a lock, so that no other run moves it meanwhile.
open_checkout() {
    local present
    exec 7>"$logs/checkout.lock"
    [ -e "$own_checkout/.git" ] || git init --quiet "$own_checkout"
    present=$(git -C "$own_checkout" rev-parse --quiet --verify HEAD) || true

    if flock --nonblock 7; then
        git -C "$own_checkout" fetch --quiet --update-shallow "$PWD" HEAD
        git -C "$own_checkout" checkout --quiet --force --detach FETCH_HEAD
        mkdir -p "$own_checkout/build" "$records"
        [ -e "$own_checkout/$records" ] || ln --symbolic --force --no-target-directory "$PWD/$records" "$own_checkout/$records"
    elif git diff --quiet "$present" HEAD -- "${product_paths[@]}"; then
        say "another hack/prove is running, so this one also takes the tests of ${present:0:7}"
    else
        die "another hack/prove still tests ${present:0:7}, and the product has changed since: wait for it, or end it"
    fi
    flock --shared 7
    # shellcheck disable=SC2034 # for the results
    checkout=$(git -C "$own_checkout" rev-parse HEAD | cut -c -7)
}

# in_checkout SCRIPT ARGUMENT…: runs it with the checkout's own libraries.
in_checkout() {
    env --chdir="$own_checkout" "${foreign_variables[@]/#/--unset=}" bash -c ". hack/lib/common.sh; $1" hack/prove "${@:2}" 7>&- 9>&-
}
