CREATE TABLE account (
    id INTEGER PRIMARY KEY,
    name TEXT NOT NULL UNIQUE,
    balance INTEGER NOT NULL CHECK (balance >= 0)
) STRICT;

CREATE TABLE transfer (
    id INTEGER PRIMARY KEY,
    payer INTEGER NOT NULL REFERENCES account,
    payee INTEGER NOT NULL REFERENCES account CHECK (payee <> payer),
    amount INTEGER NOT NULL CHECK (amount > 0)
) STRICT;
