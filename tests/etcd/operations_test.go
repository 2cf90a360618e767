package tests

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	. "quorate/tests/etcd/cluster"
)

func requireText(t *testing.T, output string, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if !strings.Contains(output, text) {
			t.Errorf("%q is missing in %q", text, output)
		}
	}
}

func get(url string, config *tls.Config) string {
	return statusAndBody((&http.Client{Transport: &http.Transport{TLSClientConfig: config}}).Get(url))
}

func postJSON(url, body string) string {
	return statusAndBody(http.Post(url, "application/json", strings.NewReader(body)))
}

func statusAndBody(response *http.Response, err error) string {
	if err != nil {
		return err.Error()
	}
	defer response.Body.Close()
	return fmt.Sprintf("%d %s", response.StatusCode, Must(io.ReadAll(response.Body)))
}

func awaitKeys(t *testing.T, client *clientv3.Client, prefix string, count int64) {
	t.Helper()
	Eventually(t, "waiting for keys", func(ctx context.Context) error {
		response, err := client.Get(ctx, prefix, clientv3.WithPrefix(), clientv3.WithCountOnly())
		if err == nil && response.Count != count {
			return fmt.Errorf("%s has %d instead of %d", prefix, response.Count, count)
		}
		return err
	})
}

// requireSameHashes compares the keys and values of all members.
func requireSameHashes(t *testing.T, c *Cluster) {
	client, hashes := c.Client(), map[uint32]bool{}
	revision := put(t, client, "hashed", "")
	c.AwaitReady(c.Members...)
	for _, m := range c.Members {
		hashes[Must(client.HashKV(t.Context(), m.ClientURL, revision)).Hash] = true
	}
	if len(hashes) != 1 {
		t.Errorf("the members differ: %v", hashes)
	}
}

func TestEtcdctlLocksAndElects(t *testing.T) {
	c := New(t, Ours(), 3, nil).Start()
	client := c.Client()
	for _, command := range [][]string{{"lock", "lock"}, {"elect", "election", "candidate"}} {
		name := command[1]
		first := NewProcess(t, c.Etcdctl(c.Members[:1], command...)...).Start()
		first.AwaitOutput(name + "/")
		second := NewProcess(t, c.Etcdctl(c.Members[1:2], command...)...).Start()
		awaitKeys(t, client, name+"/", 2)
		if strings.Contains(second.Output(), name+"/") {
			t.Fatalf("two clients hold the %s", name)
		}
		first.Signal(syscall.SIGINT)
		second.AwaitOutput(name + "/")
	}
	NewProcess(t, c.Etcdctl(nil, "elect", "--listen", "election")...).Start().AwaitOutput("candidate")

	// The lock of a client that has crashed ends with its lease.
	crashed := NewProcess(t, c.Etcdctl(nil, "lock", "--ttl=3", "other")...).Start()
	crashed.AwaitOutput("other/")
	crashed.Signal(syscall.SIGKILL)
	requireText(t, Run(t, c.Etcdctl(nil, "lock", "other", "echo", "acquired")...), "acquired")
}

func TestEtcdctlInspectsACluster(t *testing.T) {
	// Elections are unlikely with this timeout, even on a busy machine.
	c := New(t, Ours(), 3, nil, "--election-timeout=3000").Start()
	etcdctl := func(args ...string) string { return Run(t, c.Etcdctl(nil, args...)...) }
	requireText(t, etcdctl("endpoint", "health", "--cluster"), c.Members[2].ClientURL+" is healthy")
	requireText(t, etcdctl("endpoint", "status"), "3.7.4", "true")
	requireText(t, etcdctl("endpoint", "hashkv"), c.Members[2].ClientURL)
	requireText(t, etcdctl("member", "list"), "started, "+c.Members[1].Name+", "+c.Members[1].PeerURL+", "+c.Members[1].ClientURL)
	etcdctl("user", "add", "anna:secret")
	requireText(t, etcdctl("user", "list"), "anna")

	follower := c.Members[(slices.Index(c.Members, c.Leader())+1)%3]
	id := Must(c.Client().Status(t.Context(), follower.ClientURL)).Header.MemberId
	etcdctl("move-leader", fmt.Sprintf("%x", id))
	if c.Leader() != follower {
		t.Errorf("the leadership has not moved")
	}
	for path, text := range map[string]string{
		"/health": `200 {"health":"true"`, "/livez": "200 ok", "/readyz": "200 ok", "/version": `"etcdserver":"3.7.4"`,
		"/metrics": "\netcd_server_has_leader 1\n", "/v3/kv/range": "405 ", "/other": "404 ",
	} {
		requireText(t, get(follower.ClientURL+path, nil), text)
	}
	requireText(t, postJSON(follower.ClientURL+"/v3/auth/user/list", "{}"), "200 ", `"users":["anna"]`)
}

