"""What users type, aimed at the places where a task differs from their shell. `on` means nothing at home, and `run` or
`submit` with `--workdir .` on the cluster."""

from typing import NamedTuple


class Situation(NamedTuple):
    typed: str
    setup: str = ""
    """Makes the project's files."""
    results: tuple[str, ...] = ()
    """The declared files."""
    folders: tuple[str, ...] = ()
    """The declared folders."""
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

FOLDER = {
    "the project's own tools": Situation(
        "PATH=$PWD/tools:$PATH on sh -c 'printf \"#!/bin/sh\\necho new\" >tools/sort; sort'",
        "mkdir tools; printf '#!/bin/sh\\necho old' >tools/sort; chmod +x tools/sort",
    ),
    "times": Situation("on ls -t a b c", "touch -d 2020-01-02 a; touch -d 2020-01-03 b; touch -d 2020-01-01 c"),
    "modes": Situation("on stat -c '%n %a' a b d", "touch a b; mkdir d; chmod 444 a; chmod 775 b; chmod 770 d"),
    "an empty folder": Situation("on sh -c 'echo 1 >out/x && cat out/x'", "mkdir out"),
    "a link that leads outside": Situation("on cat data/a", "mkdir ../data; echo 1 >../data/a; ln -s ../data data"),
    "the folder's name": Situation(
        """on sh -c 'basename "$PWD"; basename "$(pwd -P)"; cat project/a ../project/b'""",
        "mkdir project; echo 1 >project/a; echo 2 >b",
    ),
    "the name of a link to the folder": Situation(
        """cd ../link; on sh -c 'basename "$PWD"'""", "ln -s project ../link"
    ),
    "a path that leads up from a subfolder": Situation(
        "on env -C src cat ../data", "mkdir src; echo in >data; echo out >../data"
    ),
    "only the user's files": Situation("on ls -A", "touch a .b"),
}

STREAMS = {
    "a stream by its name": Situation("on sh -c 'echo first; echo second >/dev/stdout; echo third'"),
    "joined streams": Situation("on sh -c 'echo 1; echo 2 >&2; echo 3' 2>&1 | grep -x '[0-9]'", ways=("run",)),
    "a loop around it": Situation("""while read -r n; do on echo "$n"; done <list""", "seq 2 >list", ways=("submit",)),
}

RESULTS = {
    "the result of a failure": Situation("on sh -c 'echo 1 failed >report; exit 1'", results=("report",)),
    "the times of a folder": Situation(
        "on sh -c 'mkdir out; echo 1 >out/a; echo 2 >out/b; touch -d @1600000000 out/a; touch -d @1500000000 out/b'"
        "; stat -c %Y out/*",
        folders=("out",),
    ),
}

SITUATIONS = SHELL | FOLDER | STREAMS | RESULTS
