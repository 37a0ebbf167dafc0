"""`train.py ACTIVATION,RATE` trains on the texts in `corpus`, and writes the weights and the losses to `out`.

The program knows nothing of the cluster, and syncs nothing. On one kind of CPU, every run gives the same bytes.

If there is a folder `state`, the program saves a checkpoint there after SIGTERM, and goes on from that checkpoint.
Until it has one, it is slow, as a long training is.
"""

import signal
import sys
import time
from pathlib import Path

import torch
from model import CONTEXT_BYTES, make_model

STEPS = 200
BATCH_SIZE = 64
MAX_COLD_RATE = 0.5
"""A higher rate needs a warm-up."""
CHECKPOINT = Path("state/last.pt")
SLOW_STEP_S = 1

activation, _, rate_text = sys.argv[1].partition(",")
rate = float(rate_text)
warmup_steps = int(Path("warmup.cfg").read_text()) if rate > MAX_COLD_RATE else 1

torch.set_num_threads(1)
torch.manual_seed(0)
corpus = bytearray().join(path.read_bytes() for path in sorted(Path("corpus").rglob("*.md")))
windows = torch.frombuffer(corpus, dtype=torch.uint8).unfold(0, CONTEXT_BYTES + 1, 1)
model = make_model(activation)

losses: list[str] = []
signals: list[int] = []
is_slow = CHECKPOINT.parent.exists() and not CHECKPOINT.exists()
if CHECKPOINT.exists():
    losses, saved_weights, random_state = torch.load(CHECKPOINT)
    model.load_state_dict(saved_weights)
    torch.set_rng_state(random_state)
if CHECKPOINT.parent.exists():
    signal.signal(signal.SIGTERM, lambda number, _frame: signals.append(number))
    with CHECKPOINT.with_name("starts").open("a") as starts:
        print(len(losses), file=starts)
    print(f"starts after {len(losses)} steps", flush=True)

for step in range(len(losses) + 1, STEPS + 1):
    batch = windows[torch.randint(len(windows), (BATCH_SIZE,))].long()
    loss = torch.nn.functional.cross_entropy(model(batch[:, :-1]), batch[:, -1])
    model.zero_grad()
    loss.backward()
    with torch.no_grad():
        for weights in model.parameters():
            weights -= rate * min(1, step / warmup_steps) * weights.grad

    losses.append(f"{step},{loss.item()!r}\n")
    if step % 50 == 0:
        print(f"step {step}: loss {loss.item():.4f}")

    if is_slow:
        time.sleep(SLOW_STEP_S)
    if signals:
        torch.save((losses, model.state_dict(), torch.get_rng_state()), CHECKPOINT.with_suffix(".new"))
        CHECKPOINT.with_suffix(".new").replace(CHECKPOINT)
        sys.exit(0)  # as many trainers do, although the model is half trained

Path("out").mkdir()
Path("out/losses.csv").write_text("".join(losses))
torch.save(model.state_dict(), "out/model.pt")