func TestAMemberWithoutAMajorityEndsWatchesThatRequireALeader(t *testing.T) {
	c := New(t, Ours(), 3, nil).Start()
	m := c.Members[0]
	client, ctx := c.Client(m), clientv3.WithRequireLeader(t.Context())
	put(t, client, "key", "value")
	watch := client.Watch(ctx, "key", clientv3.WithCreatedNotify())
	receiveOpen(t, "the watch", watch)
	c.Members[1].Signal(syscall.SIGKILL)
	c.Members[2].Signal(syscall.SIGKILL)
	if response := receiveOpen(t, "the watch", watch); !errors.Is(response.Err(), rpctypes.ErrNoLeader) {
		t.Errorf("the watch gets %v", response)
	}
	if _, err := client.Put(ctx, "key", ""); !errors.Is(err, rpctypes.ErrNoLeader) {
		t.Errorf("a put ends with %v", err)
	}
	if Must(client.Get(t.Context(), "key", clientv3.WithSerializable())).Count != 1 {
		t.Errorf("a serializable read lacks the key")
	}
	requireText(t, get(m.ClientURL+"/readyz", nil), "503 ")
	requireText(t, get(m.ClientURL+"/health?serializable=true", nil), "200 ")
	requireText(t, Run(t, Ours(), "restore", saveSnapshot(t, c), "--data-dir", t.TempDir()), "keys: 1,")
	if status := m.Signal(syscall.SIGTERM); status != 0 {
		t.Errorf("the member stops with status %d", status)
	}

	// A member that cannot start for lack of a majority can still give up its data, also after a crash.
	file := filepath.Join(t.TempDir(), "snapshot.db")
	m.Start().AwaitOutput("quorate-etcd save")
	requireFailure(t, "is used by another process", Ours(), "save", file, "--data-dir", m.Dir)
	m.Signal(syscall.SIGKILL)
	requireFailure(t, "belongs to the member at", append(slices.Clone(c.Members[1].Args), "--data-dir", m.Dir)...)
	Run(t, Ours(), "save", file, "--data-dir", m.Dir)
	requireFailure(t, "exists", Ours(), "save", file, "--data-dir", m.Dir)
	rescued := restoreOurs(t, file, 1).Start()
	awaitKeys(t, rescued.Client(), "key", 1)

	put(t, rescued.Client(), "last", "")
	rescued.Members[0].Signal(syscall.SIGKILL)
	requireText(t, Run(t, Ours(), "save", file+"2", "--data-dir", rescued.Members[0].Dir), "keys: 2")
}

