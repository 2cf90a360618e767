package tests

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	. "quorate/tests/etcd/cluster"
)

// A contender competes for the name "contest" with its own lease. The lease's id is its value in an election.
type contender struct {
	lease   clientv3.LeaseID
	acquire func(context.Context) error
	release func(context.Context) error
}

type newContender func(*testing.T, *clientv3.Client) contender

func longLease(t *testing.T, client *clientv3.Client) clientv3.LeaseID {
	return Must(client.Grant(t.Context(), 86400)).ID
}

func lockByPackage(t *testing.T, client *clientv3.Client) contender {
	lease := longLease(t, client)
	mutex := concurrency.NewMutex(Must(concurrency.NewSession(client, concurrency.WithLease(lease))), "contest")
	return contender{lease, mutex.Lock, mutex.Unlock}
}

func lockByService(t *testing.T, client *clientv3.Client) contender {
	service, lease := v3lockpb.NewLockClient(client.ActiveConnection()), longLease(t, client)
	var held *v3lockpb.LockResponse
	return contender{lease, func(ctx context.Context) (err error) {
		held, err = service.Lock(ctx, &v3lockpb.LockRequest{Name: []byte("contest"), Lease: int64(lease)})
		return err
	}, func(ctx context.Context) error {
		_, err := service.Unlock(ctx, &v3lockpb.UnlockRequest{Key: held.Key})
		return err
	}}
}

func electionByPackage(t *testing.T, client *clientv3.Client) contender {
	lease := longLease(t, client)
	election := concurrency.NewElection(Must(concurrency.NewSession(client, concurrency.WithLease(lease))), "contest")
	return contender{lease, func(ctx context.Context) error { return election.Campaign(ctx, fmt.Sprint(lease)) }, election.Resign}
}

func electionByService(t *testing.T, client *clientv3.Client) contender {
	service, lease := v3electionpb.NewElectionClient(client.ActiveConnection()), longLease(t, client)
	var won *v3electionpb.CampaignResponse
	return contender{lease, func(ctx context.Context) (err error) {
		won, err = service.Campaign(ctx, &v3electionpb.CampaignRequest{Name: []byte("contest"), Lease: int64(lease), Value: fmt.Append(nil, lease)})
		return err
	}, func(ctx context.Context) error {
		_, err := service.Resign(ctx, &v3electionpb.ResignRequest{Leader: won.Leader})
		return err
	}}
}

// enqueue returns once the contender has the given place in the queue. The channel gets the result of its wait.
func enqueue(t *testing.T, ctx context.Context, client *clientv3.Client, c contender, place int64) <-chan error {
	result := make(chan error, 1)
	go func() { result <- c.acquire(ctx) }()
	awaitKeys(t, client, "contest/", place)
	return result
}

func requireWaiting(t *testing.T, results ...<-chan error) {
	t.Helper()
	for _, result := range results {
		if len(result) > 0 {
			t.Fatalf("a wait has ended before its turn, with the error %v", <-result)
		}
	}
}

// testQueue has contenders of both kinds wait behind each other, at different members.
func testQueue(t *testing.T, c *Cluster, byPackage, byService newContender, lostLease string) {
	ctx, cancel := context.WithTimeout(t.Context(), Patience)
	defer cancel()
	client, other, third := c.Client(c.Members[0]), c.Client(c.Members[1]), c.Client(c.Members[2])
	holder, impatient, expiring := byPackage(t, client), byService(t, other), byService(t, third)
	second, next, last := byService(t, other), byPackage(t, third), byService(t, client)
	Must(0, holder.acquire(ctx))
	impatientCtx, giveUp := context.WithCancel(ctx)
	defer giveUp()
	gaveUp, expired := enqueue(t, impatientCtx, client, impatient, 2), enqueue(t, ctx, client, expiring, 3)
	turns := []<-chan error{enqueue(t, ctx, client, second, 4), enqueue(t, ctx, client, next, 5), enqueue(t, ctx, client, last, 6)}

	Must(client.Revoke(ctx, expiring.lease))
	if err := <-expired; status.Convert(err).Message() != lostLease {
		t.Fatalf("the wait without a lease ends with %v", err)
	}
	requireWaiting(t, gaveUp)
	giveUp()
	if err := <-gaveUp; status.Code(err) != codes.Canceled {
		t.Fatalf("the cancelled wait ends with %v", err)
	}
	// The server deletes the key, although its lease continues.
	awaitKeys(t, client, "contest/", 4)
	requireWaiting(t, turns...)

	for i, handOver := range []func(context.Context) error{
		holder.release, second.release,
		func(ctx context.Context) error { _, err := client.Revoke(ctx, next.lease); return err },
	} {
		Must(0, handOver(ctx))
		Must(0, <-turns[i])
		awaitKeys(t, client, "contest/", int64(3-i))
		requireWaiting(t, turns[i+1:]...)
	}
	Must(0, last.release(ctx))
	awaitKeys(t, client, "contest/", 0)
}

