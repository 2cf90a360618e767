// Package bench measures quorate-etcd beside etcd, with etcd's own client: go test -v ./bench
package bench

import (
	"context"
	"encoding/binary"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	. "quorate/tests/etcd/cluster"
)

var (
	duration = flag.Duration("duration", 15*time.Second, "the duration of each load")
	gib      = flag.Int("gib", 8, "the size of the large database")
)

func both(t *testing.T, measure func(*testing.T, *Cluster)) {
	for _, program := range [][2]string{{"etcd", Tool("etcd")}, {"quorate-etcd", Ours()}} {
		t.Run(program[0], func(t *testing.T) { measure(t, New(t, program[1], 3, nil).Start()) })
	}
}

// cpu returns the CPU time of all members.
func cpu(c *Cluster) (total time.Duration) {
	for _, m := range c.Members {
		fields := strings.Fields(string(Must(os.ReadFile(fmt.Sprintf("/proc/%d/stat", m.Pid())))))
		total += time.Duration(Must(strconv.Atoi(fields[13]))+Must(strconv.Atoi(fields[14]))) * 10 * time.Millisecond
	}
	return total
}

// peakMiB returns the highest resident memory of any member.
func peakMiB(c *Cluster) (peak int) {
	for _, m := range c.Members {
		status := Must(os.ReadFile(fmt.Sprintf("/proc/%d/status", m.Pid())))
		peak = max(peak, Must(strconv.Atoi(string(regexp.MustCompile(`VmHWM:\s*(\d+)`).FindSubmatch(status)[1])))/1024)
	}
	return peak
}

func percentiles(times []time.Duration) string {
	slices.Sort(times)
	at := func(percent int) float64 { return times[len(times)*percent/100].Seconds() * 1000 }
	return fmt.Sprintf("p50 %.1f ms, p99 %.1f ms", at(50), at(99))
}

func randomText(length int) string {
	text := make([]byte, length)
	Must(rand.NewChaCha8([32]byte{}).Read(text))
	return string(text)
}

// 64 clients update 100 objects of 1 KiB each, with the transaction that Kubernetes uses.
func TestTransactions(t *testing.T) {
	both(t, func(t *testing.T, c *Cluster) {
		client, value, ctx := c.Client(), randomText(1024), context.Background()
		var clients sync.WaitGroup
		times := make([][]time.Duration, 64)
		began, before := time.Now(), cpu(c)
		for id := range times {
			clients.Go(func() {
				var revisions [100]int64
				for i := 0; time.Since(began) < *duration; i = (i + 1) % len(revisions) {
					key, sent := fmt.Sprintf("/registry/pods/namespace-%d/pod-%d", id, i), time.Now()
					response := Must(client.Txn(ctx).If(clientv3.Compare(clientv3.ModRevision(key), "=", revisions[i])).
						Then(clientv3.OpPut(key, value)).Else(clientv3.OpGet(key)).Commit())
					if !response.Succeeded {
						t.Errorf("the comparison of %s has failed", key)
						return
					}
					revisions[i], times[id] = response.Header.Revision, append(times[id], time.Since(sent))
				}
			})
		}
		clients.Wait()
		all := slices.Concat(times...)
		t.Logf("%.0f per second, %s, %d µs of CPU each, %d MiB", float64(len(all))/time.Since(began).Seconds(), percentiles(all),
			(cpu(c)-before).Microseconds()/int64(len(all)), peakMiB(c))
	})
}

