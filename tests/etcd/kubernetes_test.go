package tests

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	. "quorate/tests/etcd/cluster"
)

const (
	deployments = "/apis/apps/v1/namespaces/default/deployments"
	pods        = "/api/v1/namespaces/default/pods"
	configMaps  = "/api/v1/namespaces/default/configmaps"
	events      = "/api/v1/namespaces/default/events"
	deployment  = `{"metadata": {"name": "web"}, "spec": {"replicas": 10, "selector": {"matchLabels": {"app": "web"}},
		"template": {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [{"name": "web", "image": "web"}]}}}}`
)

type apiserver struct {
	*Process
	t            *testing.T
	url          string
	certificates *Certificates
	client       *http.Client
}

func writeFile(t *testing.T, text string) string {
	path := filepath.Join(t.TempDir(), "file")
	Must(0, os.WriteFile(path, []byte(text), 0o600))
	return path
}

func startAPIServer(t *testing.T, store *Cluster, c *Certificates) *apiserver {
	address := Address()
	_, port, _ := net.SplitHostPort(address)
	a := &apiserver{t: t, url: "https://" + address, certificates: c}
	a.client = &http.Client{Transport: &http.Transport{TLSClientConfig: c.Client.Clone()}}
	a.Process = NewProcess(t, Tool("kubernetes/bin/kube-apiserver"),
		"--etcd-servers="+strings.Join(store.Endpoints(), ","), "--etcd-compaction-interval=3s",
		"--bind-address="+Host, "--advertise-address="+Host, "--secure-port="+port, "--endpoint-reconciler-type=none",
		"--tls-cert-file="+c.Cert, "--tls-private-key-file="+c.Key, "--service-cluster-ip-range=10.0.0.0/24",
		"--token-auth-file="+writeFile(t, "test,admin,1,system:masters\n"), "--authorization-mode=RBAC",
		"--service-account-issuer="+a.url, "--service-account-key-file="+c.Key, "--service-account-signing-key-file="+c.Key)
	if strings.HasPrefix(store.Endpoints()[0], "https") {
		a.Args = append(a.Args, "--etcd-cafile="+c.CA, "--etcd-certfile="+c.Cert, "--etcd-keyfile="+c.Key)
	}
	a.Start()
	Eventually(t, "kube-apiserver is not ready", func(ctx context.Context) error {
		select {
		case <-a.Done():
			t.Fatalf("kube-apiserver has exited with %d", a.Wait())
		default:
		}
		_, err := a.request(ctx, "GET", "/readyz", "")
		return err
	})
	return a
}

func (a *apiserver) startControllers() *Process {
	config := fmt.Sprintf(`{"apiVersion": "v1", "kind": "Config", "current-context": "c",
		"clusters": [{"name": "c", "cluster": {"server": %q, "certificate-authority": %q}}],
		"users": [{"name": "u", "user": {"token": "test"}}], "contexts": [{"name": "c", "context": {"cluster": "c", "user": "u"}}]}`,
		a.url, a.certificates.CA)
	return NewProcess(a.t, Tool("kubernetes/bin/kube-controller-manager"), "--kubeconfig="+writeFile(a.t, config),
		"--bind-address="+Host, "--secure-port=0", "--leader-elect=false",
		// The API server deletes a pod with two writes. If a member is killed between them, only podgc removes the pod.
		"--controllers=deployment,replicaset,garbagecollector,serviceaccount,podgc").Start()
}

func (a *apiserver) open(ctx context.Context, method, path, body string) (*http.Response, error) {
	request := Must(http.NewRequestWithContext(ctx, method, a.url+path, strings.NewReader(body)))
	request.Header.Set("Authorization", "Bearer test")
	request.Header.Set("Content-Type", "application/json")
	if method == "PATCH" {
		request.Header.Set("Content-Type", "application/merge-patch+json")
	}
	return a.client.Do(request)
}

// request succeeds also if an earlier attempt has created or deleted the object.
func (a *apiserver) request(ctx context.Context, method, path, body string) ([]byte, error) {
	response, err := a.open(ctx, method, path, body)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	isRepeated := method == "POST" && response.StatusCode == 409 || method == "DELETE" && response.StatusCode == 404
	if response.StatusCode >= 300 && !isRepeated {
		return nil, fmt.Errorf("%s: %s", response.Status, text)
	}
	return text, err
}

func (a *apiserver) do(method, path, body string) (text []byte) {
	Eventually(a.t, method+" "+path, func(ctx context.Context) (err error) {
		text, err = a.request(ctx, method, path, body)
		return err
	})
	return text
}

