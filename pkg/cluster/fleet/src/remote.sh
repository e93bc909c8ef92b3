# The functions that `coracle cluster` calls on a machine, as root. The script and the arguments arrive on standard input,
# and only built-in commands get the secret ones, so no list of processes shows them.
# shellcheck shell=dash
set -eu
PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin:$PATH
export LC_ALL=C

etc=/etc/coracle
settings=$etc/config.yaml.d/50-cluster.yaml
joining=$etc/config.yaml.d/40-join.yaml
# It exists from the start of a change until the machine is seen to work. It says whether the machine is joining.
pending=$etc/cluster-pending
token_file=$etc/cluster-token
trial_files=/run/coracle-cluster-files
step_lock=/run/coracle-cluster-step.lock
staged=/usr/local/lib/coracle-cluster

fail() { printf 'error: %s\n' "$*" >&2; exit 1; }

# Sets role, unit and unit_file; the role is empty if Coracle is not installed.
find_unit() {
    role='' unit=coracle unit_file=/dev/null
    for file in /usr/lib/systemd/system/coracle.service /usr/lib/systemd/system/coracle-agent.service; do
        # The Debian package has both units.
        [ ! -e "$file" ] || ! systemctl --quiet is-enabled "${file##*/}" || unit_file=$file
    done
    for file in /etc/systemd/system/coracle.service /etc/systemd/system/coracle-agent.service; do
        [ ! -e "$file" ] || unit_file=$file
    done
    case $unit_file in
    */coracle.service) role=server ;;
    */coracle-agent.service) role=agent unit=coracle-agent ;;
    esac
    program=$(sed -nE -e 's/%%/%/g' -e 's/^ExecStart=("([^"]*)"|([^" ]*)).*/\2\3/p' "$unit_file")
    [ -n "$program" ] || [ ! -e /usr/lib/systemd/system/coracle.service ] || program=/usr/bin/coracle
    program=${program:-/usr/local/bin/coracle}
}

# setting KEY: the effective value for the service, or for a server if there is no service yet.
setting() {
    set -- --get "$1"
    [ "$unit_file" != /dev/null ] || [ ! -e "$etc/config.yaml" ] || set -- "$@" server --config "$etc/config.yaml"
    "${program:-coracle}" settings "$@"
}

# places KEYS SERVER_KEYS: prints KEY=VALUE for each, or nothing if the machine has no program that can tell.
places() {
    [ -d /run/systemd/system ] || fail "systemd does not run on this machine"
    for tool in flock timeout tar gzip base64 sha256sum; do
        command -v "$tool" >/dev/null || fail "the program $tool is missing"
    done
    # The change of a run that was killed may still be installing the service.
    [ ! -e "$step_lock" ] || flock "$step_lock" true
    find_unit
    "$program" settings --help >/dev/null 2>&1 || return 0
    [ "$role" = agent ] || set -- "$1 $2"
    for key in $1; do
        value=$(setting "$key")
        [ "$(printf %s "$value" | wc -l)" = 0 ] || fail "its setting $key has a line break"
        printf '%s=%s\n' "$key" "$value"
    done
}

