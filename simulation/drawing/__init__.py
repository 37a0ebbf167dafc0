"""Generators of random trials: each turns a seed into a simulated cluster, a workload and faults. `trials.py` is the
entry point.

    days.py         a busy day: a full cluster, work that lasts, and the faults of a real machine room
    job_files.py    the batches, services, cron jobs and pools of such a day
    interfaces.py   a short run with Slurm jobs, cron schedules, calls or a framework of Mesos' API
    guests.py       other people's frameworks, which declare no demand, beside a sweep
    scenes.py       a few such jobs on two hosts, with half of the features and several faults
    queues.py       a few jobs that contend for capacity, and nothing else: `mesos-actor sim --queues`
    tiny_runs.py    a few plain jobs and one aimed fault; the search plays two of these after the trial of each seed
    file_details.py   the further keys of a scene's files, and the mistakes of their drafts
    marathon_apps.py  a scene's services that were imported from Marathon
    pulls.py        a sequel to some scenes: images that come slowly, late or never
    restores.py     work that goes on after a backup, and the restore of that backup
    bad_days.py     faults for somebody's own job files
    storms.py       short work under many faults of messages, disks and processes
    short_work.py   the work of such a storm

tests/simulation/drawing/test_keys.py fails for a key of a job file, or an operator's request, that is never drawn here.

May import: `simulation/runs/trial.py`, and what that may.
"""