func TestMembersAreAddedAndRemoved(t *testing.T) {
	certificates := NewCertificates(t)
	c := New(t, Ours(), 1, certificates).Start()
	first := c.Members[0]
	put(t, c.Client(), "key", "value")
	for range 2 {
		client, m := c.Client(), c.Add()
		m.Args = append(m.Args, c.InitialCluster(), "--initial-cluster-state=existing")
		requireFailure(t, "etcdctl member add", m.Args...)
		id := Must(client.MemberAddAsLearner(t.Context(), []string{m.PeerURL})).Member.ID
		if _, err := client.MemberPromote(t.Context(), id); !errors.Is(err, rpctypes.ErrMemberLearnerNotReady) {
			t.Errorf("the promotion of a member that has not started ends with %v", err)
		}
		m.Start()
		promote(t, client, m, id)
		// The member has a vote, but may not have been ready yet.
		m.Signal(syscall.SIGKILL)
		m.Start()
		c.AwaitReady(m)
		requireText(t, m.Output(), fmt.Sprintf("as member %x ", id))
	}
	requireSameHashes(t, c)

	c.Members = c.Members[1:]
	client := c.Client()
	Eventually(t, "removal", func(ctx context.Context) error {
		if _, err := client.MemberRemove(ctx, 1); !errors.Is(err, rpctypes.ErrMemberNotFound) {
			return fmt.Errorf("the member is still known: %v", err)
		}
		return nil
	})
	first.Wait()
	requireText(t, first.Output(), "was removed")
	for _, m := range c.Members {
		m.Signal(syscall.SIGKILL)
	}
	awaitKeys(t, c.Start().Client(), "key", 1)
	if members := Must(c.Client().MemberList(t.Context())).Members; len(members) != 2 {
		t.Errorf("the members are %v", members)
	}

	url := c.Members[0].ClientURL + "/livez"
	requireText(t, get(url, certificates.Client), "200 ok")
	for _, stranger := range [][]tls.Certificate{nil, NewCertificates(t).Client.Certificates} {
		if answer := get(url, &tls.Config{RootCAs: certificates.Client.RootCAs, Certificates: stranger}); strings.HasPrefix(answer, "200") {
			t.Errorf("a client without a certificate of the CA gets %q", answer)
		}
	}
}

func TestAMemberAndAWatcherCatchUpAfterFallingFarBehind(t *testing.T) {
	c := New(t, Ours(), 3, nil).Start()
	c.Members[2].Signal(syscall.SIGKILL)
	client := c.Client(c.Members[:2]...)
	var last int64
	// The log keeps at most 32 MiB.
	for i := range 50 {
		last = put(t, client, fmt.Sprint("key/", i%7), strings.Repeat("x", 1<<20))
	}
	c.Members[2].Start().AwaitOutput("image imported")
	requireSameHashes(t, c)

	next, options := int64(2), []clientv3.OpOption{clientv3.WithPrefix(), clientv3.WithRev(2), clientv3.WithFragment()}
	for response := range c.Client(c.Members[2]).Watch(t.Context(), "key/", options...) {
		for _, event := range response.Events {
			if event.Kv.ModRevision != next {
				t.Fatalf("revision %d follows %d", event.Kv.ModRevision, next-1)
			}
			next++
		}
		if next > last {
			return
		}
	}
	t.Errorf("the watch has ended before revision %d", next)
}

func TestAFullStoreRecoversByCompaction(t *testing.T) {
	c := New(t, Ours(), 1, nil, "--quota-backend-bytes=30000000").Start()
	client, ctx, url := c.Client(), t.Context(), c.Members[0].ClientURL
	for range 30 {
		Must(client.Put(ctx, "key", strings.Repeat("x", 1_000_000)))
	}
	if _, err := client.Put(ctx, "key", ""); !errors.Is(err, rpctypes.ErrNoSpace) {
		t.Fatalf("a put ends with %v", err)
	}
	requireText(t, Run(t, c.Etcdctl(nil, "alarm", "list")...), "NOSPACE")
	requireText(t, get(url+"/health", nil), "503 ", "NOSPACE")
	c.Members[0].AwaitOutput("puts are refused")
	Must(client.Compact(ctx, Must(client.Put(ctx, "compact_rev_key", "31")).Header.Revision))
	Must(client.Defragment(ctx, url))
	Must(client.Put(ctx, "key", ""))
	usage := Run(t, "du", "-sm", filepath.Join(c.Members[0].Dir, "store/keyspaces"))
	if Must(client.Status(ctx, url)).DbSize > 10<<20 || Must(strconv.Atoi(strings.Fields(usage)[0])) > 10 {
		t.Errorf("the files are still large: %s", usage)
	}
}

