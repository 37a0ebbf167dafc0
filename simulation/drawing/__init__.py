"""Draws trials from seeds. `trials.py` is the entry.

    days.py         a busy day: a full cluster, work that lasts, and the mishaps of a real machine room
    job_files.py    the batches, services, cron jobs and pools of such a day
    drills.py       a few jobs, and one mishap that is aimed at them
    interfaces.py   a short run with Slurm jobs, cron schedules, calls or a framework of Mesos' API
    pulls.py        a sequel to some drills: images that come slowly, late or never
    restores.py     work that goes on after a backup, and the restore of that backup
    storms.py       short work under many faults of messages, disks and processes
    short_work.py   the work of such a storm

tests/simulation/drawing/test_keys.py fails for a key of a job file, or an operator's order, that is never drawn here.

May import: `simulation/runs/trial.py`, and what that may.
"""
