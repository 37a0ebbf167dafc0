CREATE TABLE IF NOT EXISTS products (name text PRIMARY KEY);
INSERT INTO products VALUES ('tea'), ('coffee'), ('cocoa') ON CONFLICT DO NOTHING;

-- The id is the stream's, so a sale that is delivered twice is stored once.
CREATE TABLE IF NOT EXISTS sales (id text PRIMARY KEY, day date NOT NULL, product text NOT NULL, cents integer NOT NULL);

CREATE TABLE IF NOT EXISTS totals (
  day date,
  product text REFERENCES products,
  cents bigint NOT NULL,
  PRIMARY KEY (day, product)
);
