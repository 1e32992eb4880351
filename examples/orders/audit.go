package main

import (
	"context"
	"fmt"
)

// An audit summarizes a run. Every figure comes from the database rather than
// from the program's own counters.
type audit struct {
	Orders, Once, More, Never int
	Charges                   int
	Refusals                  int
	Totals                    []total
}

// total compares, in one currency, what was ordered with what was charged.
type total struct{ Ordered, Charged money }

// passed reports whether every order was charged exactly once and nothing else
// was charged.
func (a audit) passed() bool {
	for _, t := range a.Totals {
		if t.Ordered != t.Charged {
			return false
		}
	}
	return a.Orders > 0 && a.Once == a.Orders && a.Charges == a.Orders
}

func (s *store) audit(ctx context.Context) (audit, error) {
	var a audit
	err := s.db.QueryRowContext(ctx, `
		SELECT count(*), coalesce(sum(times = 1), 0), coalesce(sum(times > 1), 0), coalesce(sum(times = 0), 0),
			(SELECT count(*) FROM charges), (SELECT count(*) FROM refusals)
		FROM (SELECT count(c.order_id) AS times FROM orders o LEFT JOIN charges c ON c.order_id = o.id GROUP BY o.id)`,
	).Scan(&a.Orders, &a.Once, &a.More, &a.Never, &a.Charges, &a.Refusals)
	if err != nil {
		return audit{}, fmt.Errorf("store: %w", err)
	}
	a.Totals, err = s.totals(ctx)
	return a, err
}

func (s *store) totals(ctx context.Context) ([]total, error) {
	rows, err := s.db.QueryContext(ctx, `
		SELECT currency, sum(amount), sum(coalesce(
			(SELECT sum(c.amount) FROM charges c WHERE c.order_id = o.id), 0))
		FROM orders o GROUP BY currency ORDER BY currency`)
	if err != nil {
		return nil, fmt.Errorf("store: %w", err)
	}
	defer rows.Close()
	var totals []total
	for rows.Next() {
		var t total
		if err := rows.Scan(&t.Ordered.Currency, &t.Ordered.Minor, &t.Charged.Minor); err != nil {
			return nil, fmt.Errorf("store: %w", err)
		}
		t.Charged.Currency = t.Ordered.Currency
		totals = append(totals, t)
	}
	return totals, rows.Err()
}