// testExclusion increments a counter by a read and a write, which loses updates unless the contenders exclude each other.
func testExclusion(t *testing.T, c *Cluster, kinds ...newContender) {
	const contenders, increments = 6, 5
	ctx, cancel := context.WithTimeout(t.Context(), Patience)
	defer cancel()
	put(t, c.Client(), "counter", "0")
	results := make(chan error)
	for i := range contenders {
		client := c.Client(c.Members[i%3])
		own := kinds[i%len(kinds)](t, client)
		increment := func() error {
			if err := own.acquire(ctx); err != nil {
				return err
			}
			old, err := client.Get(ctx, "counter")
			if err == nil {
				_, err = client.Put(ctx, "counter", fmt.Sprint(Must(strconv.Atoi(string(old.Kvs[0].Value)))+1))
			}
			return errors.Join(err, own.release(ctx))
		}
		go func() {
			var err error
			for range increments {
				err = errors.Join(err, increment())
			}
			results <- err
		}()
	}
	for range contenders {
		if err := <-results; err != nil {
			t.Error(err)
		}
	}
	if counter := Must(c.Client().Get(ctx, "counter")).Kvs[0].Value; string(counter) != fmt.Sprint(contenders*increments) {
		t.Errorf("the counter is %s after %d increments", counter, contenders*increments)
	}
}

func TestTheLockServiceCompetesWithGosMutex(t *testing.T) {
	c := New(t, Ours(), 3, nil, "--election-timeout=3000").Start()
	testQueue(t, c, lockByPackage, lockByService, concurrency.ErrSessionExpired.Error())
	testExclusion(t, c, lockByPackage, lockByService)

	// A request without a lease gets one, so that the lock of a crashed client ends.
	client := c.Client()
	key := Must(v3lockpb.NewLockClient(client.ActiveConnection()).Lock(t.Context(), &v3lockpb.LockRequest{Name: []byte("other")})).Key
	lease := Must(client.Get(t.Context(), string(key))).Kvs[0].Lease
	if ttl := Must(client.TimeToLive(t.Context(), clientv3.LeaseID(lease))).GrantedTTL; ttl != 60 {
		t.Errorf("the lease of %s lasts %d seconds", key, ttl)
	}
}

func TestTheElectionServiceCompetesWithGosElection(t *testing.T) {
	c := New(t, Ours(), 3, nil, "--election-timeout=3000").Start()
	testQueue(t, c, electionByPackage, electionByService, concurrency.ErrElectionNotLeader.Error())
	testExclusion(t, c, electionByPackage, electionByService)

	// The service and the package report the same leaders, whichever way they were elected.
	ctx, cancel := context.WithTimeout(t.Context(), Patience)
	defer cancel()
	client := c.Client(c.Members[0])
	first, second := electionByPackage(t, client), electionByService(t, client)
	Must(0, first.acquire(ctx))
	service, name := v3electionpb.NewElectionClient(dial(t, c.Members[1])), &v3electionpb.LeaderRequest{Name: []byte("contest")}
	byService := Must(service.Observe(ctx, name))
	byPackage := concurrency.NewElection(Must(concurrency.NewSession(client)), "contest").Observe(ctx)
	requireLeader := func(leader contender) {
		t.Helper()
		for _, value := range [][]byte{Must(byService.Recv()).Kv.Value, Must(service.Leader(ctx, name)).Kv.Value, (<-byPackage).Kvs[0].Value} {
			if string(value) != fmt.Sprint(leader.lease) {
				t.Errorf("the leader is %s instead of %d", value, leader.lease)
			}
		}
	}
	requireLeader(first)
	turn := enqueue(t, ctx, client, second, 2)
	Must(0, first.release(ctx))
	Must(0, <-turn)
	requireLeader(second)
}
