#!/bin/sh
# Restarts the nodes of a cluster one at a time, waiting after each until it is safe to continue
# (docs/operations/running-a-cluster.md, "Rolling restart and upgrade").
#
#   rolling-restart.sh [--health HEALTH] STATUS RESTART NODE...
#
# STATUS is a "dqlite-node status" command. RESTART is a command that restarts $node, and returns after the old process
# has exited. The script gives up if the cluster is not ready after WAIT_SECONDS (default 3600).
#
# If an application embeds the nodes, pass HEALTH: a command that succeeds while the application on $node is serving.
# After each restart, it must succeed for every NODE for SETTLE_SECONDS (default 30) without interruption, so a release
# that cannot start, or crashes soon, reaches only one machine (docs/operations/deployment.md, "Embedded nodes").
#
# For an upgrade, RESTART stops the node, installs the release, and starts the node, in that order. Do not install on all
# machines first: a running node cannot start threads from another release's files.
#
#   rolling-restart.sh 'dqlite-node status -s LIST --secret-file cluster.secret' \
#     'ssh $node "systemctl stop dqlite-node && npm install --prefix /opt/dqlite-node PACKAGE && systemctl start dqlite-node"' NODE...
set -eu

health=
if [ "${1:-}" = --health ] && [ $# -ge 2 ]; then
  health=$2
  shift 2
fi
if [ $# -lt 3 ]; then
  echo "usage: $0 [--health 'curl -fsS http://\$node:8080/health'] 'dqlite-node status -s LIST --secret-file FILE' 'ssh \$node systemctl restart dqlite-node' NODE..." >&2
  echo 'To upgrade, the second command must stop the node, install the release, and start the node.' >&2
  exit 2
fi
for seconds in "${WAIT_SECONDS:-0}" "${SETTLE_SECONDS:-0}"; do
  case $seconds in
    *[!0-9]* | 0?*) echo "WAIT_SECONDS and SETTLE_SECONDS must be whole numbers, such as 30, not $seconds" >&2; exit 2 ;;
  esac
done
status=$1
restart=$2
shift 2

check() {
  sh -c "$status --restart-check" || return
  [ -n "$health" ] || return 0
  for instance in "$@"; do
    node=$instance sh -c "$health" > /dev/null || { echo "the application on $instance is not healthy"; return 1; }
  done
}

give_up() {
  echo "$1: no further node is restarted." >&2
  [ -z "$restarted" ] || echo "Restarted so far:$restarted. To roll back, start with the last of them." >&2
  exit "$2"
}

wait_until_ready() {
  deadline=$(($(date +%s) + ${WAIT_SECONDS:-3600}))
  shown=
  healthy_since=
  while :; do
    code=0
    output=$(check "$@" 2>&1) || code=$?
    [ "$output" = "$shown" ] || printf '%s\n' "$output"
    shown=$output
    now=$(date +%s)
    if [ "$code" -eq 0 ]; then
      healthy_since=${healthy_since:-$now}
      if [ $((now - healthy_since)) -ge "$settle_seconds" ]; then return 0; fi
    # 2: the command line is invalid. 127: the command does not exist.
    elif [ "$code" -eq 2 ] || [ "$code" -eq 127 ] || [ "$now" -ge "$deadline" ]; then
      give_up 'The cluster is not ready' 1
    else
      healthy_since=
    fi
    sleep 1
  done
}

restarted=
settle_seconds=0
wait_until_ready "$@"
[ -z "$health" ] || settle_seconds=${SETTLE_SECONDS:-30}
for node in "$@"; do
  echo "restarting $node"
  restarted="$restarted $node"
  node=$node sh -c "$restart" || give_up "The restart of $node failed" $?
  wait_until_ready "$@"
done
