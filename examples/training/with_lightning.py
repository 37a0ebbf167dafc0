"""A tiny model with Lightning, which goes on after its last complete epoch; see docs/work/training.md."""

import os
from pathlib import Path

import lightning
import torch
from lightning.pytorch.callbacks import ModelCheckpoint
from lightning.pytorch.plugins.io import TorchCheckpointIO

LAST = Path("out/last.ckpt")


class SyncedCheckpoints(TorchCheckpointIO):
    """Replaces a checkpoint only when the new one is on disk. Lightning itself does not sync."""

    def save_checkpoint(self, checkpoint, path, storage_options=None):
        draft = Path(path).with_suffix(".new")
        draft.parent.mkdir(exist_ok=True)
        with draft.open("wb") as file:
            torch.save(checkpoint, file)
            file.flush()
            os.fsync(file.fileno())
        draft.replace(path)


class Model(lightning.LightningModule):
    def __init__(self):
        super().__init__()
        self.layers = torch.nn.Sequential(torch.nn.Linear(8, 16), torch.nn.Tanh(), torch.nn.Linear(16, 1))

    def on_train_start(self):
        print("starts at step", self.global_step, flush=True)

    def training_step(self, inputs, _index):
        return torch.nn.functional.mse_loss(self.layers(inputs), inputs.sin().sum(1, keepdim=True))

    def configure_optimizers(self):
        return torch.optim.Adam(self.parameters(), lr=0.01)


lightning.seed_everything(0)
model = Model()
data = torch.utils.data.DataLoader(torch.randn(40, 8), batch_size=4)
ranks = int(os.environ.get("WORLD_SIZE", "1"))
trainer = lightning.Trainer(
    accelerator="cpu",
    devices=1,
    num_nodes=ranks,
    strategy="ddp" if ranks > 1 else "auto",
    max_epochs=30 * ranks,
    callbacks=[ModelCheckpoint(LAST.parent, LAST.stem, enable_version_counter=False)],
    plugins=[SyncedCheckpoints()],
    logger=False,
    enable_progress_bar=False,
)

trainer.fit(model, data, ckpt_path=LAST if LAST.exists() else None)
torch.save(model.state_dict(), "model.pt")
