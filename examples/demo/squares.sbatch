#!/bin/bash
#SBATCH --job-name=squares
#SBATCH --array=1-3
#SBATCH --output=square-%a.txt
srun echo "$SLURM_ARRAY_TASK_ID squared is $((SLURM_ARRAY_TASK_ID ** 2)), says $SLURMD_NODENAME"
