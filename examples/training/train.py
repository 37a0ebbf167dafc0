"""Data-parallel training that survives preemption. It knows nothing of mesos-actor; see docs/work/gangs.md.

Usage: train.py CHECKPOINT [STEPS]. Every host that may run rank 0 must see the checkpoint's directory.
"""

import hashlib
import signal
import sys
from pathlib import Path

import torch
import torch.distributed as dist

checkpoint, steps = Path(sys.argv[1]), int(sys.argv[2]) if sys.argv[2:] else 5_000
signals = []
for number in (signal.SIGTERM, signal.SIGUSR1):  # a preemption or a drain; the time limit is near
    signal.signal(number, lambda number, _frame: signals.append(number))

dist.init_process_group("gloo")  # reads RANK, WORLD_SIZE, MASTER_ADDR and MASTER_PORT
rank, size = dist.get_rank(), dist.get_world_size()
torch.manual_seed(0)
model = torch.nn.Sequential(torch.nn.Linear(16, 32), torch.nn.Tanh(), torch.nn.Linear(32, 1))
optimizer = torch.optim.SGD(model.parameters(), lr=0.01, momentum=0.9)

saved = [torch.load(checkpoint) if rank == 0 and checkpoint.exists() else None]
dist.broadcast_object_list(saved)
step = 0
if saved[0] is not None:
    step, weights, momentum = saved[0]
    model.load_state_dict(weights)
    optimizer.load_state_dict(momentum)
print(f"rank {rank} of {size} starts at step {step}", flush=True)

parallel = torch.nn.parallel.DistributedDataParallel(model)
stop = torch.zeros(1)
while step < steps and not stop:
    inputs = torch.randn(64, 16, generator=torch.Generator().manual_seed(step * size + rank))
    optimizer.zero_grad()
    torch.nn.functional.mse_loss(parallel(inputs), inputs.sin().sum(1, keepdim=True)).backward()
    optimizer.step()
    step += 1
    stop = torch.tensor([len(signals)])
    dist.all_reduce(stop)  # the signals arrive at different moments, but all stop after the same step
    if rank == 0 and (stop or step % 1_000 == 0):
        torch.save((step, model.state_dict(), optimizer.state_dict()), checkpoint.with_suffix(".new"))
        checkpoint.with_suffix(".new").replace(checkpoint)

dist.barrier()
dist.destroy_process_group()
if step < steps:
    sys.exit(75)  # asks to run again
print("weights", hashlib.sha256(repr([one.tolist() for one in model.parameters()]).encode()).hexdigest()[:16])
