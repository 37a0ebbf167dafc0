"""A small language model, which guesses a text's next byte from the bytes before it."""

from torch import nn

CONTEXT_BYTES = 12
EMBEDDING_WIDTH = 24
HIDDEN_WIDTH = 512


def make_model(activation: str) -> nn.Module:
    activations = {"relu": "ReLU", "tanh": "Tanh", "gelu": "GELU", "silu": "SiLU"}
    return nn.Sequential(
        nn.Embedding(256, EMBEDDING_WIDTH),
        nn.Flatten(),
        nn.Linear(CONTEXT_BYTES * EMBEDDING_WIDTH, HIDDEN_WIDTH),
        getattr(nn, activations[activation])(),
        nn.Linear(HIDDEN_WIDTH, 256),
    )
