#!/usr/bin/env bash
# Lightning 2.6.6: a training that is bounded by `max_steps` alone, and resumes from a checkpoint of an epoch's end,
# trains on the first batch twice. All later epochs are shifted, so its weights differ from an undisturbed run's.
#
# The checkpoint is one that ModelCheckpoint writes by default. With `max_epochs` in place of `max_steps`, the same
# checkpoint resumes correctly.
#
# Seen, with three batches an epoch: after the first epoch, 0 0 1 2 0 1 in place of 0 1 2 0 1 2.
set -euo pipefail
dir=$(mktemp -d); trap 'rm -rf "$dir"' EXIT
python3 -m venv "$dir/venv"
"$dir/venv/bin/pip" install --quiet --disable-pip-version-check --no-compile torch==2.13.0 lightning==2.6.6
cat > "$dir/resume.py" <<'P'
import logging
import warnings

import lightning
import torch
from lightning.pytorch.callbacks import ModelCheckpoint

warnings.simplefilter("ignore")
logging.disable(logging.INFO)


class Model(lightning.LightningModule):
    def __init__(self):
        super().__init__()
        self.layer = torch.nn.Linear(1, 1)
        self.batches = []

    def training_step(self, batch, _index):
        self.batches.append(int(batch))
        return self.layer(batch).sum()

    def configure_optimizers(self):
        return torch.optim.SGD(self.parameters(), lr=0.01)


def train(folder, resume=None, **bound):
    model = Model()
    saver = ModelCheckpoint(folder, filename="{epoch}", save_top_k=-1)
    quiet = {"logger": False, "enable_progress_bar": False, "enable_model_summary": False}
    data = torch.utils.data.DataLoader(torch.arange(3.0).reshape(3, 1))
    lightning.Trainer(callbacks=[saver], **quiet, **bound).fit(model, data, ckpt_path=resume)
    return model.batches


assert train("first", max_steps=9) == [0, 1, 2] * 3
seen = train("steps", "first/epoch=0.ckpt", max_steps=9), train("epochs", "first/epoch=0.ckpt", max_epochs=3)
print("resumed with max_steps: %s; with max_epochs: %s" % seen)
assert seen == ([0, 0, 1, 2, 0, 1], [0, 1, 2, 0, 1, 2]), "this behaves in another way now"
P
cd "$dir" && timeout 300 venv/bin/python resume.py
