# Prints what a container sees. The arguments are the places of its volumes.
# shellcheck shell=sh
id
pwd
hostname
grep -E '^(Cap|NoNewPrivs|Seccomp:|Umask)' /proc/self/status
cat /proc/self/oom_score_adj /etc/hosts /etc/resolv.conf
tr '\0' '\n' </proc/$$/environ | sort
awk '{ for (at = 7; $at != "-"; at++) sub(/:.*/, "", $at); print "mount", $5, $6, $7, $(at + 1) }' /proc/self/mountinfo | sort
# shellcheck disable=SC2164 # the report must reach its last line
cd /sys/fs/cgroup
grep -s . cpu/cpu.shares cpu/cpu.cfs_quota_us memory/memory.limit_in_bytes memory/memory.memsw.limit_in_bytes pids/pids.max \
    cpu.weight cpu.max memory.max memory.swap.max memory.oom.group pids.max
find /etc/hosts /etc/resolv.conf /var/run/secrets "$@" -maxdepth 5 -exec stat -c '%n %F %a %u:%g' {} + 2>/dev/null | sort
[ $# = 0 ] || find "$@" -maxdepth 5 -type f ! -name '*token*' -size -4k -exec grep -sH . {} + 2>/dev/null | sort
echo "done"
