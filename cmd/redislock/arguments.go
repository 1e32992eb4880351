package main

import (
	"flag"
	"slices"
	"strings"
)

// arguments are the words of a command line, without the values of flags.
type arguments struct {
	flags      []string // with their dashes, and bundles taken apart
	positional []string // before --
	dashes     bool     // there was a --
	command    []string // after --
}

// all returns the arguments of a subcommand for which -- only ends the flags.
func (a arguments) all() []string { return slices.Concat(a.positional, a.command) }

// has reports whether the flag was given under this name.
func (a arguments) has(name string) bool {
	return slices.Contains(a.flags, "-"+name) || slices.Contains(a.flags, "--"+name)
}

// parseArguments parses a line in which flags may appear anywhere before --.
// On error it returns the arguments that precede the bad flag.
func parseArguments(flags *flag.FlagSet, line []string) (a arguments, err error) {
	for len(line) > 0 {
		word := line[0]
		line = line[1:]
		switch {
		case word == "--":
			a.dashes, a.command = true, line
			return a, nil
		case len(word) < 2 || word[0] != '-':
			a.positional = append(a.positional, word)
			continue
		}
		words := splitShortFlags(flags, word)
		for _, w := range words {
			name, _, _ := strings.Cut(w, "=")
			a.flags = append(a.flags, name)
		}
		if takesValue(flags.Lookup(strings.TrimLeft(words[len(words)-1], "-"))) && len(line) > 0 {
			words, line = append(words, line[0]), line[1:]
		}
		if err := flags.Parse(words); err != nil {
			return a, err
		}
	}
	return a, nil
}

// splitShortFlags expands combined flags such as -xn and -w5, which are common
// with flock. It returns any other word unchanged. An attached value must be a
// number, so that a typo such as -clutser is not run as "-c lutser".
func splitShortFlags(flags *flag.FlagSet, word string) (words []string) {
	for i := 1; i < len(word); i++ {
		switch f, rest := flags.Lookup(word[i:i+1]), word[i+1:]; {
		case f == nil:
			return []string{word}
		case !takesValue(f) || rest == "":
			words = append(words, "-"+f.Name)
		case bareSeconds.MatchString(rest):
			return append(words, "-"+f.Name+"="+rest)
		default:
			return []string{word}
		}
	}
	return words
}

func takesValue(f *flag.Flag) bool {
	if f == nil {
		return false
	}
	_, isBool := f.Value.(interface{ IsBoolFlag() bool })
	return !isBool
}
