"""Lightning fits a line on two nodes. It finds its peers in the variables that `srun` sets; see lightning.sbatch."""

import lightning
import torch
from torch.utils.data import DataLoader, TensorDataset


class Line(lightning.LightningModule):
    def __init__(self) -> None:
        super().__init__()
        self.layer = torch.nn.Linear(1, 1, bias=False)

    def training_step(self, batch: list[torch.Tensor]) -> torch.Tensor:
        return torch.nn.functional.mse_loss(self.layer(batch[0]), batch[1])

    def configure_optimizers(self) -> torch.optim.Optimizer:
        return torch.optim.SGD(self.parameters(), lr=0.5)


x, model = torch.linspace(-1, 1, 64).unsqueeze(1), Line()
trainer = lightning.Trainer(
    accelerator="cpu", devices=1, num_nodes=2, strategy="ddp", max_epochs=5, enable_progress_bar=False
)
trainer.fit(model, DataLoader(TensorDataset(x, 3 * x), batch_size=4))
print(f"node {trainer.node_rank} of {trainer.world_size}: slope {model.layer.weight.item():.2f}")
