package main

import (
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

// docBlock returns the first code block of docs/command.md that contains substr.
func docBlock(t *testing.T, substr string) string {
	t.Helper()
	text, err := os.ReadFile("../../docs/command.md")
	require.NoError(t, err)
	for _, block := range regexp.MustCompile("(?ms)^```(?:sh|ini|yaml)?\n(.*?)^```").FindAllStringSubmatch(string(text), -1) {
		if strings.Contains(block[1], substr) {
			return block[1]
		}
	}
	t.Fatalf("no block with %q", substr)
	return ""
}

// writeScript writes an executable file and returns its path. It blocks forks
// meanwhile: a child would inherit the open file until exec, and running the
// script would fail with ETXTBSY.
func writeScript(t *testing.T, dir, name, text string) string {
	t.Helper()
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	path := filepath.Join(dir, name)
	require.NoError(t, os.WriteFile(path, []byte(text), 0o700))
	return path
}

// environmentWithPath is like environment, with dir first in PATH.
func environmentWithPath(url, dir string) []string {
	env := environment(url)
	env[0] = "PATH=" + dir + ":" + strings.TrimPrefix(env[0], "PATH=")
	return env
}

func TestDocsDeployScript(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	writeScript(t, dir, "rsync", "#!/bin/sh\necho rsync $3; redislock ls")
	writeScript(t, dir, "ssh", "#!/bin/sh\necho ssh $1")
	deploy := exec.Command(writeScript(t, dir, "deploy", docBlock(t, "#!/bin/sh")))
	deploy.Env = environmentWithPath(startMiniredis(t), dir)
	output, err := deploy.CombinedOutput()
	require.NoError(t, err, string(output))
	require.Regexp(t, `^rsync web1:/srv/shop/\nNAME .*\ndeploy .* deploy .*\nssh web1\n$`, string(output))

	outer := exec.Command(program(), "run", "db", "deploy", "--", deploy.Path, "--locked")
	outer.Env = deploy.Env
	output, err = outer.CombinedOutput()
	require.NoError(t, err, string(output))
	require.Contains(t, string(output), "ssh web1")
}

// Many users begin every script with set -eu.
func TestDocsScriptsInStrictShell(t *testing.T) {
	t.Parallel()
	requirePrograms(t, "/bin/bash", "gzip")
	dir, url := t.TempDir(), startMiniredis(t)
	for name, substr := range map[string]string{"deploy": "#!/bin/sh", "backup": "pipefail"} {
		writeScript(t, dir, name, strings.Replace(docBlock(t, substr), "\n", "\nset -eu\n", 1))
	}
	for _, firstStep := range []string{"rsync", "dump"} {
		writeScript(t, dir, firstStep, "#!/bin/sh\nexit $STATUS")
	}
	for _, lastStep := range []string{"ssh", "upload"} {
		writeScript(t, dir, lastStep, "#!/bin/sh\necho done")
	}
	for name, line := range map[string]string{"deploy": "./deploy", "db": docCommand(t, "backup")} {
		for _, status := range []int{1, 0} {
			p := startShell(t, url, dir, "set -eu; PATH=$PWD:$PATH; STATUS="+strconv.Itoa(status)+" "+line)
			require.Equal(t, status, p.wait(), "%s: %s", line, &p.stderr)
			require.Equal(t, status == 0, p.stdout.String() == "done\n", line)
			require.Equal(t, 1, invoke(t, url, "show", name).wait(), "%s is still taken", name)
		}
	}
}

// The first deploy starts a daemon, which later calls the script twice.
func TestDocsDeployScriptLocksWhenItsDaemonCallsIt(t *testing.T) {
	t.Parallel()
	dir, url := t.TempDir(), startMiniredis(t)
	writeScript(t, dir, "rsync", "#!/bin/sh\necho copying; cat")
	writeScript(t, dir, "ssh", "#!/bin/sh\nexport -p >inherited")
	writeScript(t, dir, "deploy", docBlock(t, "#!/bin/sh"))
	require.Zero(t, startShell(t, url, dir, "PATH=$PWD:$PATH ./deploy").wait())
	require.Contains(t, waitForFile(t, dir, "inherited"), "LOCK_NAME")

	const asDaemon = ". ./inherited; exec ./deploy"
	first := startShell(t, url, dir, asDaemon)
	first.waitFor(&first.stdout, "copying")
	require.Zero(t, invoke(t, url, "show", "deploy").wait(), "the name is free")
	second := startShell(t, url, dir, asDaemon)
	waitForQueue(t, url, "deploy")
	require.Empty(t, second.stdout.String())
	require.Zero(t, first.wait(), "%s", &first.stderr)
	require.Zero(t, second.wait(), "%s", &second.stderr)
	require.Equal(t, "copying\n", second.stdout.String())
}

// docCommand returns the redislock command of docs/command.md that runs the
// program /srv/name. It runs ./name instead, and always for the same tick.
func docCommand(t *testing.T, name string) string {
	t.Helper()
	line := regexp.MustCompile(`redislock run .*/srv/` + name + `.*`).FindString(docBlock(t, "/srv/"+name))
	require.NotEmpty(t, line)
	return strings.NewReplacer("-once 1m", oneTick, "/usr/local/bin/", "", "/srv/", "./").Replace(line)
}

// Of three machines, one fails halfway through the dump, one takes over, and
// one skips the job.
func TestDocsBackupIsUploadedOnceAndWhole(t *testing.T) {
	t.Parallel()
	requirePrograms(t, "/bin/bash", "gzip")
	dir, url := t.TempDir(), startMiniredis(t)
	writeScript(t, dir, "backup", docBlock(t, "pipefail"))
	writeScript(t, dir, "dump", "#!/bin/sh\necho head; mkdir failed && exit 3; echo tail")
	writeScript(t, dir, "upload", "#!/bin/sh\necho upload $(gzip -d) >>uploads")
	var machines []*process
	for range 3 {
		machines = append(machines, startShell(t, url, dir, "PATH=$PWD:$PATH; "+docCommand(t, "backup")))
	}
	require.ElementsMatch(t, []int{3, 0, 0}, []int{machines[0].wait(), machines[1].wait(), machines[2].wait()})
	require.Equal(t, "upload head tail\n", waitForFile(t, dir, "uploads"))
}

func TestDocsHungJobsAreEnded(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"report", "import", "backup", "sync"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir, url, line := t.TempDir(), startMiniredis(t), docCommand(t, name)
			writeScript(t, dir, name, "#!/bin/sh\nsleep $HANG; echo done")
			hurried := regexp.MustCompile(`-max-hold [1-9]\w+`).ReplaceAllString(line, "-max-hold 1s")
			require.Equal(t, 124, startShell(t, url, dir, "HANG=20 "+hurried).wait())
			next := startShell(t, url, dir, "HANG=0 "+line)
			require.Zero(t, next.wait(), "%s", &next.stderr)
			require.Equal(t, "done\n", next.stdout.String())
		})
	}
}

