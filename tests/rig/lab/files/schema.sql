-- Every instance of `web` runs this before it starts, so it takes a lock and can be repeated.
SELECT pg_advisory_xact_lock(1);
CREATE TABLE IF NOT EXISTS orders (id serial PRIMARY KEY, state text NOT NULL DEFAULT 'new');
