"""A tiny language model with Hugging Face's Trainer, which goes on where it was stopped; see docs/work/training.md."""

import os
import signal
from pathlib import Path

import torch
import torch.distributed as dist
from transformers import GPT2Config, GPT2LMHeadModel, Trainer, TrainerCallback, TrainingArguments, set_seed

OUT = Path("out")
LATEST = OUT / "latest"
"""Names the newest checkpoint that is complete. Trainer itself would also take a half-written one."""


def sync(*paths):
    for path in paths:
        descriptor = os.open(path, os.O_RDONLY)
        os.fsync(descriptor)
        os.close(descriptor)


class Resumable(TrainerCallback):
    """Saves and stops after SIGTERM, and notes each checkpoint that has reached the disks of all ranks."""

    is_told_to_stop = False

    def on_sigterm(self, *_):
        self.is_told_to_stop = True

    def on_train_begin(self, args, state, control, **_):
        signal.signal(signal.SIGTERM, self.on_sigterm)
        print("starts at step", state.global_step, flush=True)

    def on_step_end(self, args, state, control, **_):
        stop = torch.tensor(int(self.is_told_to_stop), device=args.device)
        if dist.is_initialized():
            dist.all_reduce(stop)  # the signals arrive at different moments, but all ranks stop after the same step
        if stop:
            control.should_save = control.should_training_stop = True

    def on_save(self, args, state, control, **_):
        folder = OUT / f"checkpoint-{state.global_step}"
        sync(*folder.iterdir(), folder, OUT)
        if dist.is_initialized():
            dist.barrier()

        if state.is_world_process_zero:
            draft = LATEST.with_suffix(".new")
            draft.write_text(str(folder))
            sync(draft)
            draft.replace(LATEST)
            sync(OUT)


set_seed(0)
config = GPT2Config(vocab_size=64, n_positions=16, n_embd=16, n_layer=1, n_head=2, bos_token_id=0, eos_token_id=0)
model = GPT2LMHeadModel(config)
data = [{"input_ids": tokens, "labels": tokens} for tokens in torch.randint(64, (200, 16))]
arguments = TrainingArguments(
    str(OUT), max_steps=300, save_steps=10, save_total_limit=3, use_cpu=True, disable_tqdm=True, report_to="none"
)

trainer = Trainer(model, arguments, train_dataset=data, callbacks=[Resumable()])
trainer.train(resume_from_checkpoint=LATEST.read_text() if LATEST.exists() else None)
torch.save(model.state_dict(), "model.pt")
