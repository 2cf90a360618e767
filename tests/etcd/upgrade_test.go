package tests

import (
	"context"
	"fmt"
	"os"
	"slices"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	. "quorate/tests/etcd/cluster"
)

// upgradeLoad is a client that puts new keys, watches them and keeps a lease alive.
type upgradeLoad struct {
	t        *testing.T
	client   *clientv3.Client
	lease    clientv3.LeaseID
	renewals <-chan *clientv3.LeaseKeepAliveResponse
	watch    clientv3.WatchChan
	// start is the revision before the first put.
	start int64
	count atomic.Int64
	// stop ends the puts, and returns the revision of each acknowledged key.
	stop func() map[string]int64
}

func startUpgradeLoad(t *testing.T, c *Cluster) *upgradeLoad {
	l := &upgradeLoad{t: t, client: c.Client()}
	l.lease = Must(l.client.Grant(t.Context(), 30)).ID
	l.renewals = Must(l.client.KeepAlive(t.Context(), l.lease))
	l.start = put(t, l.client, "leased", "", clientv3.WithLease(l.lease))
	l.watch = l.client.Watch(t.Context(), "load/", clientv3.WithPrefix(), clientv3.WithRev(l.start+1))

	running, cancel := context.WithCancel(t.Context())
	acknowledged, done := map[string]int64{}, make(chan struct{})
	l.stop = func() map[string]int64 { cancel(); <-done; return acknowledged }
	go func() {
		defer close(done)
		for i := 0; running.Err() == nil; i++ {
			key := fmt.Sprint("load/", i)
			ctx, cancel := context.WithTimeout(running, 5*time.Second)
			// A put may fail while a member restarts. It may then have been applied or not.
			if response, err := l.client.Put(ctx, key, key); err == nil {
				acknowledged[key] = response.Header.Revision
				l.count.Add(1)
			}
			cancel()
			time.Sleep(5 * time.Millisecond)
		}
	}()
	return l
}

// awaitProgress waits for further puts, and for a renewal of the lease through each member.
func (l *upgradeLoad) awaitProgress(c *Cluster) {
	goal := l.count.Load() + 30
	Eventually(l.t, "the puts have stalled", func(context.Context) error {
		if count := l.count.Load(); count < goal {
			return fmt.Errorf("%d of %d are acknowledged", count, goal)
		}
		return nil
	})
	for _, m := range c.Members {
		client := c.Client(m)
		Eventually(l.t, "renewal through "+m.Name, func(ctx context.Context) error {
			_, err := client.KeepAliveOnce(ctx, l.lease)
			return err
		})
	}
}

// requireNoLoss ends the load, and compares the acknowledgements with the events and with the keys of each member.
func (l *upgradeLoad) requireNoLoss(c *Cluster) {
	t, acknowledged := l.t, l.stop()
	last := put(t, l.client, "load/last", "load/last")
	watched := map[string]int64{}
	for next := l.start + 1; next <= last; {
		response := receiveOpen(t, "the watch", l.watch)
		Must(0, response.Err())
		for _, event := range response.Events {
			if event.Kv.ModRevision != next {
				t.Fatalf("revision %d follows %d", event.Kv.ModRevision, next-1)
			}
			watched[string(event.Kv.Key)] = next
			next++
		}
	}
	for _, m := range c.Members {
		stored := map[string]int64{}
		for _, kv := range Must(c.Client(m).Get(t.Context(), "load/", clientv3.WithPrefix())).Kvs {
			if slices.Equal(kv.Key, kv.Value) {
				stored[string(kv.Key)] = kv.ModRevision
			}
		}
		for key, revision := range acknowledged {
			if stored[key] != revision || watched[key] != revision {
				t.Fatalf("%s was acknowledged at %d, but %s has it at %d and the watch at %d", key, revision, m.Name, stored[key], watched[key])
			}
		}
	}
	// Only a renewal after the buffered ones shows that the stream has survived.
	for range len(l.renewals) + 1 {
		receiveOpen(t, "the stream of renewals", l.renewals)
	}
	if keys := Must(l.client.Get(t.Context(), "leased")).Kvs; len(keys) != 1 || keys[0].Lease != int64(l.lease) {
		t.Errorf("the key of the lease is %v", keys)
	}
	t.Logf("%d puts were acknowledged, and %d watched", len(acknowledged), len(watched))
}