func TestDocsTiniSparesTheChildrenOfAWorker(t *testing.T) {
	t.Parallel()
	requirePrograms(t, "tini")
	for _, signal := range []syscall.Signal{syscall.SIGTERM, syscall.SIGHUP} {
		j := newSlowJob(t)
		worker := writeScript(t, j.dir, "worker", "#!/bin/sh\ntrap 'touch stop; wait; exit 0' TERM HUP\n./child & wait")
		p := startShell(t, startMiniredis(t), j.dir, "exec "+strings.Replace(docBlock(t, "tini"), "/srv/worker", worker, 1))
		j.child()
		require.NoError(t, p.Process.Signal(signal))
		require.Zero(t, p.wait(), "%s", &p.stderr)
		require.Equal(t, "stopped\n", j.log(), signal)
	}
}

func TestDocsCrontab(t *testing.T) {
	t.Parallel()
	dir, url := t.TempDir(), startMiniredis(t)
	writeScript(t, dir, "logger", "#!/bin/sh\ncat")
	jobs := regexp.MustCompile(`(?m)^(?:\S+ ){4}\S+ +(REDIS_URL=.*)$`).FindAllStringSubmatch(docBlock(t, "REDIS_URL="), -1)
	require.Len(t, jobs, 2)
	for i, runs := range []int{1, 2} { // the first completes a tick
		jobs[i][1] = strings.NewReplacer("-once 1m", oneTick, "redis://redis.example.com", url, "/usr/local/bin/redislock", program()).Replace(jobs[i][1])
		require.Contains(t, jobs[i][1], url)
		ran := 0
		for range 2 {
			job := exec.Command("sh", "-c", regexp.MustCompile(`/srv/\w+`).ReplaceAllString(jobs[i][1], "echo run"))
			job.Env = environmentWithPath(deadAddress(t), dir) // the line has its own address
			output, err := job.CombinedOutput()
			require.NoError(t, err)
			ran += strings.Count(string(output), "run\n")
		}
		require.Equal(t, runs, ran, jobs[i][1])
	}
}

