#!/bin/bash
# A rank without an MPI library. It prints "rank/size sum-of-all-ranks mapping". An argument says how the last one errs.
ask() { echo "cmd=$*" >&"$PMI_FD"; read -r answer <&"$PMI_FD"; }
get() { ask get "key=$1"; echo "${answer#*value=}"; }
[ "$PMI_RANK" = $((PMI_SIZE - 1)) ] && fault=$1

[ "$fault" = absent ] && exit 5
if [ "$fault" = pmix ]; then
    exec 9<>"/dev/tcp/127.0.0.1/${PMIX_SERVER_URI4##*:}"
    echo "$PMIX_NAMESPACE" >&9
    read -r <&9
    echo "runs alone"
fi

echo "a stranger" >"/dev/tcp/127.0.0.1/${PMIX_SERVER_URI4##*:}"
ask init pmi_version=1 pmi_subversion=1
[ "$fault" = leave ] && exit 0
[ "$fault" = abort ] && { ask abort exitcode=7; exit 7; }

ask put "key=rank$PMI_RANK" "value=$PMI_RANK"
ask barrier_in
[ "$fault" = desert ] && exit 0
[ "$1" = desert ] && exec sleep 900  # as if waiting for the last rank's message
[ "$1" = hurry ] && [ -z "$fault" ] && sleep 7  # longer than an aborted rank lives
for ((rank = 0; rank < PMI_SIZE; rank++)); do ((sum += $(get "rank$rank"))); done
echo "$PMI_RANK/$PMI_SIZE $sum $(get PMI_process_mapping)"
ask finalize
