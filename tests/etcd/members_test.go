package tests

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	. "quorate/tests/etcd/cluster"
)

func idOf(t *testing.T, c *Cluster, m *Member) uint64 {
	return Must(c.Client(m).Status(t.Context(), m.ClientURL)).Header.MemberId
}

// promote waits until the learner is in sync, and promotes it. The learner's process must not exit meanwhile.
func promote(t *testing.T, client *clientv3.Client, learner *Member, id uint64) {
	t.Helper()
	Eventually(t, "promotion", func(ctx context.Context) error {
		select {
		case <-learner.Done():
			t.Fatalf("%s has exited", learner.Name)
		default:
		}
		_, err := client.MemberPromote(ctx, id)
		return err
	})
}

// requireMembers requires that each member lists exactly the members of c, as voters with their current peer URLs.
func requireMembers(t *testing.T, c *Cluster) {
	t.Helper()
	var want []string
	for _, m := range c.Members {
		want = append(want, fmt.Sprintf("%s [%s] false", m.Name, m.PeerURL))
	}
	slices.Sort(want)
	for _, m := range c.Members {
		var listed []string
		for _, member := range Must(c.Client(m).MemberList(t.Context())).Members {
			listed = append(listed, fmt.Sprintf("%s %s %t", member.Name, member.PeerURLs, member.IsLearner))
		}
		if slices.Sort(listed); !slices.Equal(listed, want) {
			t.Errorf("%s lists %q instead of %q", m.Name, listed, want)
		}
	}
}

// startLearner adds a learner, and waits until it serves.
func startLearner(t *testing.T, c *Cluster) (*Member, uint64) {
	client, m := c.Client(c.Members[0]), c.Add()
	m.Args = append(m.Args, c.InitialCluster(), "--initial-cluster-state=existing")
	id := Must(client.MemberAddAsLearner(t.Context(), []string{m.PeerURL})).Member.ID
	m.Start().AwaitOutput("ready to serve")
	return m, id
}

func TestALearnerServesLittleAndHasNoVoteUntilItIsPromoted(t *testing.T) {
	c := New(t, Ours(), 1, nil).Start()
	voter, client, ctx := c.Members[0], c.Client(), t.Context()
	learner, id := startLearner(t, c)
	requireText(t, Run(t, c.Etcdctl(c.Members[:1], "member", "list")...), learner.ClientURL+", true")

	// The voter is a majority by itself, and the learner catches up after its restart.
	learner.Signal(syscall.SIGKILL)
	put(t, client, "key", "value")
	learner.Start()
	connection := dial(t, learner)
	kv, key := pb.NewKVClient(connection), []byte("key")
	if Must(kv.Range(ctx, &pb.RangeRequest{Key: key, Serializable: true}, patiently)).Count != 1 {
		t.Errorf("a serializable read lacks the key")
	}
	if status := Must(client.Status(ctx, learner.ClientURL)); !status.IsLearner || status.Leader != idOf(t, c, voter) {
		t.Errorf("the status of the learner is %v", status)
	}
	for method, request := range map[string]any{
		"KV/Range": &pb.RangeRequest{Key: key}, "KV/Put": &pb.PutRequest{Key: key}, "KV/Txn": &pb.TxnRequest{},
		"Lease/LeaseGrant": &pb.LeaseGrantRequest{TTL: 60}, "Cluster/MemberList": &pb.MemberListRequest{},
		"Auth/UserList": &pb.AuthUserListRequest{}, "Watch/Watch": create(&pb.WatchCreateRequest{Key: key}),
	} {
		if err := connection.Invoke(ctx, "/etcdserverpb."+method, request, &pb.PutResponse{}); !errors.Is(err, rpctypes.ErrGRPCNotSupportedForLearner) {
			t.Errorf("%s ends with %v", method, err)
		}
	}

	promote(t, client, learner, id)
	c.AwaitReady(learner)
	requireText(t, learner.Output(), "starts again as a voter")
	requireMembers(t, c)
	if Must(client.Status(ctx, learner.ClientURL)).IsLearner {
		t.Errorf("the promoted member calls itself a learner")
	}
	requireSameHashes(t, c)
	learner.Signal(syscall.SIGKILL)
	Eventually(t, "the first member still leads alone", func(context.Context) error {
		if metrics := get(voter.ClientURL+"/metrics", nil); !strings.Contains(metrics, "\netcd_server_has_leader 0\n") {
			return errors.New(metrics)
		}
		return nil
	})
}

func TestAPromotedLearnerImportsNoSecondImage(t *testing.T) {
	c := New(t, Ours(), 1, nil).Start()
	client := c.Client()
	// The log keeps at most 32 MiB.
	for i := range 50 {
		put(t, client, fmt.Sprint("key/", i%7), strings.Repeat("x", 1<<20))
	}
	learner, id := startLearner(t, c)
	requireText(t, get(learner.ClientURL+"/metrics", nil), "\nquorate_store_imported_images_total 1\n")
	put(t, client, "later", "")
	promote(t, client, learner, id)
	c.AwaitReady(learner)
	requireSameHashes(t, c)
	// The counter begins again with the voter.
	requireText(t, get(learner.ClientURL+"/metrics", nil), "\nquorate_store_imported_images_total 0\n")
	if images := strings.Count(learner.Output(), "image imported"); images != 1 {
		t.Errorf("the member has imported %d images", images)
	}
}

