"""`train.py ACTIVATION,RATE` trains on the texts in `corpus`, and writes the weights and the losses to `out`.

The program knows nothing of the cluster, and syncs nothing. On one kind of CPU, every run gives the same bytes.
"""

import sys
from pathlib import Path

import torch  # pyright: ignore[reportMissingImports]  # only the image has it
from model import CONTEXT_BYTES, make_model

STEPS = 200
BATCH_SIZE = 64
MAX_COLD_RATE = 0.5
"""A higher rate needs a warm-up."""

activation, _, rate_text = sys.argv[1].partition(",")
rate = float(rate_text)
warmup_steps = int(Path("warmup.cfg").read_text()) if rate > MAX_COLD_RATE else 1

torch.set_num_threads(1)
torch.manual_seed(0)
corpus = bytearray().join(path.read_bytes() for path in sorted(Path("corpus").rglob("*.md")))
windows = torch.frombuffer(corpus, dtype=torch.uint8).unfold(0, CONTEXT_BYTES + 1, 1)
model = make_model(activation)

losses = []
for step in range(1, STEPS + 1):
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

Path("out").mkdir()
Path("out/losses.csv").write_text("".join(losses))
torch.save(model.state_dict(), "out/model.pt")
