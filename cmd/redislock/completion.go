package main

import (
	"context"
	"flag"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// The completion scripts call these hidden subcommands with the command line up
// to the cursor. They print the candidates for its last word, one per line. If
// there are none, the shell completes file names.
const (
	completeWords     = "__complete"      // zsh and fish quote what they insert
	completeBashWords = "__complete-bash" // bash inserts candidates verbatim
)

var completionScripts = map[string]string{
	"bash": `_redislock() {
	local reply
	COMPREPLY=()
	while IFS= read -r reply; do
		COMPREPLY+=("$reply")
	done < <(redislock __complete-bash "${COMP_LINE:0:COMP_POINT}" "$2" 2>/dev/null)
}
complete -o bashdefault -o default -F _redislock redislock
`,
	"zsh": `_redislock() {
	local -a replies
	replies=("${(@f)$(redislock __complete "${(j: :)words[1,CURRENT]}" 2>/dev/null)}")
	if [[ -n $replies[1] ]]; then
		compadd -- $replies
	else
		_files
	fi
}
compdef _redislock redislock
`,
	"fish": `complete -c redislock -a '(redislock __complete (commandline -cp) 2>/dev/null)'
`,
}

func completion(_ *options, args arguments) error {
	shell := args.all()[0]
	script, ok := completionScripts[shell]
	if !ok {
		return usageErrorf("no completion for %q, only for %s", shell, strings.Join(shells(), ", "))
	}
	_, err := fmt.Print(script)
	return err
}

func shells() []string { return slices.Sorted(maps.Keys(completionScripts)) }

func complete(args []string) error {
	for _, word := range candidates(strings.Join(args, " ")) {
		fmt.Println(word)
	}
	return nil
}

// completeBash prints quoted replacements for tail, the end of line that bash
// is completing. That may be less than a word, since bash also splits at
// colons.
func completeBash(line, tail string) error {
	words, quote := splitWords(strings.TrimSuffix(line, tail))
	for _, word := range candidates(line) {
		if quoted, ok := quoteForBash(strings.TrimPrefix(word, words[len(words)-1]), quote); ok {
			fmt.Println(quoted)
		}
	}
	return nil
}

// candidates returns the completions of the last word of line.
func candidates(line string) (found []string) {
	words, _ := splitWords(line)
	last := len(words) - 1
	for _, word := range nextWords(words[min(1, last):last], strings.HasPrefix(words[last], "-")) {
		if strings.HasPrefix(words[last], "--") && len(word) > len("-x") {
			word = "-" + word // a long flag may have two dashes
		}
		if strings.HasPrefix(word, words[last]) {
			found = append(found, word)
		}
	}
	return found
}

// nextWords returns the words that may follow before.
func nextWords(before []string, wantsFlag bool) []string {
	o := newOptions()
	set := newFlagSet(o)
	err := set.Parse(before)
	var c subcommand
	if set.NArg() > 0 {
		var ok bool
		if c, ok = findSubcommand(set.Arg(0)); !ok {
			return nil
		}
		rest := set.Args()[1:]
		set = c.flagSet(o)
		var args arguments
		if args, err = parseArguments(set, rest); args.dashes {
			return nil
		}
	}
	switch {
	case err != nil: // the word being typed is a flag's value
		return nil
	case wantsFlag:
		return flagNames(set)
	case c.name == "", c.name == "help":
		return strings.Split(subcommandList(), ", ")
	case c.name == "completion":
		return shells()
	case c.takesNames:
		return o.takenNames()
	}
	return nil
}

func flagNames(set *flag.FlagSet) (names []string) {
	set.VisitAll(func(f *flag.Flag) { names = append(names, "-"+f.Name) })
	return names
}

// takenNames returns the names that Redis lists within a second. It omits those
// that quoting does not keep literal: names with control characters, and names
// that start like a flag or a home directory.
func (o *options) takenNames() (names []string) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	locker, err := o.servers.connect(ctx, defaultTTL, noRetry)
	if err != nil {
		return nil
	}
	for info, err := range locker.List(ctx, "") {
		if err != nil {
			break
		}
		if info.Name == sanitize(info.Name) && strings.IndexAny(info.Name, "-~") != 0 {
			names = append(names, info.Name)
		}
	}
	return names
}
