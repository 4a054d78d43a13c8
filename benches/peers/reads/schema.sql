-- The data of `bank bench --queries` in PostgreSQL: :users users, each with two accounts, a reservation and twenty lines.
-- User n has the accounts 2n and 2n + 1. Each read needs one index and no join.
CREATE TABLE account (
    id bigint PRIMARY KEY,
    name text COLLATE "C" NOT NULL UNIQUE,
    currency text NOT NULL DEFAULT 'EUR',
    balance bigint NOT NULL DEFAULT 0,
    overdraft bigint,
    state text NOT NULL DEFAULT 'open',
    entries bigint NOT NULL
) WITH (fillfactor = 90);

CREATE TABLE hold (
    payer bigint,
    key text,
    payee bigint NOT NULL,
    amount bigint NOT NULL,
    made timestamptz NOT NULL DEFAULT now(),
    until timestamptz NOT NULL,
    PRIMARY KEY (payer, key)
);

CREATE TABLE transfer (
    payer bigint NOT NULL,
    key text NOT NULL,
    payee bigint NOT NULL,
    amount bigint NOT NULL,
    reference text COLLATE "C",
    made timestamptz NOT NULL DEFAULT now()
);

CREATE TABLE entry (
    account bigint NOT NULL,
    number bigint NOT NULL,
    other bigint NOT NULL,
    amount bigint NOT NULL,
    balance bigint NOT NULL,
    key text NOT NULL,
    reference text,
    made timestamptz NOT NULL DEFAULT now()
);

CREATE FUNCTION prefix(bigint) RETURNS text LANGUAGE sql IMMUTABLE
    RETURN 'user:' || lpad($1::text, 8, '0') || ':';

INSERT INTO account (id, name, entries)
    SELECT 2 * n + side, prefix(n) || (ARRAY['main', 'savings'])[side + 1] || '/EUR', 20 - 20 * side
    FROM generate_series(0, 1) AS side, generate_series(0, :users - 1) AS n ORDER BY side, n;

INSERT INTO hold (payer, key, payee, amount, until)
    SELECT 2 * n, 'card', 2 * n + 1, 1, now() + interval '1 day' FROM generate_series(0, :users - 1) AS n;

-- In each of ten rounds, every user pays once and is paid once. The lines of an account therefore lie far apart.
INSERT INTO transfer (payer, key, payee, amount, reference)
    SELECT 2 * n, round, 2 * ((n + 1 + (:users - 1) * round / 10) % :users), 1, 'order-' || n || '-' || round
    FROM generate_series(0, 9) AS round, generate_series(0, :users - 1) AS n ORDER BY round, n;

INSERT INTO entry (account, number, other, amount, balance, key, reference)
    SELECT line.*, key, reference
    FROM transfer, LATERAL (
        VALUES (payer, 2 * key::bigint + 1, payee, -1, -1), (payee, 2 * key::bigint + 2, payer, 1, 0)
    ) AS line;

ALTER TABLE transfer ADD PRIMARY KEY (payer, key);
ALTER TABLE entry ADD PRIMARY KEY (account, number);
CREATE INDEX ON transfer (reference) WHERE reference IS NOT NULL;

-- Rows are locked in the order of their numbers, so that two payments never wait for each other.
CREATE FUNCTION pay(new_key text, sender bigint, receiver bigint) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    side record;
    changed account;
BEGIN
    INSERT INTO transfer (payer, key, payee, amount) VALUES (sender, new_key, receiver, 1);
    FOR side IN SELECT * FROM (VALUES (sender, receiver, -1), (receiver, sender, 1)) AS v (id, other, change) ORDER BY id
    LOOP
        UPDATE account SET balance = balance + side.change, entries = entries + 1
            WHERE id = side.id RETURNING * INTO STRICT changed;
        INSERT INTO entry (account, number, other, amount, balance, key)
            VALUES (side.id, changed.entries, side.other, side.change, changed.balance, new_key);
    END LOOP;
END
$$;

VACUUM ANALYZE;
