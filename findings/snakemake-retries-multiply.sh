#!/usr/bin/env bash
# Snakemake 9.27.2: with a cluster executor, a rule with `retries: 2` runs its command six times, not three.
#
# Each submitted job is a second Snakemake, started with `--retries 0` because "retries are handled by the main process".
# A rule's own `retries:` overrides that option, so the inner Snakemake retries too, inside the job. It also counts
# `attempt` up and evaluates the resources again, although the cluster has granted only those of the submitted attempt.
# So a command that is told `resources.mem_mb` gets a larger number than its allocation.
#
# Seen, as "submission:mem_mb of the command", with mem_mb = 100 * attempt:
#   retries: 2 in the rule           1:100 1:200 1:300 2:200 2:300 3:300
#   --retries 2 on the command line  1:100 2:200 3:300
set -euo pipefail
dir=$(mktemp -d); trap 'rm -rf "$dir"' EXIT; cd "$dir"
python3 -m venv venv
venv/bin/pip install --quiet --disable-pip-version-check snakemake==9.27.2 snakemake-interface-executor-plugins==9.4.0 \
  snakemake-executor-plugin-cluster-generic==1.0.9
export HOME=$dir
# A batch system that numbers its jobs.
cat > submit <<'P'
#!/bin/sh
echo >> submissions
SUBMISSION=$(wc -l < submissions) sh "$1" > /dev/null 2>&1 &
echo $!
P
chmod +x submit

# runs DIRECTIVE OPTION...: prints the runs of a command that always fails.
runs() {
  rm -rf .snakemake submissions runs
  cat > Snakefile <<P
rule fails:
    output: "never"
    $1
    resources: mem_mb=lambda wildcards, attempt: 100 * attempt
    shell: "echo \$SUBMISSION:{resources.mem_mb} >> runs; false"
P
  venv/bin/snakemake --executor cluster-generic --cluster-generic-submit-cmd ./submit --jobs 1 \
    --seconds-between-status-checks 1 "${@:2}" > log 2>&1 || true
  xargs < runs
}

in_rule=$(runs "retries: 2") by_option=$(runs "" --retries 2)
echo "retries: 2 in the rule: $in_rule; --retries 2: $by_option"
[ "$in_rule" = "1:100 1:200 1:300 2:200 2:300 3:300" ] && [ "$by_option" = "1:100 2:200 3:300" ] ||
  { echo "this behaves in another way now" >&2; exit 1; }