func TestDocsTwoJobsKeptApart(t *testing.T) {
	t.Parallel()
	url := startMiniredis(t)
	job := writeScript(t, t.TempDir(), "job", "#!/bin/sh\necho $LOCK_TICK; cat")
	local := strings.NewReplacer("-once 1m", oneTick, "/usr/local/bin/", "", "/srv/backup", job, "/srv/sync", job)
	lines := strings.Split(local.Replace(docBlock(t, "/srv/backup")), "\n")
	first := startShell(t, url, "", lines[0])
	first.waitFor(&first.stdout, epoch)
	second := startShell(t, url, "", lines[1])
	waitForQueue(t, url, "db")
	require.Empty(t, second.stdout.String())
	for i, p := range []*process{first, second} {
		require.Zero(t, p.wait(), "%s", &p.stderr)
		require.Equal(t, epoch, p.stdout.String())
		late := startShell(t, url, "", lines[i])
		require.Zero(t, late.wait())
		require.Empty(t, late.stdout.String())
	}
}

func TestDocsUnitFile(t *testing.T) {
	t.Parallel()
	setting := func(name string) string {
		match := regexp.MustCompile(`(?m)^` + name + `=(.*)$`).FindStringSubmatch(docBlock(t, "[Service]"))
		require.NotNil(t, match, name)
		return match[1]
	}
	url := startMiniredis(t)
	worker := writeScript(t, t.TempDir(), "worker", "#!/bin/sh\necho ready; read line")
	args := strings.Fields(strings.Replace(setting("ExecStart"), "/srv/worker", worker, 1))[1:]
	active := start(t, url, args...)
	active.waitFor(&active.stdout, "ready")
	standby := start(t, url, args...)
	waitForQueue(t, url, "worker")

	// In this mode, systemd signals only the main process.
	require.Equal(t, "mixed", setting("KillMode"))
	require.NoError(t, active.Process.Signal(syscall.SIGTERM))
	standby.waitFor(&standby.stdout, "ready")
	require.Equal(t, setting("SuccessExitStatus"), strconv.Itoa(active.wait()))
}

var workflowStep = regexp.MustCompile(`(?m)^[ -]+run: (.*)$`)

// startStep starts step i of the manual's workflow in dir.
func startStep(t *testing.T, url, dir string, i int) *process {
	t.Helper()
	steps := workflowStep.FindAllStringSubmatch(docBlock(t, "runs-on:"), -1)
	script := writeScript(t, dir, "step", steps[i][1]+"\n")
	return startShell(t, url, dir, "RUNNER_TEMP=$PWD GITHUB_RUN_NUMBER=17 exec bash -e "+script)
}

