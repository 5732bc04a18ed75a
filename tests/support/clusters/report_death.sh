# report_death NAME: logs the death of the previous command by a signal, as a node's main process does for its daemons.
report_death() {
    status=$?
    [ $status -le 128 ] || echo "daemon $1 was killed by signal $((status - 128))" >&2
}
