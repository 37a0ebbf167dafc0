-- Runs once for each deployment. A batch's task runs again if its host is lost, so this can safely be repeated.
SELECT pg_advisory_xact_lock(1);
CREATE TABLE IF NOT EXISTS orders (id serial PRIMARY KEY, state text NOT NULL DEFAULT 'new');
