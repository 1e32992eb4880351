package fencing

import (
	"bytes"
	"context"
	"crypto/rand"
	"database/sql"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// envRequire set to 1 makes a missing PostgreSQL a failure, not a skip.
const envRequire = "REDISLOCK_REQUIRE_POSTGRES"

// postgres is a private server for this package's tests. It lives in a
// temporary directory, listens only on a Unix socket, and is stopped by
// TestMain.
var postgres struct {
	start sync.Once
	dir   string
	log   bytes.Buffer // read once the server has ended
	cmd   *exec.Cmd    // nil until started
	err   error        // startup error
}

func TestMain(m *testing.M) {
	status := m.Run()
	if err := stopPostgres(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		status = 1
	}
	os.Exit(status)
}

// openPostgres returns an empty database. Its isolation level is READ COMMITTED
// unless settings override it.
func openPostgres(t *testing.T, settings ...string) *sql.DB {
	t.Helper()
	if testing.Short() {
		t.Skip("skipped with -short")
	}
	server, err := findPostgres()
	if err != nil && os.Getenv(envRequire) != "1" {
		t.Skipf("no PostgreSQL, test skipped: %v; install it (apt-get install postgresql)", err)
	}
	require.NoError(t, err)
	postgres.start.Do(func() { postgres.err = startPostgres(server) })
	require.NoError(t, postgres.err)

	schema := "test_" + strings.ToLower(rand.Text())
	config, err := pgx.ParseConfig(strings.Join(append(settings, postgresAddress(),
		"search_path="+schema, "application_name="+schema), " "))
	require.NoError(t, err)
	db := stdlib.OpenDB(*config)
	t.Cleanup(func() { assert.NoError(t, db.Close()) })
	_, err = db.ExecContext(t.Context(), "CREATE SCHEMA "+schema)
	require.NoError(t, err)
	return db
}

func postgresAddress() string { return "host=" + postgres.dir + " user=postgres dbname=postgres" }

// findPostgres returns the path of the server. Debian keeps it out of PATH.
func findPostgres() (string, error) {
	path, err := exec.LookPath("postgres")
	if err == nil {
		return filepath.EvalSymlinks(path)
	}
	if found, _ := filepath.Glob("/usr/lib/postgresql/*/bin/postgres"); len(found) > 0 {
		return found[len(found)-1], nil
	}
	return "", err
}

func startPostgres(server string) (err error) {
	if postgres.dir, err = os.MkdirTemp("", "pg"); err != nil {
		return err
	}
	prefix, err := unprivileged(postgres.dir)
	if err != nil {
		return err
	}
	command := func(name string, args ...string) *exec.Cmd {
		argv := slices.Concat(prefix, []string{name}, args)
		cmd := exec.Command(argv[0], argv[1:]...)
		cmd.Dir = postgres.dir
		return cmd
	}
	data := filepath.Join(postgres.dir, "data")
	initialize := command(filepath.Join(filepath.Dir(server), "initdb"),
		"--pgdata="+data, "--username=postgres", "--auth=trust", "--locale=C", "--encoding=UTF8", "--no-sync")
	if out, err := initialize.CombinedOutput(); err != nil {
		return fmt.Errorf("initdb: %w\n%s", err, out)
	}
	cmd := command(server, "-D", data, "-k", postgres.dir, "-c", "listen_addresses=", "-c", "fsync=off")
	cmd.Stdout, cmd.Stderr = &postgres.log, &postgres.log
	if err := cmd.Start(); err != nil {
		return err
	}
	postgres.cmd = cmd
	return waitForPostgres()
}

// unprivileged returns a command prefix that drops root privileges, which
// PostgreSQL refuses to run with, and stops the server if this process dies. It
// makes the server's user the owner of dir.
func unprivileged(dir string) (prefix []string, err error) {
	setpriv, err := exec.LookPath("setpriv")
	if err != nil {
		return nil, nil // not Linux; if run as root, the server reports the problem
	}
	prefix = []string{setpriv, "--pdeathsig=QUIT"}
	if os.Geteuid() != 0 {
		return prefix, nil
	}
	nobody, err := user.Lookup("nobody")
	if err != nil {
		return nil, err
	}
	uid, err := strconv.Atoi(nobody.Uid)
	if err != nil {
		return nil, err
	}
	prefix = append(prefix, "--reuid="+nobody.Uid, "--regid="+nobody.Gid, "--clear-groups")
	return prefix, os.Chown(dir, uid, -1)
}

func waitForPostgres() error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	for {
		connection, err := pgx.Connect(ctx, postgresAddress())
		if err == nil {
			return connection.Close(ctx)
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("PostgreSQL does not answer: %w", err)
		case <-time.After(20 * time.Millisecond):
		}
	}
}

// stopPostgres stops the server, if it was started, and removes its directory.
func stopPostgres() error {
	defer os.RemoveAll(postgres.dir)
	if postgres.cmd == nil {
		return nil
	}
	if err := postgres.cmd.Process.Signal(os.Interrupt); err != nil { // ends connections, too
		return fmt.Errorf("PostgreSQL is gone: %w\n%s", err, &postgres.log)
	}
	if err := postgres.cmd.Wait(); err != nil {
		return fmt.Errorf("PostgreSQL: %w\n%s", err, &postgres.log)
	}
	return nil
}