// One pipeline deploys, one is canceled while it waits, and one takes over and
// fails. As in GitHub Actions, each step is a script, and the last always runs.
func TestDocsWorkflow(t *testing.T) {
	t.Parallel()
	requirePrograms(t, "bash", "timeout")
	workflow := docBlock(t, "runs-on:")
	steps := workflowStep.FindAllStringSubmatch(workflow, -1)
	require.Len(t, steps, 3)
	require.Contains(t, workflow, "- if: always()\n        run: "+steps[2][1])
	limits := regexp.MustCompile(`(?s)-ttl (\w+).*timeout-minutes: (\d+)`).FindStringSubmatch(workflow)
	ttl, err := parseDuration(limits[1])
	require.NoError(t, err)
	timeout, err := parseDuration(limits[2] + "m")
	require.NoError(t, err)
	require.Less(t, timeout, ttl)
	backstop, err := parseDuration(regexp.MustCompile(`\d+m`).FindString(steps[1][1]))
	require.NoError(t, err)
	require.Less(t, timeout, backstop, "after TERM, a shell does not wait for its child")
	require.Less(t, backstop, ttl)

	url := startMiniredis(t)
	newRunner := func(deploy string) func(step int) *process {
		dir := t.TempDir()
		writeScript(t, dir, "deploy.sh", "#!/bin/sh\n"+deploy)
		return func(step int) *process { return startStep(t, url, dir, step) }
	}
	first, canceled, failing := newRunner("redislock show staging"), newRunner(""), newRunner("exit 3")
	require.Zero(t, first(0).wait())

	waiting := canceled(0)
	waitForQueue(t, url, "staging")
	require.NoError(t, waiting.Process.Signal(syscall.SIGINT)) // only the step's shell gets it
	require.Equal(t, 130, waiting.wait())
	require.Zero(t, canceled(2).wait())

	waiting = failing(0)
	waitForQueue(t, url, "staging")
	require.Zero(t, first(1).wait(), "the name is taken during the deploy")
	require.Zero(t, first(2).wait())
	require.Zero(t, waiting.wait(), "%s", &waiting.stderr)
	require.Equal(t, 3, failing(1).wait())
	require.Zero(t, failing(2).wait())
	require.Equal(t, statusFree, invoke(t, url, "show", "staging").wait())
}

// GitHub's runner signals only the step's process, and goes on once that is gone.
func TestDocsWorkflowStopsCanceledDeploy(t *testing.T) {
	t.Parallel()
	requirePrograms(t, "bash", "timeout", "ps")
	for _, shell := range []string{"sh", "bash"} {
		for name, setup := range map[string]string{"plain": "", "stubborn": "trap '' INT TERM"} {
			t.Run(shell+"/"+name, func(t *testing.T) {
				t.Parallel()
				s := &site{t: t, dir: t.TempDir(), url: startMiniredis(t)}
				writeScript(t, s.dir, "deploy.sh", "#!/usr/bin/env "+shell+"\n./tool\necho next >>log")
				writeScript(t, s.dir, "tool", "#!/bin/sh\n"+setup+"\nwhile echo write >>log; do echo busy; sleep 0.1; done")
				startStep(t, s.url, s.dir, 0).requireExit(0)
				deploy := startStep(t, s.url, s.dir, 1)
				deploy.waitFor(&deploy.stdout, "busy\nbusy\n")

				require.NoError(t, deploy.Process.Signal(syscall.SIGINT))
				s.eventually(func() bool { return hasExited(deploy.Process.Pid) })
				startStep(t, s.url, s.dir, 2).requireExit(0)
				written := s.read("log")
				require.NotZero(t, deploy.wait()) // also waits for all that share its output
				require.Equal(t, written, s.read("log"))
			})
		}
	}
}

// hasExited reports whether a child has exited, without reaping it.
func hasExited(pid int) bool {
	state, _ := exec.Command("ps", "-o", "state=", "-p", strconv.Itoa(pid)).Output()
	return strings.Contains(string(state), "Z")
}

func TestDocsWorkflowAfterDeadRunner(t *testing.T) {
	t.Parallel()
	requirePrograms(t, "bash")
	s := &site{t: t, dir: t.TempDir(), url: startMiniredis(t)}
	startStep(t, s.url, s.dir, 0).requireExit(0)
	require.Contains(t, s.exits(0, "show staging"), "deploy 17")
	s.exits(0, "revoke staging")
	s.exits(75, "run -try staging -- true")
	s.exits(0, "break -yes staging")
	s.exits(0, "run -try staging -- true")
	s.exits(74, "extend -ttl 1h -file lock staging") // as a retried job begins
}

