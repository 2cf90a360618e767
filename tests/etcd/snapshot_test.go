package tests

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	. "quorate/tests/etcd/cluster"
)

func saveSnapshot(t *testing.T, c *Cluster, flags ...string) string {
	file := filepath.Join(t.TempDir(), "snapshot.db")
	Run(t, c.Etcdctl(c.Members[:1], append(flags, "snapshot", "save", file)...)...)
	return file
}

func restoreOurs(t *testing.T, file string, size int, flags ...string) *Cluster {
	c := New(t, Ours(), size, nil)
	for _, m := range c.Members {
		Run(t, append([]string{Ours(), "restore", file, "--data-dir", m.Dir}, flags...)...)
	}
	return c
}

// importOurs restores a snapshot with its revisions and its history.
func importOurs(t *testing.T, file string, size int, flags ...string) *Cluster {
	return restoreOurs(t, file, size, append(flags, "--bump-revision=0")...)
}

func restoreEtcd(t *testing.T, file string) *Cluster {
	c := New(t, Tool("etcd"), 1, nil)
	m := c.Members[0]
	Run(t, Tool("etcdutl"), "snapshot", "restore", file, "--data-dir", m.Dir, "--name", m.Name,
		c.InitialCluster(), "--initial-advertise-peer-urls", m.PeerURL)
	return c
}

// put repeats a write until it succeeds, because a busy machine can cause an election at any time.
func put(t *testing.T, client *clientv3.Client, key, value string, options ...clientv3.OpOption) (revision int64) {
	Eventually(t, "put", func(ctx context.Context) error {
		response, err := client.Put(ctx, key, value, options...)
		if err == nil {
			revision = response.Header.Revision
		}
		return err
	})
	return revision
}

// data describes the keys at the latest revision and at some earlier ones, and the leases.
func data(t *testing.T, c *Cluster) (text string) {
	client := c.Client()
	latest := Must(client.Get(t.Context(), "any")).Header.Revision
	for _, back := range []int64{0, 1, 5, 20, latest - 1} {
		response, err := client.Get(t.Context(), "", clientv3.WithPrefix(), clientv3.WithRev(max(1, latest-back)))
		text += fmt.Sprintln("revision", latest-back, err)
		if err == nil {
			text += fmt.Sprintln(response.Kvs)
		}
	}
	var leases []string
	for _, lease := range Must(client.Leases(t.Context())).Leases {
		l := Must(client.TimeToLive(t.Context(), lease.ID, clientv3.WithAttachedKeys()))
		// Leases without keys are left out, because a short one may end at any moment.
		if len(l.Keys) > 0 {
			slices.SortFunc(l.Keys, slices.Compare)
			leases = append(leases, fmt.Sprintf("lease %d for %d s: %q", l.ID, l.GrantedTTL, l.Keys))
		}
	}
	slices.Sort(leases)
	return text + strings.Join(leases, "\n")
}

func requireSameData(t *testing.T, a, b *Cluster) {
	t.Helper()
	x, y := data(t, a), data(t, b)
	if !strings.Contains(x, "\nlease ") {
		t.Fatalf("there is no lease to compare")
	}
	if difference := firstDifference(x, y); difference != "" {
		t.Fatalf("the data differs:\n%s", difference)
	}
}

func requireFailure(t *testing.T, text string, args ...string) {
	t.Helper()
	if p := NewProcess(t, args...).Start(); p.Wait() == 0 || !strings.Contains(p.Output(), text) {
		t.Fatalf("%v should fail with %q", args, text)
	}
}

func fill(t *testing.T, c *Cluster) {
	client, ctx := c.Client(), t.Context()
	lease := Must(client.Grant(ctx, 86400)).ID
	// The snapshot's tree gets three levels.
	for i := range 250 {
		put(t, client, fmt.Sprint("key/", i%200), strings.Repeat("x", 100*i))
	}
	Must(client.Compact(ctx, Must(client.Delete(ctx, "key/1", clientv3.WithPrefix())).Header.Revision))
	for i := range 10 {
		put(t, client, fmt.Sprint("key/", i%4), fmt.Sprint(i), clientv3.WithLease(lease))
	}
	Must(client.Delete(ctx, "key/2"))
}

