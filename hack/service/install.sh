#!/bin/sh
# Installs Coracle from its release archive as a systemd service and starts it. Run a newer one to upgrade; pods keep running.
#
# Usage: ./install.sh [server|agent] [FLAG…]
#   An installed machine keeps its role. On a new one, the default is server, or agent if CORACLE_URL is set.
#   The service starts with the flags; the configuration file /etc/coracle/config.yaml is the better place for them.
#
# Environment:
#   CORACLE_*                     environment of the service, stored in /etc/coracle/coracle[-agent].env for root only
#   HTTPS_PROXY, HTTP_PROXY, NO_PROXY   stored there as well, for image pulls and other requests to the outside
#   INSTALL_CORACLE_BIN_DIR       directory for the programs (default: /usr/local/bin)
#   INSTALL_CORACLE_SKIP_ENABLE   do not start the service at boot
#   INSTALL_CORACLE_SKIP_START    do not start the service now
#   INSTALL_CORACLE_KEEP_FLAGS    keep the flags of the installed service
#   INSTALL_CORACLE_DOWNGRADE     allow replacing a newer version
#   DESTDIR                       copy all files below this directory and do not use systemd, for packages and images
#
# Examples:
#   ./install.sh
#   CORACLE_URL=https://10.0.0.1:6443 CORACLE_TOKEN=K10… ./install.sh
#   CORACLE_URL=https://10.0.0.1:6443 CORACLE_TOKEN=K10… ./install.sh server
set -eu

say() { printf '==> %s\n' "$*" >&2; }
die() { printf 'error: %s\n' "$*" >&2; exit 1; }

usage() { sed -n '2,/^[^#]/{/^#/s/^# \{0,1\}//p}' "$0"; }

root=${DESTDIR:-}
bin_dir=${INSTALL_CORACLE_BIN_DIR:-/usr/local/bin}
unit_dir=/etc/systemd/system
etc_dir=/etc/coracle
from=$(cd "$(dirname "$0")" && pwd)

choose_role() {
    role=server
    # An upgrade keeps the role. A server knows its own URL; another one may be an agent's command on the wrong machine.
    [ -z "${CORACLE_URL:-}" ] || grep -qsxF "CORACLE_URL=$CORACLE_URL" "$root$etc_dir/coracle.env" || role=agent
    [ ! -e "$root$unit_dir/coracle-agent.service" ] || role=agent
    case ${1:-} in
        server | agent) role=$1 ;;
        --help | -h) usage; exit 0 ;;
        "" | -*) return 0 ;;
        *) die "unknown argument $1: give server or agent, then flags" ;;
    esac
    shifted=1
}

# name_of ROLE: the service's name.
name_of() { [ "$1" = agent ] && echo coracle-agent || echo coracle; }

check_archive() {
    [ -f "$from/coracle" ] || die "$from/coracle is missing: run install.sh from the unpacked release archive"
    [ ! -f "$from/SHA256SUMS" ] ||
        (cd "$from" && sha256sum --check --quiet --strict SHA256SUMS >/dev/null 2>&1) ||
        die "the files in $from do not match the release (SHA256SUMS): unpack the archive again"
    said=$("$from/coracle" --version 2>&1) || die "$from/coracle does not run here: $(why_not "$said")"
    version=$(printf '%s\n' "$said" | awk '{print $2}')
}

# why_not OUTPUT: prints the cause of an error from the shell or the loader.
why_not() {
    needed=$(printf '%s\n' "$1" | grep -o 'GLIBC_[0-9.]*' | sort -uV | tail -n 1)
    case $1 in
        *GLIBC_*)
            echo "it needs the C library glibc ${needed#GLIBC_} or newer, as Debian 12, Ubuntu 22.04 and RHEL 9 have it; this machine has $(getconf GNU_LIBC_VERSION 2>/dev/null || echo an older one)" ;;
        *"xec format error"* | *"annot execute"*) echo "the archive is for another architecture; this machine is $(uname -m)" ;;
        *"not found"* | *"o such file"*) echo "it needs the C library glibc, which this distribution does not have" ;;
        *"ermission denied"*) echo "programs must not be started from this directory (noexec): unpack the archive elsewhere" ;;
        *) printf '%s\n' "$1" | head -n 1 ;;
    esac
}

check_machine() {
    [ "$(id -u)" = 0 ] || die "run as root: sudo $0"
    command -v systemctl >/dev/null 2>&1 && [ -d /run/systemd/system ] ||
        die "systemd does not run here: start \`coracle $role\` with your own service manager, or give DESTDIR to unpack only"
    ! dpkg-query --search /usr/bin/coracle >/dev/null 2>&1 ||
        die "Coracle is installed as a Debian package: upgrade it with apt-get install ./coracle_*.deb"
    [ ! -e "$unit_dir/$(name_of "$other").service" ] ||
        die "this machine is installed as $other ($(name_of "$other").service): to upgrade it, run install.sh $other; to change its role, first run coracle-uninstall, which deletes its data"
    main=$(systemctl show --property=MainPID --value "$name.service" 2>/dev/null || echo 0)
    for pid in $(running_pids); do
        [ "$pid" = "$main" ] || die "process $pid runs coracle, but not as the service $name: stop it first"
    done
}

# Processes that run a server or an agent in this mount namespace.
running_pids() {
    here=$(readlink /proc/self/ns/mnt)
    for process in /proc/[0-9]*; do
        [ "$(readlink "$process/ns/mnt" 2>/dev/null)" = "$here" ] || continue
        case $(readlink "$process/exe" 2>/dev/null) in */coracle | */coracle\ \(deleted\)) ;; *) continue ;; esac
        case $(tr '\0' '\n' <"$process/cmdline" 2>/dev/null | sed -n 2p) in
            server | agent) echo "${process#/proc/}" ;;
        esac
    done
}