// 1 000 watchers on 10 streams get events of 1 KiB. The delay is counted from the beginning of the put.
func TestWatchers(t *testing.T) {
	for _, load := range []struct{ prefixes, perSecond int }{{1000, 500}, {1, 10}} {
		t.Run(fmt.Sprintf("%d prefixes, %d puts per second", load.prefixes, load.perSecond), func(t *testing.T) {
			both(t, func(t *testing.T, c *Cluster) {
				puts, began, padding := load.perSecond*int(duration.Seconds()), time.Now(), randomText(1016)
				prefix := func(i int) string { return fmt.Sprintf("/registry/kind-%d/", i%load.prefixes) }
				delays := make(chan time.Duration, puts*1000/load.prefixes)
				var client *clientv3.Client
				for i := range 1000 {
					if i%100 == 0 {
						client = c.Client(c.Members[i/100%3])
					}
					watch := client.Watch(t.Context(), prefix(i), clientv3.WithPrefix(), clientv3.WithPrevKV(), clientv3.WithCreatedNotify())
					<-watch
					go func() {
						for response := range watch {
							for _, event := range response.Events {
								delays <- time.Since(began) - time.Duration(binary.BigEndian.Uint64(event.Kv.Value))
							}
						}
					}()
				}
				writer, before, ticks := c.Client(), cpu(c), time.Tick(time.Second/time.Duration(load.perSecond))
				var writes sync.WaitGroup
				for i := range puts {
					<-ticks
					writes.Go(func() {
						sent := binary.BigEndian.AppendUint64(nil, uint64(time.Since(began)))
						Must(writer.Put(t.Context(), prefix(i)+"object", string(sent)+padding))
					})
				}
				writes.Wait()
				all := make([]time.Duration, cap(delays))
				for i := range all {
					all[i] = <-delays
				}
				t.Logf("%d events, %s, %.1f s of CPU, %d MiB", len(all), percentiles(all), (cpu(c) - before).Seconds(), peakMiB(c))
			})
		})
	}
}

// One member of quorate-etcd is filled with values of 8 KiB, listed, killed and restarted.
func TestLargeDatabase(t *testing.T) {
	c := New(t, Ours(), 1, nil, "--quota-backend-bytes=-1").Start()
	client, value, keys := c.Client(), randomText(8<<10), *gib<<17
	var writers sync.WaitGroup
	began := time.Now()
	for id := range 8 {
		writers.Go(func() {
			for first := id * 64; first < keys; first += 8 * 64 {
				var puts []clientv3.Op
				for i := first; i < first+64; i++ {
					puts = append(puts, clientv3.OpPut(fmt.Sprintf("/registry/pods/namespace-%d/pod-%d", i%1000, i), value))
				}
				Must(client.Txn(t.Context()).Then(puts...).Commit())
			}
		})
	}
	writers.Wait()
	t.Logf("%d keys written in %.0f s, %d MiB", keys, time.Since(began).Seconds(), peakMiB(c))

	m := c.Members[0]
	for range 3 {
		m.Signal(syscall.SIGKILL)
		began = time.Now()
		m.Start()
		for starts := strings.Count(m.Output(), "ready to serve"); strings.Count(m.Output(), "ready to serve") == starts; {
			time.Sleep(5 * time.Millisecond)
		}
		t.Logf("ready %.2f s after kill -9", time.Since(began).Seconds())
	}
	client, began = c.Client(), time.Now()
	listed := 0
	for namespace := range 1000 {
		listed += len(Must(client.Get(t.Context(), fmt.Sprintf("/registry/pods/namespace-%d/", namespace), clientv3.WithPrefix())).Kvs)
	}
	if listed != keys {
		t.Errorf("%d keys are missing", keys-listed)
	}
	t.Logf("all keys listed in %.0f s, %d MiB", time.Since(began).Seconds(), peakMiB(c))
}

// One member of quorate-etcd has 100 MiB of values, which are overwritten 20 times, each time followed by a compaction.
func TestSpaceUnderChurn(t *testing.T) {
	c := New(t, Ours(), 1, nil).Start()
	client, value := c.Client(), randomText(4<<10)
	var used, files []int64
	for range 20 {
		var revision int64
		for first := 0; first < 25600; first += 128 {
			var puts []clientv3.Op
			for i := range 128 {
				puts = append(puts, clientv3.OpPut(fmt.Sprint("/registry/pods/pod-", first+i), value))
			}
			revision = Must(client.Txn(t.Context()).Then(puts...).Commit()).Header.Revision
		}
		status := Must(client.Status(t.Context(), c.Members[0].ClientURL))
		used, files = append(used, status.DbSizeInUse>>20), append(files, status.DbSize>>20)
		Must(client.Compact(t.Context(), revision, clientv3.WithCompactPhysical()))
	}
	t.Logf("before each compaction, the history has up to %d MiB, and the files have %v MiB", slices.Max(used), files)
}
