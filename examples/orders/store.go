package main

import (
	"context"
	"database/sql"
	"errors"

	_ "modernc.org/sqlite" // SQLite in pure Go: no C compiler, nothing to install
)

// Each order stores two fences: fence for the last write and seen for the last
// read. Without seen, an older holder could write between a newer holder's read
// and write, and both would charge.
const schema = `CREATE TABLE orders (
	id      TEXT PRIMARY KEY,
	charges INTEGER NOT NULL DEFAULT 0,
	seen    INTEGER NOT NULL DEFAULT 0,
	fence   INTEGER NOT NULL DEFAULT 0
)`

var errStale = errors.New("stale fence: a newer holder has read or written the order")

// A store counts the charges of each order.
type store struct{ db *sql.DB }

// openStore creates a database in memory.
func openStore(ctx context.Context, orders []string) (*store, error) {
	db, err := sql.Open("sqlite", ":memory:")
	if err != nil {
		return nil, err
	}
	db.SetMaxOpenConns(1) // each connection would have its own database
	_, err = db.ExecContext(ctx, schema)
	for i := 0; err == nil && i < len(orders); i++ {
		_, err = db.ExecContext(ctx, `INSERT INTO orders (id) VALUES (?)`, orders[i])
	}
	if err != nil {
		return nil, errors.Join(err, db.Close())
	}
	return &store{db}, nil
}

// read reports whether the order is charged, and shuts older holders out.
func (s *store) read(ctx context.Context, order string, fence int64) (charged bool, err error) {
	err = s.db.QueryRowContext(ctx,
		`UPDATE orders SET seen = ?1 WHERE id = ?2 AND seen <= ?1 RETURNING charges > 0`, fence, order).Scan(&charged)
	return charged, staleIfNoRow(err)
}

// charge charges the order, at most once for each fence.
func (s *store) charge(ctx context.Context, order string, fence int64) error {
	return staleIfNoRow(s.db.QueryRowContext(ctx, `
		UPDATE orders SET fence = ?1, charges = charges + 1
		WHERE id = ?2 AND fence < ?1 AND seen <= ?1 RETURNING id`, fence, order).Scan(&order))
}

func staleIfNoRow(err error) error {
	if errors.Is(err, sql.ErrNoRows) {
		return errStale
	}
	return err
}

// chargedOnce returns the number of orders with exactly one charge.
func (s *store) chargedOnce(ctx context.Context) (n int, err error) {
	err = s.db.QueryRowContext(ctx, `SELECT count(*) FROM orders WHERE charges = 1`).Scan(&n)
	return n, err
}