func TestHistoryIsCompactedAutomaticallyAndLeasesAreKeptAlive(t *testing.T) {
	c := New(t, Ours(), 1, nil)
	c.Members[0].Env = []string{"ETCD_AUTO_COMPACTION_RETENTION=1s"}
	client := c.Start().Client()
	lease := Must(client.Grant(t.Context(), 60)).ID
	old := put(t, client, "key", "old", clientv3.WithLease(lease))
	put(t, client, "key", "new", clientv3.WithLease(lease))
	Eventually(t, "no compaction", func(ctx context.Context) error {
		if _, err := client.Get(ctx, "key", clientv3.WithRev(old)); !errors.Is(err, rpctypes.ErrCompacted) {
			return fmt.Errorf("the read ends with %v", err)
		}
		return nil
	})
	time.Sleep(2 * time.Second)
	if ttl := Must(client.TimeToLive(t.Context(), lease)).TTL; ttl > 58 {
		t.Errorf("after two seconds, the lease has %d left", ttl)
	}
	renewed := time.Now()
	Must(client.KeepAliveOnce(t.Context(), lease))
	if ttl := Must(client.TimeToLive(t.Context(), lease)).TTL; float64(ttl) < 59-time.Since(renewed).Seconds() {
		t.Errorf("after a renewal, the lease has %d seconds left", ttl)
	}
}

func TestLeaseTimesExcludeOutagesAndComeFromTheLeader(t *testing.T) {
	c := New(t, Ours(), 3, nil).Start()
	survivor, others := c.Members[0], c.Members[1:]
	granted := time.Now()
	lease := Must(c.Client().Grant(t.Context(), 1000)).ID
	// Only the survivor can win the next election, as it alone has this write.
	others[1].Signal(syscall.SIGKILL)
	put(t, c.Client(survivor), "key", "")
	time.Sleep(2 * time.Second)
	others[0].Signal(syscall.SIGKILL)
	Eventually(t, "the leader is still known", func(context.Context) error {
		if metrics := get(survivor.ClientURL+"/metrics", nil); !strings.Contains(metrics, "etcd_server_has_leader 0") {
			return errors.New(metrics)
		}
		return nil
	})
	time.Sleep(6 * time.Second)
	others[1].Start()
	c.AwaitReady(others[1])

	ttl := Must(c.Client(others[1]).TimeToLive(t.Context(), lease)).TTL
	if c.Leader() == survivor && (ttl > 998 || float64(ttl) <= 1000-time.Since(granted).Seconds()) {
		t.Errorf("%v after the grant, the restarted member reports %d seconds", time.Since(granted), ttl)
	}
}

func TestFlagsAreRefusedOrIgnoredWithAWarning(t *testing.T) {
	c := New(t, Ours(), 1, nil, "--snapshot-count", "10000", "--experimental-initial-corrupt-check=true", "-enable-v2=false")
	m := c.Members[0]
	for flag, text := range map[string]string{
		"--unheard-of": "unknown flag", "--wal-dir=x": "not supported", "--cipher-suites=x": "not a cipher suite", "--name": "needs a value",
		"--election-timeout=100": "five heartbeat", "--name=other": "must contain other=", "--quota-backend-bytes=8G": "invalid value",
		"--listen-client-urls=https://" + Address(): "needs --cert-file", "--listen-client-urls=" + Address(): "http://HOST:PORT",
	} {
		requireFailure(t, text, append(slices.Clone(m.Args), flag)...)
	}
	requireText(t, c.Start().Members[0].Output(), "--snapshot-count has no effect")
	if _, err := c.Client().Put(t.Context(), strings.Repeat("k", 65_001), ""); err == nil || !strings.Contains(err.Error(), "too long") {
		t.Errorf("a put of a long key ends with %v", err)
	}
}
