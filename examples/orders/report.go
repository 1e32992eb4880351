package main

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"text/tabwriter"
	"time"
)

// printHeader prints the configuration and the skipped rows.
func (d *demo) printHeader(orders int, malformed []badRow) {
	d.printf(bold, "%s, %s, lease %s, %s\n", count(orders, "order", "orders"), count(d.workers, "worker", "workers"),
		d.ttl, d.where())
	if d.unsafe {
		d.printf(bad, "UNSAFE: no lock and no fence\n")
	}
	if len(malformed) > 0 {
		d.printf(plain, "%s: %s skipped\n", fileName(d.ordersFile), count(len(malformed), "malformed row", "malformed rows"))
	}
	for _, row := range malformed {
		d.printf(warn, "  line %4d  %s\n", row.Line, row.Reason)
	}
	d.printf(plain, "\nThe story of order %s, whose first worker is paused past its lease:\n", d.paused)
}

func (d *demo) where() string {
	switch {
	case d.unsafe:
		return "SQLite only"
	case d.redisAddr != "":
		return "Redis " + d.redisAddr + ", SQLite"
	}
	return "embedded Redis, SQLite"
}

// printSummary prints the chart and the audit.
func (d *demo) printSummary(a audit, interrupted bool) {
	d.printf(plain, "\n")
	jobs := d.timeline.all()
	d.chart().draw(d.out, d.lanes(jobs), jobs)
	d.printContended()
	deliveries, redelivered := d.queue.counts()
	d.printf(plain, "\n%s of %s: some sent twice by the producer, %d delivered again by the queue\n",
		count(deliveries, "delivery", "deliveries"), count(a.Orders, "order", "orders"), redelivered)
	if lost := int(d.losses.Load()); lost > 0 {
		d.printf(warn, "%s by workers too slow for a lease of %s; the orders were delivered again\n",
			count(lost, "more lock was lost", "more locks were lost"), d.ttl)
	}
	d.printAudit(a)
	d.printConclusion(a, interrupted)
}

// lanes returns the workers to chart. If there are many, it keeps only those
// that handled the paused order.
func (d *demo) lanes(jobs []job) []string {
	const limit = 8
	names := d.names()
	if len(names) <= limit {
		return names
	}
	return slices.DeleteFunc(names, func(name string) bool {
		return !slices.ContainsFunc(jobs, func(j job) bool { return j.worker == name && j.order == d.paused })
	})
}

func (d *demo) chart() chart {
	return chart{style: d.style, order: d.paused, start: d.timeline.start, stop: time.Now(), width: 72}
}

// printContended prints a few of the other orders that workers contended for.
func (d *demo) printContended() {
	const limit = 3
	contended := d.contended()
	if len(contended) == 0 {
		return
	}
	d.printf(plain, "\n%s wanted by two workers at once", count(len(contended), "more order was", "more orders were"))
	if len(contended) > limit {
		contended = contended[:limit]
		d.printf(plain, "; the first %d", limit)
	}
	d.printf(plain, ":\n")
	table := tabwriter.NewWriter(d.out, 0, 0, 2, ' ', 0)
	for _, jobs := range contended {
		for _, j := range jobs {
			fmt.Fprintf(table, "  %s\t%s\t%s\t%s\n", j.order, j.worker, d.span(j), d.formatOutcome(j))
		}
	}
	table.Flush()
}

// contended returns the jobs of each order whose jobs overlapped, excluding the
// paused order.
func (d *demo) contended() [][]job {
	byOrder := map[string][]job{}
	for _, j := range d.timeline.all() {
		byOrder[j.order] = append(byOrder[j.order], j)
	}
	delete(byOrder, d.paused)
	var groups [][]job
	for _, jobs := range byOrder {
		slices.SortFunc(jobs, func(a, b job) int { return a.began.Compare(b.began) })
		if overlap(jobs) {
			groups = append(groups, jobs)
		}
	}
	slices.SortFunc(groups, func(a, b []job) int {
		return cmp.Or(a[0].began.Compare(b[0].began), strings.Compare(a[0].order, b[0].order))
	})
	return groups
}

func overlap(jobs []job) bool {
	for i := 1; i < len(jobs); i++ {
		if jobs[i].requested.Before(jobs[i-1].ended) {
			return true
		}
	}
	return false
}

func (d *demo) span(j job) string {
	if j.began.IsZero() {
		return "never had the lock\t"
	}
	since := func(at time.Time) float64 { return at.Sub(d.timeline.start).Seconds() }
	span := fmt.Sprintf("%.3f-%.3f s", since(j.began), since(j.ended))
	if j.fence == 0 {
		return span
	}
	return fmt.Sprintf("%s  waited %s\tfence %s", span, ms(j.began.Sub(j.requested)), d.style.fence(j.fence))
}

func (d *demo) formatOutcome(j job) string {
	switch j.outcome {
	case charged:
		return d.style.paint(good, "charged")
	case chargedAgain:
		return d.style.paint(bad, "CHARGED AGAIN")
	case foundCharged:
		return d.style.paint(faint, "found it charged")
	case refused:
		return d.style.paint(bad, "refused")
	}
	return "did not finish"
}

func (d *demo) printAudit(a audit) {
	d.printf(bold, "\nFrom the database\n")
	d.printCount("charged exactly once", a.Once, plain)
	d.printCount("charged more than once", a.More, bad)
	d.printCount("never charged", a.Never, bad)
	d.printCount("stale writes refused", a.Refusals, warn)
	for _, t := range a.Totals {
		tone := plain
		if t.Ordered != t.Charged {
			tone = bad
		}
		d.printf(tone, "  %16s ordered  %16s charged\n", t.Ordered, t.Charged)
	}
}

func (d *demo) printCount(what string, n int, tone tone) {
	if n == 0 {
		tone = plain
	}
	d.printf(tone, "  %-24s%6d\n", what, n)
}

func (d *demo) printConclusion(a audit, interrupted bool) {
	switch {
	case a.passed():
		d.printf(success, "OK: every order was charged exactly once (%d of %d).\n", a.Once, a.Orders)
	case interrupted:
		d.printf(warn, "INTERRUPTED: %d of %d orders charged, %d of them more than once; held locks are released.\n",
			a.Once+a.More, a.Orders, a.More)
	case a.More > 0:
		d.printf(bad, "DOUBLE CHARGES: %s more than once, %s too many.\n",
			count(a.More, "order was charged", "orders were charged"), count(a.Charges-a.Once-a.More, "charge", "charges"))
	default:
		d.printf(bad, "INCOMPLETE: %d of %d orders were charged.\n", a.Once, a.Orders)
	}
}

func (d *demo) printf(tone tone, format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	line := strings.Trim(text, "\n")
	before, after, _ := strings.Cut(text, line)
	fmt.Fprint(d.out, before, d.style.paint(tone, line), after)
}
