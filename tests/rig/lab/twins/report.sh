# Each line depends on something else of the shell that starts it.
echo "seed $SEED"
date -d '2026-03-01 09:00' +%s
printf 'Ärger\n' | wc -m
umask
ls ./*.py ./*.sh
