package main

import (
	"errors"
	"fmt"
	"math"
	"regexp"
	"strings"
	"time"
)

// A duration is a flag.Value with a lower bound.
type duration struct {
	value time.Duration
	min   time.Duration
	given bool // on the command line
}

func (d *duration) String() string { return formatDuration(d.value) }

func (d *duration) Set(text string) (err error) {
	d.given = true
	if d.value, err = parseDuration(text); err != nil {
		return errors.New("a duration has a number and a unit, as in 500ms, 30s, 10m or 1h30m; " +
			"1d is a day, and a bare number is seconds")
	}
	if d.value < d.min {
		return fmt.Errorf("the least is %s", formatDuration(d.min))
	}
	return nil
}

var (
	bareSeconds = regexp.MustCompile(`^[-+]?\d*\.?\d*$`)
	leadingDays = regexp.MustCompile(`^(\d*\.?\d*)d([\d.].*)?$`)
)

// parseDuration extends time.ParseDuration with bare seconds ("0.5") and a
// leading number of days ("1d12h").
func parseDuration(text string) (time.Duration, error) {
	if bareSeconds.MatchString(text) {
		text += "s"
	}
	parts := leadingDays.FindStringSubmatch(text)
	if parts == nil {
		return time.ParseDuration(text)
	}
	hours, err := time.ParseDuration(parts[1] + "h")
	if err != nil {
		return 0, err
	}
	rest, err := time.ParseDuration("0s" + parts[2])
	if err != nil {
		return 0, err
	}
	if hours > (math.MaxInt64-rest)/24 {
		return 0, errors.New("duration out of range")
	}
	return 24*hours + rest, nil
}

// formatDuration rounds d for display and drops trailing zero units.
func formatDuration(d time.Duration) string {
	switch {
	case d >= time.Minute:
		d = d.Round(time.Second)
	case d >= time.Second:
		d = d.Round(100 * time.Millisecond)
	default:
		d = d.Round(time.Millisecond)
	}
	text := d.String()
	if strings.HasSuffix(text, "m0s") {
		text = strings.TrimSuffix(text, "0s")
	}
	if strings.HasSuffix(text, "h0m") {
		text = strings.TrimSuffix(text, "0m")
	}
	return text
}