// The first build loses its lock and leaves its file. The second changes its
// directory.
func TestHelpExampleInKeptWorkspace(t *testing.T) {
	t.Parallel()
	url, dir := startMiniredis(t), t.TempDir()
	example := strings.Join(regexp.MustCompile(`(?m)^  .*\n`).FindAllString(aboutAcquire, -1), "")
	build := func(number, work string) *process {
		script := strings.Replace(example, "redislock release", work+"; redislock release", 1)
		return startShell(t, url, dir, "set -eu; BUILD_NUMBER="+number+"\n"+script)
	}
	build("1", "redislock break -yes staging").requireExit(74)
	build("2", "mkdir src; cd src").requireExit(0)
	require.Equal(t, statusFree, invoke(t, url, "show", "staging").wait())
}

func TestDocsIgnoredSIGPIPE(t *testing.T) {
	t.Parallel()
	worker := writeScript(t, t.TempDir(), "worker", "#!/bin/sh\nkill -PIPE $$; echo alive")
	p := startShell(t, startMiniredis(t), "", strings.Replace(docBlock(t, "PIPE"), "/srv/worker", worker, 1))
	require.Zero(t, p.wait(), "%s", &p.stderr)
	require.Equal(t, "alive\n", p.stdout.String())
}

func TestHelpListsFlagsOfFlockAfterOurOwn(t *testing.T) {
	t.Parallel()
	own, rest, _ := strings.Cut(invoke(t, "", "help", "run").stdout.String(), "The flags of flock")
	require.Regexp(t, `(?s)Flags:\n\n  -try\n.*  -ttl .*  -wait .*  -grace `, own)
	flags := flag.NewFlagSet("flock", flag.ContinueOnError)
	newOptions().flockFlags(flags)
	for _, name := range flagNames(flags) {
		require.NotRegexp(t, `\n  `+name+`\s`, own)
		require.Regexp(t, `(\n |,) -?`+name+`[, ]`, rest)
	}
	require.Contains(t, invoke(t, "", "help", "-man").stdout.String(), roff(aboutFlock))
}

func TestHelpShowsFlagsOnFirstScreen(t *testing.T) {
	t.Parallel()
	lines := strings.SplitAfter(invoke(t, "", "run", "-h").stdout.String(), "\n")
	require.Regexp(t, `(?s)\n  -try\n.*\n  -ttl .*\n  -wait `, strings.Join(lines[:24], ""))
	require.Contains(t, strings.Join(lines, ""), aboutRun)
}

func TestHelpCoversSubcommandsAndFlags(t *testing.T) {
	t.Parallel()
	all, manual := invoke(t, "", "help").stdout.String(), invoke(t, "", "help", "-man").stdout.String()
	for _, c := range subcommands() {
		require.Contains(t, all, "\n  "+c.name+" ")
		require.Contains(t, manual, "\n.SS redislock "+c.name)
		own := invoke(t, "", c.name, "-h")
		require.Zero(t, own.wait())
		require.Equal(t, own.stdout.String(), invoke(t, "", "help", c.name).stdout.String())
		for _, group := range c.ownFlags() {
			for _, name := range flagNames(group) {
				require.Contains(t, own.stdout.String(), "\n  "+name)
				require.Contains(t, manual, "\n.B "+roffLine(name))
			}
		}
	}
	for _, name := range flagNames(globalFlags()) {
		require.Contains(t, all, "\n  "+name)
		require.Contains(t, manual, "\n.B "+roffLine(name))
	}
	require.Contains(t, manual, "(default 30s)")
	for line := range strings.Lines(all) {
		require.LessOrEqual(t, len(line), 100, line)
	}
	require.Contains(t, invoke(t, "", "version").stdout.String(), "redislock ")
}
