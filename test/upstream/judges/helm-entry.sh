#!/bin/sh
# A stand-in for the script of the image klipper-helm: the same variables, arguments and files, around the real Helm.
set -eu
release="$NAME --namespace $TARGET_NAMESPACE"
# shellcheck disable=SC2086
if [ "$1" = delete ]; then exec helm uninstall $release --ignore-not-found; fi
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
exec helm upgrade --install $release "$CHART" "$@"
