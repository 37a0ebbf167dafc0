#!/bin/sh
#SBATCH --array=0-7 --time=2 --mem=64M --output=/dev/null
# One task of the array fails. Each tells the ledger where it has ended, and how.
sleep 5
status=0
[ "$SLURM_ARRAY_TASK_ID" != 5 ] || status=3
echo "effect ${SLURM_ARRAY_JOB_ID}_$SLURM_ARRAY_TASK_ID $(uname -n) $status" >>results/ledger
exit $status
