package main

import (
	"encoding/xml"
	"image/png"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestChartShowsEveryRow(t *testing.T) {
	sc := scenario{rows: contended(lan, 2, 3).rows("redislock", "bsm", "setnx")}
	all := []series{
		{{throughput: 700, medianWait: 81, p99Wait: 92, worstWait: 93}},
		{{throughput: 600, medianWait: 1, p99Wait: 1234, worstWait: 2345}},
		{{}}, // nobody was served
	}
	render := func(name string) *os.File {
		path := filepath.Join(t.TempDir(), name)
		require.NoError(t, writeChart(path, sc, all))
		f, err := os.Open(path)
		require.NoError(t, err)
		t.Cleanup(func() { _ = f.Close() })
		return f
	}

	var svg struct {
		Texts []string `xml:"g>text"`
	}
	require.NoError(t, xml.NewDecoder(render("wait.svg")).Decode(&svg))
	texts := strings.Join(svg.Texts, "|")
	require.Contains(t, texts, "6 goroutines in 2 processes")
	// Names and values are both drawn from the last row to the first.
	require.Contains(t, texts, "SET NX recipe|– sections/s|bsm/redislock|600 sections/s|redislock|700 sections/s")
	require.Contains(t, texts, "–|1.00|81.0|–|1,234|92.0|–|2,345|93.0")

	_, err := png.Decode(render("wait.png"))
	require.NoError(t, err)
}