func TestDataMovesFromEtcdAndBackWithItsHistory(t *testing.T) {
	etcd := New(t, Tool("etcd"), 1, nil, "--unsafe-no-fsync").Start()
	fill(t, etcd)
	ours := importOurs(t, saveSnapshot(t, etcd), 1).Start()
	requireSameData(t, etcd, ours)

	fill(t, ours)
	backup := saveSnapshot(t, ours)
	requireSameData(t, ours, importOurs(t, backup, 3).Start())

	Run(t, Tool("etcdutl"), "snapshot", "status", backup)
	back := restoreEtcd(t, backup)
	m := back.Members[0]
	requireSameData(t, ours, back.Start())
	// etcd can also change the tree that we have written.
	fill(t, back)
	Must(back.Client().Compact(t.Context(), put(t, back.Client(), "last", ""), clientv3.WithCompactPhysical()))
	Run(t, back.Etcdctl(nil, "defrag")...)

	m.Signal(syscall.SIGTERM)
	requireFailure(t, "etcdctl snapshot save", Ours(), "--data-dir", m.Dir)
	raw := filepath.Join(m.Dir, "member/snap/db")
	requireFailure(t, "--skip-hash-check", Ours(), "restore", raw, "--data-dir", t.TempDir())
	copied := importOurs(t, raw, 1, "--skip-hash-check").Start()
	requireSameData(t, back.Start(), copied)
}

func TestRestoreGuardsAgainstMistakes(t *testing.T) {
	source := New(t, Ours(), 1, nil).Start()
	revision := put(t, source.Client(), "key", "value")
	file := saveSnapshot(t, source)

	requireFailure(t, "is used by another process", Ours(), "restore", file, "--data-dir", source.Members[0].Dir)
	source.Members[0].Signal(syscall.SIGTERM)
	requireFailure(t, "is not empty", Ours(), "restore", file, "--data-dir", source.Members[0].Dir)
	damaged := Must(os.ReadFile(file))
	damaged[9000] ^= 1
	requireFailure(t, "checksum is wrong", Ours(), "restore", writeFile(t, string(damaged)), "--data-dir", t.TempDir())

	interrupted := New(t, Ours(), 1, nil).Members[0]
	Must(0, os.MkdirAll(filepath.Join(interrupted.Dir, "store.partial"), 0o700))
	requireFailure(t, "restore was interrupted", interrupted.Args...)
	Run(t, Ours(), "restore", file, "--data-dir", interrupted.Dir)

	client := restoreOurs(t, file, 1, "--bump-revision=1000").Start().Client()
	if response := Must(client.Get(t.Context(), "key")); response.Header.Revision != revision+1000 || response.Count != 1 {
		t.Errorf("after the bump: %v", response)
	}
	if response := receiveOpen(t, "the watch", client.Watch(t.Context(), "key", clientv3.WithRev(revision+1))); response.CompactRevision != revision+1000 {
		t.Errorf("an old watcher gets %v", response)
	}

	// A member that was not restored must not form a cluster with one that was.
	mixed := New(t, Ours(), 2, nil)
	Run(t, Ours(), "restore", file, "--data-dir", mixed.Members[0].Dir)
	mixed.Members[0].Start()
	mixed.Members[1].Start().AwaitOutput("from-snapshot")
	if strings.Contains(mixed.Members[1].Output(), "ready to serve") {
		t.Errorf("the member without data serves")
	}
}

func TestRestoredMembersFoundTheirClusterWhateverTheInitialState(t *testing.T) {
	source := New(t, Ours(), 1, nil).Start()
	put(t, source.Client(), "key", "value")
	file := saveSnapshot(t, source)
	for _, size := range []int{1, 3} {
		c := restoreOurs(t, file, size)
		for _, m := range c.Members {
			m.Args = append(m.Args, "--initial-cluster-state=existing")
		}
		awaitKeys(t, c.Start().Client(), "key", 1)
		requireMembers(t, c)
	}
}
