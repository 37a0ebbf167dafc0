"""submitit's examples: a job, an array, a job of several tasks, and one that is requeued at its time limit."""

import time

import submitit


def add(a: int, b: int) -> int:
    return a + b


def ranks() -> tuple[int, int]:
    environment = submitit.JobEnvironment()
    return environment.node, environment.global_rank


class Training(submitit.helpers.Checkpointable):
    """Its first run would outlast the time limit. submitit then saves the object, and requeues the job."""

    def __init__(self) -> None:
        self.runs = 0

    def __call__(self) -> str:
        self.runs += 1
        print("training")
        if self.runs == 1:
            time.sleep(120)
        return f"{self.runs} runs"


executor = submitit.AutoExecutor(folder="logs")  # chooses Slurm because it finds `srun`
executor.update_parameters(timeout_min=1, slurm_signal_delay_s=52)  # the warning comes after 8 s
training = executor.submit(Training())
while "training" not in (training.stdout() or "") and not training.done():
    time.sleep(0.1)

executor.update_parameters(timeout_min=5, slurm_signal_delay_s=90, slurm_array_parallelism=2)
job = executor.submit(add, 5, 7)
array = executor.map_array(add, [1, 2, 3], [10, 20, 30])
executor.update_parameters(nodes=2, tasks_per_node=2)
tasks = executor.submit(ranks)

print("job:", job.result())
print("array:", [one.result() for one in array])
print("tasks:", tasks.results())
print("training:", training.result())
print("timed out:", (training.stdout() or "").count("Job has timed out"))
