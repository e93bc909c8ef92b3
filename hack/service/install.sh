#!/bin/sh
# Installs Coracle as a service of systemd or OpenRC, with the manual, and starts it. Run a newer one to upgrade; pods keep running.
# Before an upgrade closes something that is in use, it names that, and at a terminal it asks.
# Beside the binary coracle, it installs that unpacked archive. Elsewhere, it downloads one and verifies its checksum.
# Missing programs, such as containerd, come from the full archive, or else from the machine's package manager.
#
# Usage: ./install.sh [server|agent] [FLAG…]
#        curl -fsSL URL/latest/download/install.sh | sh -s - [server|agent] [FLAG…]
#   An installed machine keeps its role. On a new one, the default is server, or agent if CORACLE_URL is set.
#   The service starts with the flags; the configuration file /etc/coracle/config.yaml is the better place for them.
#   Earlier flags and variables stay, unless this run gives the same setting. An empty variable removes its setting.
#   --cluster-init holds for this run only.
#
# Environment:
#   CORACLE_*                     environment of the service, stored in /etc/coracle/coracle[-agent].env for root only
#   HTTPS_PROXY, HTTP_PROXY, NO_PROXY   stored there as well, for image pulls and other requests to the outside
#   INSTALL_CORACLE_BIN_DIR       directory for the programs (default: the earlier one, or /usr/local/bin; /opt/bin if that is read-only)
#   INSTALL_CORACLE_SKIP_ENABLE   do not start the service at boot
#   INSTALL_CORACLE_SKIP_START    do not start the service now
#   INSTALL_CORACLE_SKIP_PACKAGES do not install missing programs with the package manager
#   INSTALL_CORACLE_KEEP_FLAGS    with 0, forget the flags of the installed service
#   INSTALL_CORACLE_DOWNGRADE     allow replacing a newer version
#   INSTALL_CORACLE_FROM          install this unpacked archive, such as that of the last release
#   DESTDIR                       copy all files below this directory and start nothing, for packages and images
# For a download:
#   INSTALL_CORACLE_VERSION       such as 0.6.0 (default: that of this script)
#   INSTALL_CORACLE_URL           address of the releases, which has the files in download/vVERSION
#   INSTALL_CORACLE_EXEC          role and flags, before the arguments
#   K3S_* and INSTALL_K3S_*       the usual ones of k3s, such as K3S_URL, K3S_TOKEN and INSTALL_K3S_EXEC
#
# Examples:
#   ./install.sh
#   CORACLE_URL=https://10.0.0.1:6443 CORACLE_TOKEN=K10… ./install.sh
#   CORACLE_URL=https://10.0.0.1:6443 CORACLE_TOKEN=K10… ./install.sh server
set -eu

# hack/dist fills these in.
releases=
version=

say() { printf '==> %s\n' "$*" >&2; }
die() { printf 'error: %s\n' "$*" >&2; exit 1; }
has() { command -v "$1" >/dev/null 2>&1; }

# why_not OUTPUT: prints the cause of an error from the shell or the loader.
why_not() {
    needed=$(printf '%s\n' "$1" | grep -o 'GLIBC_[0-9.]*' | sort -uV | tail -n 1)
    case $1 in
        *GLIBC_*)
            echo "it needs the C library glibc ${needed#GLIBC_} or newer, as Debian 12, Ubuntu 22.04 and RHEL 9 have it; this machine has $(getconf GNU_LIBC_VERSION 2>/dev/null || echo an older one)" ;;
        *"xec format error"* | *"annot execute"*) echo "the archive is for another architecture; this machine is $(uname -m)" ;;
        *"not found"* | *"o such file"*) echo "it needs the C library glibc, which this distribution does not have" ;;
        *"ermission denied"*) echo "programs must not be started from this directory (noexec): unpack the archive elsewhere, or set TMPDIR" ;;
        *) printf '%s\n' "${1:-it is damaged; unpack the archive again}" | head -n 1 ;;
    esac
}

# install_with PROGRAM DIRECTORY ARGUMENT…
install_with() {
    program=$1 archive=$2
    shift 2
    [ -f "$program" ] || die "$program is missing: run install.sh from the unpacked release archive"
    said=$("$program" --version 2>&1) || die "$program does not run here: $(why_not "$said")"
    exec "$program" installer install "$archive" -- "$@"
}

adopt_variables_of_k3s() {
    for name in $(env | sed -n 's/^\(\(INSTALL_\)\{0,1\}K3S_[A-Z0-9_]*\)=.*/\1/p'); do
        own=${name%%K3S_*}CORACLE_${name#*K3S_}
        case $own in
            INSTALL_CORACLE_VERSION | INSTALL_CORACLE_EXEC | INSTALL_CORACLE_BIN_DIR | INSTALL_CORACLE_SKIP_START | \
                INSTALL_CORACLE_SKIP_ENABLE) eval "[ \"\$$name\" != false ]" || continue ;;
            CORACLE_URL | CORACLE_TOKEN | CORACLE_TOKEN_FILE | CORACLE_AGENT_TOKEN | CORACLE_NODE_NAME | CORACLE_DATA_DIR | \
                CORACLE_CONFIG_FILE | CORACLE_KUBECONFIG_OUTPUT) ;;
            CORACLE_KUBECONFIG_MODE) own=INSTALL_$own ;;
            *) say "$name is ignored; give its flag instead, if Coracle has one"; continue ;;
        esac
        eval "export $own=\"\${$own-\$$name}\""
    done
}

