package main

import (
	_ "embed"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

// sampleOrders is embedded so that the program runs from any directory.
//
//go:embed orders.csv
var sampleOrders string

var columns = []string{"id", "customer", "amount", "currency"}

// badRow is a row that was skipped, and why.
type badRow struct {
	Line   int
	Reason string
}

// readOrders reads a CSV with the header id,customer,amount,currency.
//
// Each line is one row. A quoted field may contain commas and doubled quotes
// but no line breaks, so an unclosed quote invalidates only its own row.
// Malformed rows are returned separately, and blank lines are skipped. Only a
// missing header or a read failure is an error.
func readOrders(r io.Reader) ([]order, []badRow, error) {
	text, err := io.ReadAll(r)
	if err != nil {
		return nil, nil, err
	}
	p := parser{firstLine: map[string]int{}}
	line := 0
	for row := range strings.Lines(strings.TrimPrefix(string(text), "\ufeff")) {
		line++
		if err := p.add(line, strings.TrimRight(row, "\r\n")); err != nil {
			return nil, nil, err
		}
	}
	if !p.sawHeader {
		return nil, nil, headerError(1)
	}
	return p.orders, p.bad, nil
}

func headerError(line int) error {
	return fmt.Errorf("line %d: want the header %s", line, strings.Join(columns, ","))
}

// parser holds the state of readOrders.
type parser struct {
	sawHeader bool
	orders    []order
	bad       []badRow
	firstLine map[string]int // by order id
}

func (p *parser) add(line int, row string) error {
	if strings.TrimSpace(row) == "" {
		return nil
	}
	fields, err := splitRow(row)
	if !p.sawHeader {
		if err != nil || !isHeader(fields) {
			return headerError(line)
		}
		p.sawHeader = true
		return nil
	}
	if err == nil {
		err = p.addOrder(line, fields)
	}
	if err != nil {
		p.bad = append(p.bad, badRow{Line: line, Reason: err.Error()})
	}
	return nil
}

func isHeader(fields []string) bool {
	return slices.EqualFunc(fields, columns, strings.EqualFold)
}

func splitRow(row string) ([]string, error) {
	if !utf8.ValidString(row) {
		return nil, errors.New("not valid UTF-8")
	}
	reader := csv.NewReader(strings.NewReader(row))
	reader.FieldsPerRecord = -1 // parseOrder gives a clearer error
	fields, err := reader.Read()
	if err != nil {
		return nil, quoteError(err)
	}
	for i := range fields {
		fields[i] = strings.TrimSpace(fields[i])
	}
	return fields, nil
}

// quoteError strips the position from an encoding/csv error, because it is
// relative to the row rather than the file.
func quoteError(err error) error {
	switch {
	case errors.Is(err, csv.ErrBareQuote):
		return errors.New("quote inside an unquoted field")
	case errors.Is(err, csv.ErrQuote):
		return errors.New("unclosed or stray quote")
	}
	return err
}

// addOrder parses and appends an order. It rejects a duplicate ID, since
// accepting both rows could charge one order twice.
func (p *parser) addOrder(line int, fields []string) error {
	o, err := parseOrder(fields)
	if err != nil {
		return err
	}
	if first, seen := p.firstLine[o.ID]; seen {
		return fmt.Errorf("id %s was used on line %d", quote(o.ID), first)
	}
	p.firstLine[o.ID] = line
	p.orders = append(p.orders, o)
	return nil
}

func parseOrder(fields []string) (order, error) {
	if len(fields) != len(columns) {
		return order{}, fmt.Errorf("%d fields instead of %d", len(fields), len(columns))
	}
	o := order{ID: fields[0], Customer: fields[1]}
	if err := checkID(o.ID); err != nil {
		return order{}, err
	}
	if o.Customer == "" {
		return order{}, errors.New("no customer")
	}
	var err error
	o.Amount, err = parseMoney(fields[2], fields[3])
	return o, err
}

// checkID checks that id is usable as a lock name and in a table.
func checkID(id string) error {
	invalid := func(r rune) bool { return unicode.IsSpace(r) || !unicode.IsPrint(r) }
	switch {
	case id == "":
		return errors.New("no id")
	case len(id) > 32 || strings.ContainsFunc(id, invalid):
		return fmt.Errorf("id %s is longer than 32 bytes or has blanks in it", quote(id))
	}
	return nil
}
