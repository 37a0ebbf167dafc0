# Creates the database on the volume if that is empty, and runs it.
set -eu
PATH=$PATH:$(echo /usr/lib/postgresql/*/bin | tr ' ' :)
if [ ! -d data/cluster ]; then
  rm -rf data/new
  printenv PGPASSWORD | initdb --username "$PGUSER" --pwfile /dev/stdin --auth scram-sha-256 data/new
  echo "host all all all scram-sha-256" >>data/new/pg_hba.conf
  sync data/new/pg_hba.conf  # a power cut would lose what was appended, or the new name
  mv data/new data/cluster
  sync data
fi
exec postgres -D data/cluster -h '*' -k ''
