# Creates the database on the volume if that is empty, and runs it.
set -eu
PATH=$PATH:$(echo /usr/lib/postgresql/*/bin | tr ' ' :)
if [ ! -d data/cluster ]; then
  rm -rf data/new
  printenv PGPASSWORD | initdb --username "$PGUSER" --pwfile /dev/stdin --auth scram-sha-256 data/new
  echo "host all all all scram-sha-256" >>data/new/pg_hba.conf
  mv data/new data/cluster
fi
exec postgres -D data/cluster -h '*' -k ''