func receiveOpen[V any](t *testing.T, what string, channel <-chan V) (value V) {
	t.Helper()
	isOpen := false
	select {
	case value, isOpen = <-channel:
	case <-time.After(Patience):
	}
	if !isOpen {
		t.Fatalf("%s has ended or stalled", what)
	}
	return value
}

func makeLeader(t *testing.T, c *Cluster, m *Member) {
	id := Must(c.Client(m).Status(t.Context(), m.ClientURL)).Header.MemberId
	Eventually(t, "moving the leadership to "+m.Name, func(ctx context.Context) error {
		leader := c.Leader()
		if leader == m {
			return nil
		}
		_, err := c.Client(leader).MoveLeader(ctx, id)
		return fmt.Errorf("%s leads, and the transfer ends with %v", leader.Name, err)
	})
}

func requireRunning(t *testing.T, c *Cluster) {
	t.Helper()
	for _, m := range c.Members {
		select {
		case <-m.Done():
			t.Fatalf("%s has exited with %d", m.Name, m.Wait())
		default:
		}
	}
}

func TestARollingUpgradeLosesNothingAndKeepsUsers(t *testing.T) {
	released := os.Getenv("QUORATE_ETCD_RELEASED")
	if released == "" {
		t.Fatal("QUORATE_ETCD_RELEASED must be the path of an earlier release; the part `upgrade` of tests/etcd/run sets it")
	}
	version := Run(t, released, "--version")
	requireText(t, version, "quorate-etcd Version: ")
	if version == Run(t, Ours(), "--version") {
		t.Fatal("QUORATE_ETCD_RELEASED is no earlier release")
	}
	c := New(t, released, 3, nil).Start()
	stop := func(m *Member) {
		if status := m.Signal(syscall.SIGTERM); status != 0 {
			t.Fatalf("%s stops with status %d", m.Name, status)
		}
	}
	load := startUpgradeLoad(t, c)
	load.awaitProgress(c)

	// The users that were added before the upgrade has ended. Each one's name is its password.
	var users []string
	addUserAt := func(m *Member) {
		name := fmt.Sprint("user", len(users))
		Run(t, c.Etcdctl([]*Member{m}, "user", "add", name+":"+name)...)
		users = append(users, name)
	}
	addUserAt(c.Leader())

	for i, m := range c.Members {
		stop(m)
		m.Args[0] = Ours()
		m.Start()
		c.AwaitReady(m)
		old := c.Members[i+1:]
		if len(old) == 0 {
			break
		}
		// Each release leads the mixed cluster. The old leader is the next member to stop.
		for _, leader := range []*Member{m, old[0]} {
			makeLeader(t, c, leader)
			addUserAt(m)
			addUserAt(old[0])
			load.awaitProgress(c)
			// A linearizable read makes each member apply these requests.
			c.AwaitReady(c.Members...)
			requireRunning(t, c)
		}
	}
	load.awaitProgress(c)
	load.requireNoLoss(c)
	requireSameHashes(t, c)

	c.AddUser("app", "load/")
	c.EnableAuth()
	requireAuthentication := func(m *Member) {
		etcdctl := func(args ...string) []string { return c.Etcdctl([]*Member{m}, args...) }
		requireText(t, Run(t, etcdctl("--user=app:app", "get", "load/last")...), "load/last")
		Run(t, etcdctl("--user=app:app", "put", "load/"+m.Name, "value")...)
		requireFailure(t, "permission denied", etcdctl("--user=app:app", "get", "leased")...)
		requireFailure(t, "authentication failed", etcdctl("--user=app:wrong", "get", "load/last")...)
		requireFailure(t, "user name is empty", etcdctl("get", "load/last")...)
		// These users have no role, so this error shows that the member has accepted their passwords.
		for _, name := range users {
			requireFailure(t, "permission denied", etcdctl("--user="+name+":"+name, "get", "load/last")...)
		}
	}
	for _, m := range c.Members {
		requireAuthentication(m)
	}
	requireSameHashes(t, c)
	requireRunning(t, c)
}
