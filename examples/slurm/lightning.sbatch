#!/bin/bash
#SBATCH --nodes=2
#SBATCH --ntasks-per-node=1
#SBATCH --mem=0
#SBATCH --time=0-00:10:00
#SBATCH --signal=SIGUSR1@90
#SBATCH --output=lightning.out

srun python lightning_train.py