check_version() {
    [ -x "$root$bin_dir/coracle" ] || return 0
    installed=$("$root$bin_dir/coracle" --version 2>/dev/null | awk '{print $2}')
    [ -n "$installed" ] && [ "$installed" != "$version" ] || return 0
    newest=$(printf '%s\n%s\n' "$installed" "$version" | sort -V | tail -n 1)
    [ "$newest" = "$version" ] || [ -n "${INSTALL_CORACLE_DOWNGRADE:-}" ] ||
        die "version $installed is installed, which is newer than $version: set INSTALL_CORACLE_DOWNGRADE=1 to replace it"
    say "upgrading from $installed to $version"
}

# put FILE TARGET MODE: replaces the target atomically, even while it runs.
put() {
    mkdir -p "$root$(dirname "$2")"
    cp "$1" "$root$2.new"
    chmod "$3" "$root$2.new"
    mv -f "$root$2.new" "$root$2"
}

# quoted FLAG: quotes a flag for the command line of a unit.
quoted() {
    printf '%s' "$1" | sed -e 's/[\\"]/\\&/g' -e 's/%/%%/g' -e 's/\$/$$/g' -e 's/^/ "/' -e 's/$/"/'
}

put_unit() {
    flags=
    for flag in "$@"; do flags="$flags$(quoted "$flag")"; done
    if [ -n "${INSTALL_CORACLE_KEEP_FLAGS:-}" ]; then
        flags=$(sed -n 's/^ExecStart=[^ ]* [a-z]*//p' "$root$unit_dir/$name.service" 2>/dev/null || true)$flags
    fi
    unit=$(mktemp)
    # Without sed or awk, which would interpret special characters in a flag.
    while IFS= read -r line; do
        case $line in ExecStart=*) printf '%s\n' "ExecStart=$bin_dir/coracle $role$flags" ;; *) printf '%s\n' "$line" ;; esac
    done <"$from/$name.service" >"$unit"
    put "$unit" "$unit_dir/$name.service" 0644
    rm -f "$unit"
}

# Keeps the stored variables of a kind, CORACLE_* or proxies, unless this run has some of that kind.
put_environment() {
    file=$root$etc_dir/$name.env
    variables=$(for kind in '^CORACLE_' '^((HTTPS?|NO)_PROXY|(https?|no)_proxy)='; do
        given=$(env | grep -E "$kind" | sort)
        if [ -n "$given" ]; then printf '%s\n' "$given"; else grep -sE "$kind" "$file" || true; fi
    done)
    [ -n "$variables" ] || return 0
    others=$(grep -svE '^(CORACLE_|((HTTPS?|NO)_PROXY|(https?|no)_proxy)=)' "$file" || true)
    mkdir -p "$root$etc_dir"
    (umask 077 && printf '%s\n' "$variables" ${others:+"$others"} >"$file.new")
    mv -f "$file.new" "$file"
}

# The data directory of the installed service, or nothing if the program cannot tell.
data_dir() { "$from/coracle" settings --get data-dir 2>/dev/null || true; }

has_data() { [ -e "$1/server/db" ] || [ -e "$1/agent/cluster" ]; }

# put_service FLAG…: writes the unit and its variables. If they lose the data directory, the service would start without its data.
put_service() {
    before=
    [ -n "$root" ] || [ ! -e "$unit_dir/$name.service" ] || before=$(data_dir)
    if [ -n "$before" ]; then
        kept=$(mktemp -d)
        trap 'rm -rf "$kept"' EXIT
        cp -p "$unit_dir/$name.service" "$kept/"
        [ ! -e "$etc_dir/$name.env" ] || cp -p "$etc_dir/$name.env" "$kept/"
    fi
    put_unit "$@"
    put_environment
    [ -n "$before" ] && has_data "$before" || return 0
    after=$(data_dir)
    # A directory that this run names is meant.
    case "${CORACLE_DATA_DIR:+ -d} $*" in *" -d"* | *" --data-dir"*) return 0 ;; esac
    [ -n "$after" ] && ! has_data "$after" || return 0
    cp -p "$kept/$name.service" "$unit_dir/"
    if [ -e "$kept/$name.env" ]; then cp -p "$kept/$name.env" "$etc_dir/"; else rm -f "$etc_dir/$name.env"; fi
    die "the data is in $before, but the service would use $after: pass the earlier flags and variables again, or set INSTALL_CORACLE_KEEP_FLAGS=1"
}

start_service() {
    systemctl daemon-reload
    [ -n "${INSTALL_CORACLE_SKIP_ENABLE:-}" ] || systemctl --quiet enable "$name.service"
    if [ -n "${INSTALL_CORACLE_SKIP_START:-}" ]; then
        say "installed; start it with: systemctl start $name"
        return
    fi
    say "starting $name and waiting until it is ready"
    systemctl restart "$name.service" ||
        die "$name did not start: $(journalctl --unit="$name.service" --lines=20 --output=cat 2>/dev/null | grep '^error: ' | tail -n 1)"
    say "$name is ready"
}

shifted=
choose_role "$@"
[ -z "$shifted" ] || shift
[ "$role" = agent ] && other=server || other=agent
name=$(name_of "$role")
[ -n "$root" ] || check_machine
check_archive
check_version
put_service "$@"
put "$from/coracle" "$bin_dir/coracle" 0755
put "$from/coracle-killall" "$bin_dir/coracle-killall" 0755
put "$from/coracle-uninstall" "$bin_dir/coracle-uninstall" 0755
if [ -n "$root" ]; then
    say "$name $version is in $root"
else
    start_service
fi