func TestARemovedLearnerExits(t *testing.T) {
	c := New(t, Ours(), 1, nil).Start()
	learner, id := startLearner(t, c)
	c.Members = c.Members[:1]
	Must(c.Client().MemberRemove(t.Context(), id))
	learner.Wait()
	requireText(t, learner.Output(), "was removed")
	requireFailure(t, "was removed", learner.Args...)
	requireMembers(t, c)
}

// move gives a member a new peer URL with `member update`, and restarts it there.
func move(t *testing.T, c *Cluster, m *Member) {
	old := m.PeerURL
	m.PeerURL = "http://" + Address()
	Run(t, c.Etcdctl([]*Member{m}, "member", "update", fmt.Sprintf("%x", idOf(t, c, m)), "--peer-urls="+m.PeerURL)...)
	m.Signal(syscall.SIGTERM)
	for i := range m.Args {
		if m.Args[i] == old {
			m.Args[i] = m.PeerURL
		}
	}
	m.Start()
	c.AwaitReady(m)
}

// requireWorksAfterRestart also shows that the new addresses are stored, because --initial-cluster still has the old ones.
func requireWorksAfterRestart(t *testing.T, c *Cluster) {
	requireSameHashes(t, c)
	for _, m := range c.Members {
		m.Signal(syscall.SIGKILL)
	}
	requireMembers(t, c.Start())
	requireSameHashes(t, c)
}

func TestAFollowerMovesToAnotherPeerURL(t *testing.T) {
	c := New(t, Ours(), 3, nil, "--election-timeout=3000").Start()
	leader := c.Leader()
	follower := c.Members[(slices.Index(c.Members, leader)+1)%3]
	if _, err := c.Client().MemberUpdate(t.Context(), idOf(t, c, follower), []string{leader.PeerURL}); !errors.Is(err, rpctypes.ErrPeerURLExist) {
		t.Errorf("a move to the URL of another member ends with %v", err)
	}
	move(t, c, follower)
	requireWorksAfterRestart(t, c)
}

func TestTheLeaderMovesWhileAThirdMemberIsDown(t *testing.T) {
	c := New(t, Ours(), 3, nil, "--election-timeout=3000").Start()
	leader := c.Leader()
	down := c.Members[(slices.Index(c.Members, leader)+1)%3]
	down.Signal(syscall.SIGKILL)
	move(t, c, leader)
	put(t, c.Client(leader), "key", "")
	// This member knows only the old address.
	down.Start()
	awaitKeys(t, c.Client(down), "key", 1)
	requireWorksAfterRestart(t, c)
}

func TestASingleMemberMovesAndIsJoinedAtItsNewURL(t *testing.T) {
	c := New(t, Ours(), 1, nil).Start()
	move(t, c, c.Members[0])
	requireMembers(t, c)
	learner, id := startLearner(t, c)
	promote(t, c.Client(c.Members[0]), learner, id)
	c.AwaitReady(learner)
	requireWorksAfterRestart(t, c)
}

func TestForceNewClusterKeepsAcknowledgedWrites(t *testing.T) {
	c := New(t, Ours(), 3, nil, "--election-timeout=3000").Start()
	all, leader := c.Members, slices.Index(c.Members, c.Leader())
	survivor, client := all[(leader+1)%3], c.Client(all[leader])
	// Every write now needs the survivor. As a follower, it may not have applied the last one, or know that it is committed.
	all[(leader+2)%3].Signal(syscall.SIGKILL)
	lease := longLease(t, client)
	var revision int64
	for i := range 20 {
		revision = put(t, client, fmt.Sprint("key/", i), "", clientv3.WithLease(lease))
	}
	survivor.Signal(syscall.SIGKILL)
	all[leader].Signal(syscall.SIGKILL)

	c.Members = []*Member{survivor}
	usual := survivor.Args
	survivor.Args = append(slices.Clone(usual), "--force-new-cluster")
	client = c.Start().Client()
	if r := Must(client.Get(t.Context(), "key/", clientv3.WithPrefix())); r.Count != 20 || r.Header.Revision < revision+1_000_000_000 {
		t.Errorf("there are %d keys at revision %d instead of 20 far above %d", r.Count, r.Header.Revision, revision)
	}
	if keys := Must(client.TimeToLive(t.Context(), lease, clientv3.WithAttachedKeys())).Keys; len(keys) != 20 {
		t.Errorf("the lease has the keys %q", keys)
	}
	requireMembers(t, c)

	// Writes of the new cluster survive a restart with the flag, and one without it.
	for i, args := range [][]string{survivor.Args, usual} {
		put(t, client, fmt.Sprint("new/", i), "")
		survivor.Signal(syscall.SIGKILL)
		survivor.Args = args
		c.Start()
	}
	learner, id := startLearner(t, c)
	promote(t, client, learner, id)
	awaitKeys(t, c.Client(learner), "new/", 2)
	requireMembers(t, c)
}
