#!/bin/sh
# A stand-in for the script of the image klipper-helm: the same variables, arguments and files, around the real Helm.
# Like that script, it ends with 0 after a failed uninstall, and after a failed upgrade under the policy retry.
set -eu
release="$NAME --namespace $TARGET_NAMESPACE"
# shellcheck disable=SC2086
if [ "$1" = delete ]; then helm uninstall $release || true; exit; fi
shift
if [ -f "/chart/$NAME.tgz.base64" ]; then
    CHART=/tmp/chart.tgz
    base64 -d "/chart/$NAME.tgz.base64" >$CHART
elif [ -n "$REPO" ]; then
    helm repo add "$NAME" "$REPO"
fi
for file in /config/*.yaml; do
    [ ! -f "$file" ] || set -- "$@" --values "$file"
done
# shellcheck disable=SC2086
if helm status $release 2>/dev/null | grep -q '^STATUS: failed'; then
    case $FAILURE_POLICY in
        retry) helm upgrade $release "$CHART" "$@" || true; exit ;;
        reinstall) helm uninstall $release ;;
        *) echo "the release has failed, and the policy is $FAILURE_POLICY"; exit 1 ;;
    esac
fi
# shellcheck disable=SC2086
exec helm upgrade --install $release "$CHART" "$@"
