package tests

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	. "quorate/tests/etcd/cluster"
)

// The TTL is Patroni's minimum. Patroni requires that loop_wait + 2 * retry_timeout does not exceed it.
const patroniConfig = `
name: %[1]s
namespace: /service/
scope: test
etcd3: {hosts: "%[2]s", username: patroni, password: patroni}
restapi: {listen: "%[3]s", connect_address: "%[3]s"}
bootstrap:
  dcs: {ttl: 20, loop_wait: 1, retry_timeout: 9}
  initdb: [no-sync, {locale: C}]
postgresql:
  listen: "%[4]s"
  connect_address: "%[4]s"
  bin_dir: "%[5]s"
  data_dir: "%[6]s/data"
  pgpass: "%[6]s/pgpass"
  authentication: {superuser: {username: postgres}, replication: {username: replicator}}
  basebackup: [no-sync, {checkpoint: fast}]
  parameters: {unix_socket_directories: "", shared_buffers: 16MB, fsync: "off"}
  pg_hba: [host all all 127.0.0.0/8 trust, host replication all 127.0.0.0/8 trust]
watchdog: {mode: "off"}
`

// database is a PostgreSQL server with the Patroni that manages it.
type database struct {
	patroni      *Process
	dir, address string
}

func startDatabase(t *testing.T, store *Cluster, name string) *database {
	// Other users cannot enter the parent of t.TempDir.
	d := &database{dir: Must(os.MkdirTemp("", "patroni")), address: Address()}
	t.Cleanup(func() { os.RemoveAll(d.dir) })
	hosts := strings.ReplaceAll(strings.Join(store.Endpoints(), ","), "http://", "")
	file, config := filepath.Join(d.dir, "patroni.yml"), fmt.Sprintf(patroniConfig, name, hosts, Address(), d.address, Tool("patroni/bin"), d.dir)
	Must(0, os.WriteFile(file, []byte(config), 0o644))
	d.patroni = NewProcess(t, "env", "--chdir="+d.dir, "HOME="+d.dir, Tool("patroni/bin/python"), "-m", "patroni", file)
	// PostgreSQL refuses to run as root.
	if os.Geteuid() == 0 {
		nobody := Must(user.Lookup("nobody"))
		uid, gid := Must(strconv.Atoi(nobody.Uid)), Must(strconv.Atoi(nobody.Gid))
		Must(0, os.Chown(d.dir, uid, gid))
		d.patroni.User = &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}
	}
	t.Cleanup(func() { d.kill(t) })
	d.patroni.Start()
	return d
}

// kill ends Patroni first, so that it can neither release the leader key nor restart PostgreSQL.
func (d *database) kill(t *testing.T) {
	d.patroni.Signal(syscall.SIGKILL)
	file := filepath.Join(d.dir, "data/postmaster.pid")
	var pid int
	text, _ := os.ReadFile(file) // The file exists only while PostgreSQL runs.
	// SIGQUIT stops PostgreSQL as a crash does, but also ends its children and frees its shared memory.
	if _, err := fmt.Sscan(string(text), &pid); err != nil || pid <= 0 || syscall.Kill(pid, syscall.SIGQUIT) != nil {
		return
	}
	Eventually(t, "PostgreSQL does not stop", func(context.Context) error {
		if _, err := os.Stat(file); err == nil {
			return fmt.Errorf("%s exists", file)
		}
		return nil
	})
}

func (d *database) psql(sql string) []string {
	return []string{Tool("patroni/bin/psql"), "--no-psqlrc", "--tuples-only", "--no-align", "--command", sql, "postgresql://postgres@" + d.address}
}

func (d *database) await(t *testing.T, query, expected string) {
	t.Helper()
	Eventually(t, query, func(ctx context.Context) error {
		select {
		case <-d.patroni.Done():
			t.Fatalf("Patroni has exited with %d", d.patroni.Wait())
		default:
		}
		args := d.psql(query)
		if output, err := exec.CommandContext(ctx, args[0], args[1:]...).CombinedOutput(); err != nil || string(output) != expected+"\n" {
			return fmt.Errorf("the result is %q instead of %q: %v", output, expected, err)
		}
		return nil
	})
}

// postToGateway returns the HTTP status and the body.
func postToGateway(m *Member, path, token string, message any) (int, string) {
	request := Must(http.NewRequest("POST", m.ClientURL+"/v3/"+path, bytes.NewReader(Must(json.Marshal(message)))))
	if token != "" {
		request.Header.Set("Authorization", token)
	}
	response := Must((&http.Client{Timeout: Patience}).Do(request))
	defer response.Body.Close()
	return response.StatusCode, string(Must(io.ReadAll(response.Body)))
}

// requireConfinedToPrefix reads through the gateway as Patroni's user.
func requireConfinedToPrefix(t *testing.T, m *Member) {
	var login struct{ Token string }
	_, body := postToGateway(m, "auth/authenticate", "", map[string]string{"name": "patroni", "password": "patroni"})
	if json.Unmarshal([]byte(body), &login) != nil || login.Token == "" {
		t.Fatalf("the login gets %s", body)
	}
	for _, read := range []struct {
		token, key, end string
		status          int
		text            string
	}{
		{login.Token, "/service/test/leader", "", http.StatusOK, `"count":"1"`},
		{login.Token, "/secret", "", http.StatusForbidden, "permission denied"},
		{login.Token, "/service/", "\x00", http.StatusForbidden, "permission denied"},
		{"", "/service/test/leader", "", http.StatusBadRequest, "user name is empty"},
	} {
		status, body := postToGateway(m, "kv/range", read.token, map[string][]byte{"key": []byte(read.key), "range_end": []byte(read.end)})
		if status != read.status || !strings.Contains(body, read.text) {
			t.Errorf("the read %#v gets %d %s", read, status, body)
		}
	}
}

func TestPatroniPromotesTheStandbyAfterThePrimaryAndTheLeaderAreKilled(t *testing.T) {
	c := New(t, Ours(), 3, nil).Start()
	put(t, c.Client(), "/secret", "value")
	c.AddUser("patroni", "/service/")
	c.EnableAuth()

	const isStandby, rows = "SELECT pg_is_in_recovery()", "SELECT string_agg(name, ',' ORDER BY name) FROM items"
	primary := startDatabase(t, c, "first")
	primary.patroni.AwaitOutput("the leader with the lock")
	standby := startDatabase(t, c, "second")
	standby.await(t, isStandby, "t")
	// The row is written after the base backup, so only replication can deliver it.
	Run(t, primary.psql("CREATE TABLE items (name text); INSERT INTO items VALUES ('before')")...)
	standby.await(t, rows, "before")
	requireFailure(t, "read-only transaction", standby.psql("INSERT INTO items VALUES ('refused')")...)
	for _, m := range c.Members {
		requireConfinedToPrefix(t, m)
	}

	// The next leader has to expire the lease of the primary, and to renew that of the standby.
	leader := c.Leader()
	leader.Signal(syscall.SIGKILL)
	primary.kill(t)
	standby.await(t, isStandby, "f")
	Run(t, standby.psql("INSERT INTO items VALUES ('later')")...)
	standby.await(t, rows, "before,later")

	for _, m := range c.Members {
		if m == leader {
			continue
		}
		if keys := Must(c.Client(m).Get(t.Context(), "/service/test/leader")).Kvs; len(keys) != 1 || string(keys[0].Value) != "second" {
			t.Errorf("%s has the leader key %v", m.Name, keys)
		}
		requireConfinedToPrefix(t, m)
	}
}