# read_files PATH…: prints the contents and the path of each file, and of the files in each directory.
read_files() {
    for path; do
        for file in "$path" "$path"/* "$path"/.*; do
            [ -f "$file" ] || continue
            contents=$(base64 -w 0 <"$file")
            printf '%s %s\n' "$contents" "$file"
        done
    done
}

digest() { sha256sum 2>/dev/null <"$1" | cut -d ' ' -f 1; }

# replaced_ids DATA_DIR: the IDs of the store that the last restore or new join has replaced. Release 0.6 kept its directory.
replaced_ids() {
    head -n 1 "$1/last-replaced" 2>/dev/null ||
        head -n 1 "$(printf '%s\n' "$1"/server-old-* | sort -V | tail -n 1)/db/FORMAT" 2>/dev/null
}

# data_facts DATA_DIR
data_facts() {
    printf 'data=%s\n' "$1"
    [ ! -e "$1/agent/cluster/cluster.json" ] || echo "joined=yes"
    [ -e "$1/server/db" ] && [ ! -e "$1/server/joining" ] || return 0
    echo "store=$(head -n 1 "$1/server/db/FORMAT" 2>/dev/null)"
    echo "replaced=$(replaced_ids "$1")"
    echo "authority=$(digest "$1/server/tls/server-ca.crt")"
    [ ! -e "$1/server/settings.json" ] || echo "restored=yes"
}

# facts DATA_DIR WANTED PATHS: the data directory of the service, that of the file, and the carried files.
facts() {
    echo "time=$(date +%s)"
    echo "role=$role"
    echo "processor=$(uname -m)"
    case $unit_file in /usr/lib/*) echo "package=yes" ;; esac
    echo "flags=$(grep '^ExecStart=' "$unit_file" | grep -o -- '[" ]--[a-z0-9-]*' | cut -c 4- | tr '\n' ' ')"
    installed=$(digest "$program")
    echo "installed=$installed"
    echo "version=$("$program" --version 2>/dev/null | cut -d ' ' -f 2)"
    if [ -n "$role" ] && systemctl --quiet is-active "$unit.service"; then
        running=/proc/$(systemctl show --property=MainPID --value "$unit.service")/exe
        if [ "$running" -ef "$program" ]; then echo "running=$installed"; else echo "running=$(digest "$running")"; fi
    fi
    if [ "$1" -ef "$2" ] || { [ ! -e "$1/server/db" ] && [ ! -e "$1/agent/cluster" ]; }; then data_facts "$2"; else data_facts "$1"; fi
    [ ! -e "$pending" ] || echo "pending=$(cat "$pending")"
    for file in $3; do echo "$file=$(digest "$file")"; done
    echo "settings:"
    [ ! -e "$settings" ] || cat "$settings"
}

# put FILE TEXT: replaces a private file in one step; an empty text removes it.
put() {
    [ -n "$2" ] || { rm -f "$1"; return; }
    mkdir -p "${1%/*}"
    (umask 077 && printf '%s' "$2" >"$1.new")
    mv -f "$1.new" "$1"
}

# put_files LINES: each line has a path, and the contents in base64.
put_files() {
    printf '%s' "$1" | while read -r file contents; do
        mkdir -p "${file%/*}/"
        rm -f "$file.coracle-new"
        (umask 077 && printf '%s' "$contents" | base64 -d >"$file.coracle-new")
        mv -fT "$file.coracle-new" "$file"
    done
}

use_staged_program() {
    for new in "$staged"/*/coracle; do
        [ ! -e "$new" ] || program=$new
    done
}

# check ROLE SETTINGS NEW_NODE FILES: fails for the problems of the settings, and those of the machine if it gets its first node.
# It prints what the staged archive closes.
check() {
    if [ -z "$role" ] && [ -e /usr/lib/systemd/system/coracle.service ]; then
        [ "$1" = server ] || unit=coracle-agent
        fail "the Debian package has no enabled service; run: systemctl enable $unit"
    fi
    installed=$program
    use_staged_program
    said=$("$program" --version 2>&1) || fail "the archive's program does not run on this $(uname -m) machine: $said"
    if [ -n "$role" ]; then
        versions=$({ "$installed" --version && echo "$said"; } | cut -d ' ' -f 2)
        [ "$(echo "$versions" | sort -V)" = "$versions" ] || fail "the archive is older than the installed Coracle"
    fi
    trial=$(mktemp -d)
    trap 'rm -rf "$trial" "$trial_files"' EXIT
    put_files "$4"
    [ ! -e "$etc/config.yaml.d" ] || cp -R "$etc/config.yaml.d" "$trial/"
    if [ -e "$etc/config.yaml" ]; then cp "$etc/config.yaml" "$trial/"; else : >"$trial/config.yaml"; fi
    put "$trial/config.yaml.d/${settings##*/}" "$2"
    said=$("$program" check-settings "$1" "$trial/config.yaml" 2>&1) ||
        fail "$(printf '%s\n' "$said" | sed -e 's/^error: //' -e "s|$trial/config.yaml.d/${settings##*/}|settings|" -e "s|$trial|$etc|" -e "s|$trial_files||g")"
    if [ -n "$role" ] && [ "$program" != "$installed" ]; then
        "$program" installer name-closed "$installed" "$trial/config.yaml" 2>&1 | sed -n 's/^==> //p'
    fi
    [ -n "$3" ] || return 0
    ! said=$("$program" check-config 2>&1) || return 0
    missing=$(printf '%s\n' "$said" | tr -s ' ' | grep '^missing') || fail "${said##*error: }"
    # The new settings were checked above, and an archive installs the programs.
    known='valid settings'
    case $program in "$staged"/*) known="$known|program" ;; esac
    [ ! -e "${program%/*}/programs/bin/nft" ] || known="$known|version of nft|nftables features"
    ! missing=$(printf '%s\n' "$missing" | grep -vE "^missing ($known)") || fail "$missing"
}

# change ROLE MARK SETTINGS JOINING INSTALL FILES: writes the files, installs the staged archive if asked to, and restarts.
# It prints the warnings of the installation.
change() {
    [ "$1" = server ] && unit=coracle || unit=coracle-agent
    (
        # A lost connection must not leave half of the files.
        trap '' HUP PIPE
        flock 9
        put "$pending" "$2"
        put_files "$6"
        put "$settings" "$3"
        # The URL and the token of an earlier `coracle machine rejoin` would override the new ones.
        [ -z "$4" ] || ! data=$(setting data-dir 2>/dev/null) || rm -f "$data/rejoin.json"
        [ -z "$4" ] || put "$joining" "$4"
        [ -n "$5" ] || exit 0
        said=$(INSTALL_CORACLE_KEEP_FLAGS=1 INSTALL_CORACLE_SKIP_START=1 INSTALL_CORACLE_BIN_DIR=${program%/*} \
            sh "$staged"/*/install.sh "$1" 2>&1) || fail "${said##*error: }"
        printf '%s\n' "$said" | sed -n 's/^==> \(warning: \)/\1/p'
    ) 9>"$step_lock"
    systemctl restart "$unit.service" 2>/dev/null ||
        fail "$unit did not start: $(journalctl --unit="$unit.service" --lines=20 --output=cat 2>/dev/null | sed -n 's/^error: //p' | tail -n 1)"
}

