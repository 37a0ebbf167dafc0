"""What users type, aimed at the places where a task differs from their shell. `on` means nothing at home, and `run` or
`submit` with `--workdir .` on the cluster."""

from __future__ import annotations

from typing import NamedTuple


class Situation(NamedTuple):
    typed: str
    setup: str = ""
    """Makes the project's files."""
    results: tuple[str, ...] = ()
    """The declared files."""
    ways: tuple[str, ...] = ("run", "submit")


SHELL = {
    "a variable before the command": Situation("SEED=7 RANK=16 on sh -c 'echo ${SEED-0} ${RANK-0}'"),
    "odd values": Situation("""export A='{{ copy }} $PORT0' B=$'two\\nlines' C=; on sh -c 'echo "$A|$B|${C-unset}"'"""),
    "an exported function": Situation("twice() { echo $1$1; }; export -f twice; on bash -c 'twice ab'"),
    "no locale": Situation("unset LANG; on sh -c 'wc -m <words'", "echo Ärger >words"),
    "a locale": Situation("LANG=C.UTF-8 on sh -c 'wc -m <words'", "echo Ärger >words"),
    "a locale that is missing at home": Situation("LANG=xx_XX.UTF-8 on wc -m words", "echo Ärger >words"),
    "a time zone": Situation("TZ=CET-1CEST on date -d @1720000000 '+%H %Z'"),
    "a umask": Situation("umask 027; on sh -c 'umask; touch new; stat -c %a new'"),
    "higher limits": Situation("ulimit -Ss 65536; ulimit -Sc 5; on bash -c 'ulimit -s; ulimit -c'"),
    "no limit": Situation("ulimit -Ss unlimited; on bash -c 'ulimit -s'"),
    "a variable with the folder's path": Situation(
        """DATA=$PWD/data on sh -c 'echo new >data/b; cat "$DATA"/*'""", "mkdir data; echo old >data/a"
    ),
    "a search path": Situation("PYTHONPATH=src on python3 -m tool", "mkdir src; echo 'print(5)' >src/tool.py"),
    "the user's own program": Situation(
        "PATH=$HOME/bin:$PATH on sh -c 'sort; mine'",
        "mkdir ~/bin; for n in sort mine; do printf '#!/bin/sh\\necho my %s\\n' $n >~/bin/$n; done; chmod +x ~/bin/*",
    ),
    "words are no template": Situation(
        """on printf '%s\\n' '{{ copy }}' '{{ port.0 }}' '{{x}}' '$HOST' '${PORT0}' '{{ "$" }}' '{{{ copy }}}'"""
    ),
    "a script is no template": Situation("""on sh -c 'echo "{{ copy }}" {{ host.name }}'"""),
}

SITUATIONS = SHELL