# fetch URL FILE: wget has a limit for a silent server by default.
fetch() {
    if has curl; then
        curl --silent --show-error --fail --location --retry 2 --connect-timeout 60 --speed-limit 1 --speed-time 60 --output "$2" "$1"
    else
        wget -q -O "$2" "$1"
    fi || die "cannot download $1; nothing is changed"
}

# The full archive, if the machine lacks a program or has those of an earlier full archive.
archive_ending() {
    for directory in "${INSTALL_CORACLE_BIN_DIR:-/usr/local/bin}" /opt/bin; do
        [ ! -e "$directory/../lib/coracle/VERSIONS" ] || { echo -full; return; }
    done
    has containerd && has runc && has nft || { echo -full; return; }
    case $(nft --version) in *" v0."* | *" v1.0.0 "*) echo -full ;; esac
}

# need PROGRAM PACKAGE: minimal systems lack even tar.
need() {
    ! has "$1" || return 0
    for manager in 'apt-get install' 'dnf install' 'zypper install' 'pacman --sync' 'apk add'; do
        ! has "${manager% *}" || die "$1 is missing, so nothing is changed: run \`$manager $2\`, and then this again"
    done
    die "$1 is missing, so nothing is changed: install $2, and then run this again"
}

download_and_install() {
    PATH=$PATH:/usr/local/sbin:/usr/local/bin:/usr/sbin:/sbin
    adopt_variables_of_k3s
    version=${INSTALL_CORACLE_VERSION:-$version} releases=${INSTALL_CORACLE_URL:-$releases}
    version=${version#v}
    case $version in *k3s*) die "$version is a version of k3s: give a version of Coracle, or leave it out" ;; esac
    [ -n "$version" ] && [ -n "$releases" ] ||
        die "coracle is missing beside install.sh: run it from the unpacked release archive, or set INSTALL_CORACLE_URL and INSTALL_CORACLE_VERSION"
    case $(uname -m) in
        x86_64) name=coracle-$version-linux-amd64 ;;
        aarch64 | arm64) name=coracle-$version-linux-arm64 ;;
        *) die "Coracle has no build for $(uname -m), only for x86_64 and aarch64" ;;
    esac
    has wget || need curl curl
    need tar tar
    need gzip gzip
    need sha256sum coreutils
    [ -z "${INSTALL_CORACLE_EXEC:-}" ] || need xargs findutils
    sudo=
    [ "$(id -u)" = 0 ] || [ -n "${DESTDIR:-}" ] || {
        has sudo || die "run as root"
        sudo="sudo --preserve-env=$(env | sed -nE 's/^((INSTALL_)?CORACLE_[A-Z0-9_]*|(HTTPS?|NO)_PROXY|(https?|no)_proxy)=.*/\1/p' | tr '\n' ,)LANG"
    }

    # /tmp may be small, or forbid programs.
    [ -n "${TMPDIR:-}" ] || [ ! -w /var/tmp ] || TMPDIR=/var/tmp
    scratch=$(mktemp -d "${TMPDIR:-/tmp}/coracle.XXXXXX")
    trap 'rm -rf "$scratch"' EXIT
    trap 'exit 1' HUP INT TERM
    file=$name$(archive_ending).tar.gz
    say "downloading $file"
    fetch "${releases%/}/download/v$version/$file.sha256" "$scratch/sum"
    fetch "${releases%/}/download/v$version/$file" "$scratch/$file"
    [ "$(sha256sum <"$scratch/$file" | cut -d ' ' -f 1)" = "$(cut -d ' ' -f 1 "$scratch/sum")" ] ||
        die "the download of $file is incomplete or damaged: its checksum differs; nothing is changed"
    tar -xzof "$scratch/$file" -C "$scratch" || die "cannot unpack $file in $scratch; set TMPDIR to a directory with more room"
    rm "$scratch/$file"

    # As for k3s, this variable may have quotation marks. xargs reads them, and runs nothing of the text.
    words=
    [ -z "${INSTALL_CORACLE_EXEC:-}" ] || words=$(printf '%s\n' "$INSTALL_CORACLE_EXEC" | xargs printf '%s\n') ||
        die "INSTALL_CORACLE_EXEC has an open quotation mark"
    set -f
    IFS='
'
    # shellcheck disable=SC2086 # a word on each line
    set -- $words "$@"
    unset IFS
    # Standard input may be this script, so the answer to a question comes from the terminal.
    input=/dev/null
    [ ! -t 2 ] || ! (exec </dev/tty) 2>/dev/null || input=/dev/tty
    # shellcheck disable=SC2086 # a list of words
    $sudo sh "$scratch/$name/install.sh" "$@" <"$input"
}

main() {
    # From a pipe, $0 is the shell.
    here=
    [ ! -f "$0" ] || [ "$(head -c 9 "$0")" != '#!/bin/sh' ] || here=$(cd "$(dirname "$0")" && pwd)
    for argument; do
        case $argument in --help | -h)
            [ -n "$here" ] || die "save install.sh to a file, and read its first lines"
            sed -n '2,/^[^#]/s/^# \{0,1\}//p' "$0"
            exit 0 ;;
        esac
    done

    if [ -n "$here" ] && [ -e "$here/coracle" ]; then
        install_with "$here/coracle" "${INSTALL_CORACLE_FROM:-$here}" "$@"
    elif [ -n "${INSTALL_CORACLE_FROM:-}" ]; then
        install_with "$INSTALL_CORACLE_FROM/coracle" "$INSTALL_CORACLE_FROM" "$@"
    else
        download_and_install "$@"
    fi
}

# The braces keep a download of this script that breaks off from running anything.
{ main "$@"; }