# put_token TOKEN: prints the path of a file that has it.
put_token() { put "$token_file" "$1" && printf '%s' "$token_file"; }

stop() { [ -z "$role" ] || systemctl stop "$unit.service"; }

# set_aside DATA_DIR: moves the data of a server away and prints its new place. The server can then join like a new one.
set_aside() {
    stop
    if [ -e "$1/server" ]; then
        # The lock of the store, which a server that was started by hand would hold.
        flock -n "$1/server/db/LOCK" true || fail "a process still uses $1/server"
        # With this mark, no later run lets the machine begin a cluster of its own.
        put "$pending" joining
        chmod 700 "$1/server"
        use_staged_program
        "$program" machine set-aside "$1"
    fi
}

# The machine works. It needs no token, no order to create a cluster, and not its first taints again.
finish() {
    [ ! -e "$joining" ] || put "$joining" "$(grep -E '^(server: |cluster-init: null)' "$joining" || true)"
    rm -f "$token_file" "$pending"
    unstage
}

unstage() { rm -rf "$staged" "$staged".*; }

# The next four functions begin with the arguments KUBECONFIG and DATA_DIR of this machine's server.
admin() (
    export CORACLE_KUBECONFIG_OUTPUT="$1" CORACLE_DATA_DIR="$2"
    shift 2
    exec "$program" "$@"
)

server_token() { cat "$2/server/token"; }

agent_token() { admin "$@" token create --ttl=1h --description='coracle cluster apply'; }

snapshot() {
    # The change may be the repair of a bucket's settings.
    said=$(admin "$@" snapshot save --name before-apply 2>&1) || case $said in
    *"is saved, but not uploaded"*) ;;
    *) fail "${said#error: }" ;;
    esac
    printf '%s\n' "$said" | grep -o 'before-apply-[A-Za-z0-9._-]*' | head -n 1
    admin "$@" snapshot prune --name before-apply >/dev/null 2>&1 || true
}

# list_data DATA_DIR: a machine may have kept its data, and no program.
list_data() {
    if [ -x "$program" ]; then
        "$program" machine data "$1"
        return
    fi
    for path in "$1"/storage/[!_]* "$1"/snapshots "$1"/server*; do
        [ ! -e "$path" ] || printf '%s\n' "$path"
    done
}

# uninstall DATA_DIR RUN_DIR FLAG: it removes the directory whose data the user has seen, whatever the settings say now.
uninstall() {
    unstage
    if [ -x "${program%/*}/coracle-uninstall" ]; then
        CORACLE_DATA_DIR=$1 CORACLE_RUN_DIR=$2 "${program%/*}/coracle-uninstall" "$3"
    elif [ -n "$role" ] || { [ "$3" = --purge ] && { [ -e "$1/server" ] || [ -e "$1/agent/cluster" ]; }; }; then
        fail "${program%/*}/coracle-uninstall is missing, so Coracle and the data in $1 stay"
    fi
}

find_unit
