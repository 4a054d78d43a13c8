-- A bank in PostgreSQL with the duties of named accounts: accounts 1 to :accounts, opened with :balance units each.
-- A transfer has a unique key, and leaves an entry with the new balance in the history of both accounts.
-- Only the functions below write, so the tables do without the cost of foreign keys.
CREATE TABLE account (
    id bigint PRIMARY KEY,
    balance bigint NOT NULL CHECK (balance >= 0),
    entries bigint NOT NULL DEFAULT 0
) WITH (fillfactor = 30);

CREATE TABLE transfer (
    sender bigint NOT NULL,
    receiver bigint NOT NULL CHECK (receiver <> sender),
    amount bigint NOT NULL CHECK (amount > 0),
    made timestamptz NOT NULL DEFAULT now(),
    key text PRIMARY KEY
);

-- The primary key is the index by account.
CREATE TABLE entry (
    account bigint,
    number bigint,
    amount bigint NOT NULL,
    balance bigint NOT NULL CHECK (balance >= 0),
    key text NOT NULL,
    PRIMARY KEY (account, number)
);

INSERT INTO account SELECT id, :balance FROM generate_series(1, :accounts) AS id;

-- Rows are locked in the order of their numbers, so that two transfers never wait for each other.
CREATE FUNCTION transfer(new_key text, payer bigint, payee bigint, units bigint) RETURNS text LANGUAGE plpgsql AS $$
DECLARE
    debited account;
    credited account;
BEGIN
    INSERT INTO transfer (key, sender, receiver, amount) VALUES (new_key, payer, payee, units) ON CONFLICT DO NOTHING;
    IF NOT FOUND THEN
        RETURN 'duplicate';
    END IF;
    IF payee < payer THEN
        PERFORM FROM account WHERE id = payee FOR NO KEY UPDATE;
    END IF;
    UPDATE account SET balance = balance - units, entries = entries + 1
        WHERE id = payer AND balance >= units RETURNING * INTO debited;
    IF NOT FOUND THEN
        DELETE FROM transfer WHERE key = new_key;
        RETURN 'insufficient-balance';
    END IF;
    UPDATE account SET balance = balance + units, entries = entries + 1
        WHERE id = payee RETURNING * INTO STRICT credited;
    INSERT INTO entry VALUES
        (payer, debited.entries, -units, debited.balance, new_key),
        (payee, credited.entries, units, credited.balance, new_key);
    RETURN 'committed';
END
$$;

-- Makes a batch of transfers with a few statements, and returns the outcome of each. Every account is updated once.
-- If an account would be overdrawn on the way, or a key is not new, the transfers are made one by one instead.
CREATE FUNCTION transfer_all(keys text[], payers bigint[], payees bigint[], units bigint[]) RETURNS text[]
LANGUAGE plpgsql AS $$
BEGIN
    BEGIN
        -- This needs no account, so it overlaps with the batch that holds the locks.
        INSERT INTO transfer (key, sender, receiver, amount)
            SELECT * FROM unnest(keys, payers, payees, units) ORDER BY 1;
        PERFORM FROM account WHERE id IN (SELECT unnest(payers || payees)) ORDER BY id FOR NO KEY UPDATE;
        WITH leg AS (
            SELECT side.*, key, place
            FROM unnest(keys, payers, payees, units) WITH ORDINALITY AS asked (key, payer, payee, amount, place),
                LATERAL (VALUES (payer, -amount), (payee, amount)) AS side (id, change)
        ), written AS (
            -- The entries of an unknown account have no number, so they end the batch with an error.
            INSERT INTO entry
                SELECT id, entries + row_number() OVER so_far, change, balance + sum(change) OVER so_far, key
                FROM leg LEFT JOIN account USING (id)
                WINDOW so_far AS (PARTITION BY id ORDER BY place ROWS UNBOUNDED PRECEDING)
        )
        UPDATE account SET balance = balance + net.change, entries = entries + net.legs
            FROM (SELECT id, sum(change) AS change, count(*) AS legs FROM leg GROUP BY id) AS net
            WHERE account.id = net.id;
        RETURN array_fill('committed'::text, ARRAY[cardinality(keys)]);
    EXCEPTION WHEN check_violation OR unique_violation THEN
        PERFORM FROM account WHERE id IN (SELECT unnest(payers || payees)) ORDER BY id FOR NO KEY UPDATE;
        RETURN ARRAY(
            SELECT transfer(key, payer, payee, amount)
            FROM unnest(keys, payers, payees, units) AS asked (key, payer, payee, amount)
        );
    END;
END
$$;

VACUUM ANALYZE account;