func (a *apiserver) list(path string) []any {
	var list struct{ Items []any }
	Must(0, json.Unmarshal(a.do("GET", path, ""), &list))
	return list.Items
}

func (a *apiserver) awaitPods(count int) {
	Eventually(a.t, "waiting for pods", func(context.Context) error {
		found, terminating := a.list(pods), 0
		for _, pod := range found {
			if pod.(map[string]any)["metadata"].(map[string]any)["deletionTimestamp"] != nil {
				terminating++
			}
		}
		if len(found) != count || terminating > 0 {
			return fmt.Errorf("there are %d instead of %d, and %d are terminating", len(found), count, terminating)
		}
		return nil
	})
}

func TestKubernetesRunsADeploymentWhileTheLeaderIsKilled(t *testing.T) {
	certificates := NewCertificates(t)
	store := New(t, Ours(), 3, certificates).Start()
	api := startAPIServer(t, store, certificates)
	api.startControllers()
	api.do("POST", deployments, deployment)
	api.awaitPods(10)

	for _, replicas := range []int{50, 20} {
		leader := store.Leader()
		// The first change of a pod shows that the controllers are at work.
		changes := store.Client().Watch(t.Context(), "/registry/pods/", clientv3.WithPrefix(), clientv3.WithCreatedNotify())
		next := func() {
			select {
			case response, isOpen := <-changes:
				if !isOpen || response.Err() != nil {
					t.Fatalf("the watch of the pods has ended: %v", response.Err())
				}
			case <-time.After(Patience):
				t.Fatalf("no pod has changed")
			}
		}
		next()
		api.do("PATCH", deployments+"/web", fmt.Sprintf(`{"spec": {"replicas": %d}}`, replicas))
		next()
		leader.Signal(syscall.SIGKILL)
		api.awaitPods(replicas)
		leader.Start()
		store.AwaitReady(leader)
	}
	api.do("DELETE", deployments+"/web", "")
	api.awaitPods(0)

	// These lists come from the cache, which proves that it is up to date by requesting progress.
	const fromCache = `apiserver_watch_cache_consistent_read_total{fallback="false",group="",resource="pods",success="true"}`
	if !strings.Contains(string(api.do("GET", "/metrics", "")), fromCache) {
		t.Errorf("no consistent list was served from the cache")
	}
	Eventually(t, "Kubernetes does not compact", func(context.Context) error {
		if _, err := store.Client().Get(t.Context(), "any", clientv3.WithRev(2)); err == nil || !strings.Contains(err.Error(), "compacted") {
			return fmt.Errorf("a read of revision 2 ends with %v", err)
		}
		return nil
	})
}

func TestKubernetesHasTheSameObjectsAfterAnImportFromEtcd(t *testing.T) {
	certificates := NewCertificates(t)
	etcd := New(t, Tool("etcd"), 1, nil, "--unsafe-no-fsync").Start()
	api := startAPIServer(t, etcd, certificates)
	api.do("POST", deployments, deployment)
	for i := range 30 {
		api.do("POST", configMaps, fmt.Sprintf(`{"metadata": {"name": "map-%d"}, "data": {"text": %q}}`, i, strings.Repeat("x", 1000*i)))
	}
	api.do("PATCH", configMaps+"/map-1", `{"data": {"text": "changed"}}`)
	api.do("DELETE", configMaps+"/map-2", "")
	// Events have leases.
	api.do("POST", events, `{"metadata": {"name": "event"}, "involvedObject": {"namespace": "default"}}`)
	objects := func(api *apiserver) [][]any {
		return [][]any{api.list(deployments), api.list(configMaps), api.list(events + "?fieldSelector=metadata.name=event"),
			api.list("/apis/rbac.authorization.k8s.io/v1/clusterroles")}
	}
	before := objects(api)
	if len(before[1]) != 29 || len(before[2]) != 1 {
		t.Fatalf("there are %d config maps and %d events", len(before[1]), len(before[2]))
	}
	api.Signal(syscall.SIGKILL)

	ours := importOurs(t, saveSnapshot(t, etcd), 3).Start()
	requireSameData(t, etcd, ours)
	api = startAPIServer(t, ours, certificates)
	if after := objects(api); !reflect.DeepEqual(before, after) {
		t.Fatalf("before: %v\nafter: %v", before, after)
	}
	api.startControllers()
	api.awaitPods(10)
}
