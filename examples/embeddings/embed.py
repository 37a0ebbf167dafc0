"""Embeds 2,000 texts with a model from Hugging Face, which each host is sent once.

    python embed.py vectors.npy            on the cluster
    python embed.py vectors.npy --local    in this process

The texts are the docstrings of Python's standard library. The hosts need the packages of requirements.txt, but no
access to Hugging Face.
"""

import argparse
import ast
import sysconfig
from collections.abc import Iterator
from concurrent.futures import as_completed
from itertools import islice
from pathlib import Path

import numpy as np
import torch
from transformers import AutoModel, AutoTokenizer

import mesos_actor

MODEL = "sentence-transformers/all-MiniLM-L6-v2"
TEXTS = 2_000
TEXTS_PER_CALL = 50

Tokens = dict[str, torch.Tensor]


def read_texts() -> Iterator[str]:
    """Yield the first paragraph of each function's docstring."""
    for path in sorted(Path(sysconfig.get_path("stdlib")).glob("*.py")):
        for node in ast.walk(ast.parse(path.read_bytes())):
            if isinstance(node, ast.FunctionDef) and (docstring := ast.get_docstring(node)):
                yield docstring.partition("\n\n")[0]


def embed(model: torch.nn.Module, tokens: Tokens) -> torch.Tensor:
    """Return a vector of length 1 for each text: the direction of the mean of its tokens' vectors."""
    with torch.no_grad():
        of_tokens = model(**tokens).last_hidden_state
    sums = (of_tokens * tokens["attention_mask"].unsqueeze(-1)).sum(dim=1)
    return torch.nn.functional.normalize(sums)


def embed_on_cluster(model: torch.nn.Module, batches: list[Tokens]) -> list[torch.Tensor]:
    """With `retries`, the calls of a host that is lost run again on another."""
    with mesos_actor.ClusterExecutor(mem=1536, retries=2) as pool:
        shared = pool.put(model)
        futures = [pool.submit(embed, shared, tokens) for tokens in batches]
        for done, _ in enumerate(as_completed(futures), start=1):
            print(f"{done} of {len(futures)} calls", flush=True)
        return [future.result() for future in futures]


def main() -> None:
    """Write the vectors to the file that the command line names."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("output", type=Path)
    parser.add_argument("--local", action="store_true", help="use no cluster")
    options = parser.parse_args()

    model = AutoModel.from_pretrained(MODEL)
    tokenizer = AutoTokenizer.from_pretrained(MODEL)
    texts = islice(read_texts(), TEXTS)
    batches = []
    while some := list(islice(texts, TEXTS_PER_CALL)):
        batches.append(dict(tokenizer(some, padding=True, truncation=True, max_length=48, return_tensors="pt")))

    parts = [embed(model, tokens) for tokens in batches] if options.local else embed_on_cluster(model, batches)
    vectors = torch.cat(parts).numpy()
    np.save(options.output, vectors)
    print(f"{len(vectors)} vectors are in {options.output}")


if __name__ == "__main__":
    main()
