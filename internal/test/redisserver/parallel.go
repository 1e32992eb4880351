package redisserver

import (
	"flag"
	"strconv"
)

// SetDefaultParallelism sets -parallel to n unless the flag was given. One test
// per core is too few for tests that mostly wait. Call it from TestMain.
func SetDefaultParallelism(n int) {
	flag.Parse()
	given := false
	flag.Visit(func(f *flag.Flag) { given = given || f.Name == "test.parallel" })
	if given {
		return
	}
	if err := flag.Set("test.parallel", strconv.Itoa(n)); err != nil {
		panic(err)
	}
}
